/// One node's part in keeping the limits that a federation shares: a value without clock, network or keys of its own. Each handler is told
/// what happened and when, and returns what is to be done, in order (docs/internals/consistency.md).
///
/// Wall times are milliseconds since 1970: they say which window it is, and nothing else.
public struct QuotaMachine: Sendable {
    public let settings: QuotaSettings
    public internal(set) var counters = QuotaCounters()

    var members: QuotaMembers
    var accounts = QuotaTable()
    /// The latest windows in which something of our own shares was used.
    var used = QuotaWindows()
    var now: Instant
    /// The latest minute in which room was made for other sites' keys.
    var clearedIn: UInt64 = 0

    var conversations: [NodeID: QuotaConversation] = [:]
    /// What each asker was answered last, in case it did not hear.
    var answered: [NodeID: QuotaReply] = [:]
    var lastNumber: UInt64

    /// Who waits for other nodes' answers, the first first.
    var lines: [QuotaKey: [QuotaWaiting]] = [:]
    public internal(set) var waitingCount = 0

    /// - Parameters:
    ///   - isAlone: there are no other nodes that could have used anything.
    ///   - memory: what was kept before a restart; nil: this node has never run.
    ///   - seed: where questions are numbered from; another in each life.
    ///   - now: the caller's monotonic clock.
    public init(
        me: NodeID, isAlone: Bool, settings: QuotaSettings = QuotaSettings(), memory: QuotaMemory? = nil,
        numbersFrom seed: UInt64, now: Instant, wall: UInt64
    ) {
        self.settings = settings
        self.now = now
        lastNumber = seed
        members = QuotaMembers(me: me, isAlone: isAlone, settings: settings, now: now)
        if let memory { remember(memory, wall: wall) }
    }

    /// Whether this node uses shares of its own.
    public var isSettled: Bool { members.isSettled }

    // MARK: - Taking

    /// Takes from what this node has.
    ///
    /// - Returns: nil where that does not suffice, and other nodes may have some left: then `wait`.
    public mutating func take(_ amount: Int, of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaAnswer? {
        let amount = QuotaAccount.bounded(amount)
        let isSettled = members.isSettled
        let (answer, window) = withAccount(of: key, limit: limit, wall: wall) { account -> (QuotaAnswer?, UInt64) in
            if account.take(amount) { return (.taken(account.stand(now: wall)), account.window) }
            // What is more than all of it is not waited for, nor what nobody had a moment ago.
            guard account.quota.limit > 0, amount <= account.quota.limit, !isSettled || wall >= account.spentUntil else {
                return (.refused(account.stand(now: wall)), account.window)
            }
            return (nil, account.window)
        }
        if case .taken = answer { noteUse(key.window, window) }
        return answer
    }

    /// Corrects what was taken at `moment`, in milliseconds since 1970.
    public mutating func settle(_ difference: Int, of key: QuotaKey, takenAt moment: UInt64) {
        accounts.change(key) { $0.settle(difference, takenAt: moment) }
    }

    public mutating func stand(of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaStand {
        withAccount(of: key, limit: limit, wall: wall) { $0.stand(now: wall) }
    }

    /// Limits of which something was taken, lent or borrowed, in no order.
    public func reports(wall: UInt64) -> [QuotaReport] { accounts.accounts.compactMap { QuotaReport($0, wall: wall) } }

    mutating func noteUse(_ window: QuotaKey.Window, _ number: UInt64) {
        let last = used[window]
        // What is borrowed is no share of ours.
        if number > last || last - number > 1, members.owns(window, number) { used[window] = number }
    }

    // MARK: - Accounts

    mutating func withAccount<Result>(
        of key: QuotaKey, limit: Int, openedBy site: String? = nil, wall: UInt64, _ body: (inout QuotaAccount) -> Result
    ) -> Result {
        if accounts.count >= settings.mostKeys, !accounts.holds(key) { makeRoom(wall: wall) }
        let quota = Quota(key: key, limit: limit, isShared: true)
        return accounts.change(key, orMake: QuotaAccount(quota, openedBy: site, now: wall)) {
            $0.update(limit: limit, now: wall)
            if $0.round != members.round {
                let share = members.share($0.placement, limit: $0.quota.limit, key, $0.window)
                $0.setShare(share, round: members.round)
            }
            return body(&$0)
        }
    }

    /// Drops what is over; where that is little, also what is far from its limit: it may begin anew.
    private mutating func makeRoom(wall: UInt64) {
        let enough = settings.mostKeys / 8 * 7
        accounts.keep { !$0.isOver(now: wall) }
        guard accounts.count > enough else { return }
        accounts.keep { $0.taken > $0.quota.limit / 2 }
        if accounts.count > enough { accounts = QuotaTable() }
    }
}

/// Sums since the machine was made.
public struct QuotaCounters: Sendable, Equatable {
    public var questions: UInt64 = 0
    public var failures: UInt64 = 0
    /// Answers that did not answer what was asked.
    public var refusedReplies: UInt64 = 0
    public var borrowed: UInt64 = 0
    public var lent: UInt64 = 0
    /// Requests that had to wait for other nodes' answers.
    public var waited: UInt64 = 0

    public init() {}
}
