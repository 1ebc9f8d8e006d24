/// A limit that is not shared with other sites. A node counts what it grants itself, and adds what its replicas have told it.
public struct LocalQuota: Sendable {
    private var account: QuotaAccount
    /// The latest tally of each other process, in each window.
    public private(set) var others: [ReplicaTally] = []
    /// The processes that run now. The reservations of any other have ended with it.
    private var running: Set<UInt64> = []

    /// - Parameter wall: milliseconds since 1970, here and in all methods.
    public init(_ key: QuotaKey, wall: UInt64) {
        account = QuotaAccount(Quota(key: key, limit: 0, isShared: false), now: wall)
    }

    public mutating func take(_ amount: Int, limit: Int, wall: UInt64) -> QuotaDecision {
        update(limit, wall)
        return account.take(QuotaAccount.clamped(amount))
            ? .taken(account.status(now: wall)) : .refused(account.status(now: wall))
    }

    /// Adjusts the amount taken at `moment`. Has no effect if that window has ended.
    public mutating func settle(_ difference: Int, takenAt moment: UInt64) { account.settle(difference, takenAt: moment) }

    public mutating func status(limit: Int, wall: UInt64) -> QuotaStatus {
        update(limit, wall)
        return account.status(now: wall)
    }

    /// The current usage; nil if nothing counts in the current window.
    public func report(wall: UInt64) -> QuotaReport? { QuotaReport(advanced(to: wall).account, wall: wall) }

    /// What this node has taken in the current window.
    public func count(wall: UInt64) -> QuotaSnapshot.Count { advanced(to: wall).account.snapshot }

    /// What to save of the windows that had not ended at `certain`.
    public func counts(since certain: UInt64, wall: UInt64) -> [QuotaSnapshot.Count] {
        account.counts(since: certain, now: wall)
    }

    /// - Parameter wall: when the count was saved.
    public mutating func remember(_ count: QuotaSnapshot.Count, wall: UInt64) {
        update(count.quota.limit, wall)
        account.restore(count)
    }

    private func advanced(to wall: UInt64) -> LocalQuota {
        var present = self
        present.update(account.quota.limit, wall)
        return present
    }

    private mutating func update(_ limit: Int, _ wall: UInt64) {
        account.update(limit: limit, now: wall)
        if account.membershipVersion == 0 { account.setShare(account.quota.limit, membershipVersion: 1) }
        account.takenByReplicas = others.isEmpty ? 0 : takenByOthers
    }

    // MARK: Replicas

    /// Takes in what other processes have counted.
    ///
    /// - Parameter certain: the time that has certainly come. Windows that had ended by then are forgotten.
    public mutating func merge(_ tallies: [ReplicaTally], running: Set<UInt64>, limit: Int, certain: UInt64, wall: UInt64) {
        self.running = running
        for tally in tallies.map(\.clamped) {
            let known = others.firstIndex { $0.process == tally.process && $0.window == tally.window }
            if let known, others[known].version >= tally.version { continue }
            if let known { others[known] = tally } else { others.append(tally) }
        }
        let window = account.quota.key.window
        others.removeAll { $0.window < window.number(at: certain) }
        // A wrong clock would pile up minutes. The next one stays, for a replica whose clock is a little ahead.
        let present = window.number(at: wall)
        if window == .minute { others.removeAll { $0.window != present && $0.window != present + 1 } }
        update(limit, wall)
    }

    private var takenByOthers: Int {
        others.reduce(0) { sum, tally in
            guard tally.window == account.window else { return sum }
            let ended = running.contains(tally.process) ? 0 : tally.reserved.amount
            return QuotaAccount.clamped(sum + max(tally.taken - ended, 0))
        }
    }

    /// What the requests at other replicas hold.
    public var reservedByOthers: ReservedTokens {
        others.reduce(ReservedTokens()) { sum, tally in
            guard tally.window == account.window, running.contains(tally.process) else { return sum }
            return (sum + tally.reserved).clamped
        }
    }
}

/// What one process of a replica has granted of a limit in one window.
///
/// Each process counts from zero, and its last tally outlasts it at all replicas. So a crash, a lost disk or an old backup refills nothing.
public struct ReplicaTally: Codable, Sendable, Hashable {
    /// Drawn at random when the process starts.
    public var process: UInt64
    /// A later tally of the same process has a higher one.
    public var version: UInt64
    /// Counted from 1970.
    public var window: UInt64
    /// It includes the amount that is reserved.
    public var taken: Int
    public var reserved: ReservedTokens

    public init(process: UInt64, version: UInt64, window: UInt64, taken: Int, reserved: ReservedTokens = ReservedTokens()) {
        self.process = process
        self.version = version
        self.window = window
        self.taken = taken
        self.reserved = reserved
    }

    fileprivate var clamped: ReplicaTally {
        ReplicaTally(
            process: process, version: version, window: window, taken: QuotaAccount.clamped(taken),
            reserved: reserved.clamped)
    }
}

/// Some processes' tallies of one limit.
public struct ReplicaTallies: Codable, Sendable, Hashable {
    public var key: QuotaKey
    public var limit: Int
    public var tallies: [ReplicaTally]

    public init(key: QuotaKey, limit: Int, tallies: [ReplicaTally]) {
        self.key = key
        self.limit = limit
        self.tallies = tallies
    }
}

/// What requests that have not ended hold of a limit on tokens.
public struct ReservedTokens: Codable, Sendable, Hashable {
    /// What they have taken from its count.
    public var amount: Int
    /// What answers of unknown length may need beyond that. It is not taken, so that no node borrows for a guess.
    public var doubt: Int

    @inlinable
    public init(amount: Int = 0, doubt: Int = 0) {
        self.amount = amount
        self.doubt = doubt
    }

    /// No sum of such values overflows, whatever a replica says.
    public var clamped: ReservedTokens {
        ReservedTokens(amount: QuotaAccount.clamped(amount), doubt: QuotaAccount.clamped(doubt))
    }

    @inlinable
    public static func + (a: ReservedTokens, b: ReservedTokens) -> ReservedTokens {
        ReservedTokens(amount: a.amount + b.amount, doubt: a.doubt + b.doubt)
    }

    @inlinable
    public static prefix func - (tokens: ReservedTokens) -> ReservedTokens {
        ReservedTokens(amount: -tokens.amount, doubt: -tokens.doubt)
    }
}
