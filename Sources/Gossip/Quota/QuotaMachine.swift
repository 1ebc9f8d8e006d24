/// One node's part in enforcing the limits that a federation shares. It is a value with no clock, network or keys of its own. Each handler takes
/// an event and the time, and returns an ordered list of directives (docs/internals/consistency.md).
///
/// Wall times are milliseconds since 1970 and are used only to determine the window.
public struct QuotaMachine: Sendable {
    public let settings: QuotaSettings
    public internal(set) var counters = QuotaCounters()

    var members: QuotaMembers
    var accounts = QuotaTable()
    /// The latest windows in which something of our own shares was used.
    var used = QuotaWindows()
    var now: Instant
    /// The latest minute in which room was made for other sites' keys.
    var lastEvictionMinute: UInt64 = 0

    var conversations: [NodeID: QuotaConversation] = [:]
    /// The last reply to each peer, kept in case it was lost.
    var lastReplies: [NodeID: QuotaReply] = [:]
    var lastNumber: UInt64

    /// The FIFO queue of callers waiting for a loan, by key.
    var queues: [QuotaKey: [QuotaWaiter]] = [:]
    public internal(set) var waitingCount = 0

    /// - Parameters:
    ///   - isAlone: whether there are no other nodes that could have used any quota.
    ///   - memory: the state persisted before a restart; nil on the first run.
    ///   - seed: the starting request number. It must differ on each run.
    ///   - now: the caller's monotonic clock.
    public init(
        me: NodeID, isAlone: Bool, settings: QuotaSettings = QuotaSettings(), memory: QuotaSnapshot? = nil,
        numbersFrom seed: UInt64, now: Instant, wall: UInt64
    ) {
        self.settings = settings
        self.now = now
        lastNumber = seed
        members = QuotaMembers(me: me, isAlone: isAlone, settings: settings, now: now)
        if let memory { restore(memory, wall: wall) }
    }

    /// Whether this node uses shares of its own.
    public var isSettled: Bool { members.isSettled }

    // MARK: - Taking

    /// Takes from this node's available quota.
    ///
    /// - Returns: nil if that is not enough but other nodes may have some left. Call `wait` then.
    public mutating func take(_ amount: Int, of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaDecision? {
        let amount = QuotaAccount.clamped(amount)
        let isSettled = members.isSettled
        let (decision, window) = withAccount(of: key, limit: limit, wall: wall) { account -> (QuotaDecision?, UInt64) in
            if account.take(amount) { return (.taken(account.status(now: wall)), account.window) }
            // Do not wait if the amount exceeds the whole limit, or if all lenders were exhausted a moment ago.
            guard account.quota.limit > 0, amount <= account.quota.limit, !isSettled || wall >= account.exhaustedUntil else {
                return (.refused(account.status(now: wall)), account.window)
            }
            return (nil, account.window)
        }
        if case .taken = decision { recordUse(key, window) }
        return decision
    }

    /// Corrects what was taken at `moment`, in milliseconds since 1970.
    public mutating func settle(_ difference: Int, of key: QuotaKey, takenAt moment: UInt64) {
        accounts.change(key) { $0.settle(difference, takenAt: moment) }
    }

    public mutating func status(of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaStatus {
        withAccount(of: key, limit: limit, wall: wall) { $0.status(now: wall) }
    }

    public mutating func part(of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaPart {
        withAccount(of: key, limit: limit, wall: wall) { QuotaPart(limit: limit, taken: $0.taken) }
    }

    /// Reports for the limits with any amount taken, lent or borrowed. Unordered.
    public func reports(wall: UInt64) -> [QuotaReport] { accounts.accounts.compactMap { QuotaReport($0, wall: wall) } }

    mutating func recordUse(_ key: QuotaKey, _ number: UInt64) {
        let last = used[key.window]
        // Using borrowed quota does not count as using our share.
        if number > last || last - number > 1, members.owns(key, number) { used[key.window] = number }
    }

    // MARK: - Accounts

    mutating func withAccount<Result>(
        of key: QuotaKey, limit: Int, openedBy site: String? = nil, wall: UInt64, _ body: (inout QuotaAccount) -> Result
    ) -> Result {
        if accounts.count >= settings.maxKeys, !accounts.contains(key) { makeRoom(wall: wall) }
        let quota = Quota(key: key, limit: limit, isShared: true)
        return accounts.change(key, orCreate: QuotaAccount(quota, openedBy: site, now: wall)) {
            $0.update(limit: limit, now: wall)
            if $0.membershipVersion != members.membershipVersion {
                let share = members.share($0.stableHash, limit: $0.quota.limit, key, $0.window)
                $0.setShare(share, membershipVersion: members.membershipVersion)
            }
            return body(&$0)
        }
    }

    /// Drops expired accounts. If that frees too little, also drops those far from their limit, which restart from zero.
    private mutating func makeRoom(wall: UInt64) {
        let targetCount = settings.maxKeys / 8 * 7
        accounts.retain { !$0.isOver(now: wall) }
        guard accounts.count > targetCount else { return }
        accounts.retain { $0.taken > $0.quota.limit / 2 }
        if accounts.count > targetCount { accounts = QuotaTable() }
    }
}

/// Totals since the machine was created.
public struct QuotaCounters: Sendable, Equatable {
    public var questions: UInt64 = 0
    public var failures: UInt64 = 0
    /// Replies that did not match their request.
    public var refusedReplies: UInt64 = 0
    public var borrowed: UInt64 = 0
    public var lent: UInt64 = 0
    /// Requests that had to wait for a loan.
    public var waited: UInt64 = 0

    public init() {}
}

/// The request state for one lender. Only one request is in flight at a time; new demand is batched into the next.
struct QuotaConversation: Sendable {
    /// The request that is in flight, or that must be resent because it got no reply.
    var request: QuotaLoanRequest?
    var isInFlight = false
    var next: [QuotaLoanRequest.Want] = []
}

/// A caller waiting for replies from lenders.
struct QuotaWaiter: Sendable {
    let ticket: UInt64
    let amount: Int
    let limit: Int
    let deadline: Instant
}

extension QuotaMachine {
    /// Takes the amount once other nodes have lent the shortfall. The result arrives, now or later, as a directive with the ticket.
    public mutating func wait(
        _ ticket: UInt64, for amount: Int, of key: QuotaKey, limit: Int, deadline: Instant, wall: UInt64
    ) -> [QuotaDirective] {
        guard waitingCount < settings.maxWaiting, key.isSendable else {
            return [.decide(ticket: ticket, .refused(status(of: key, limit: limit, wall: wall)))]
        }
        let isFirst = queues[key] == nil
        queues[key, default: []].append(
            QuotaWaiter(ticket: ticket, amount: QuotaAccount.clamped(amount), limit: limit, deadline: deadline))
        waitingCount += 1
        counters.waited &+= 1
        var directives: [QuotaDirective] = []
        // If others are queued, a loan was already requested, and it is distributed in order.
        if isFirst { serve(key, wall: wall, &directives) }
        return directives
    }

    /// Handles a lender's reply.
    public mutating func onReply(_ reply: QuotaReply, from peer: NodeID, wall: UInt64) -> [QuotaDirective] {
        guard let request = conversations[peer]?.request, reply.matches(request) else {
            counters.refusedReplies &+= 1
            return onFailure(from: peer, wall: wall)
        }
        let wasSettled = members.isSettled
        members.onReply(reply, from: peer, present: QuotaWindows(at: wall), now: now)
        conversations[peer]?.request = nil
        conversations[peer]?.isInFlight = false
        for (lease, want) in zip(reply.leases, request.wants) { receive(lease.amount, for: want, from: peer, wall: wall) }
        var directives: [QuotaDirective] = []
        sendNextRequest(to: peer, &directives)
        serve(wasSettled == members.isSettled ? request.wants.map(\.key) : waitingKeys, wall: wall, &directives)
        return directives
    }

    /// Handles a failed request. It is resent before any other, because only its reply may have been lost.
    public mutating func onFailure(from peer: NodeID, wall: UInt64) -> [QuotaDirective] {
        guard var conversation = conversations[peer], conversation.isInFlight else { return [] }
        counters.failures &+= 1
        let wants = (conversation.request?.wants ?? []) + conversation.next
        conversation.isInFlight = false
        conversation.next = []
        conversations[peer] = conversation
        for want in wants { receive(0, for: want, from: peer, wall: wall) }
        var directives: [QuotaDirective] = []
        serve(wants.map(\.key), wall: wall, &directives)
        return directives
    }

    private mutating func receive(_ amount: Int, for want: QuotaLoanRequest.Want, from peer: NodeID, wall: UInt64) {
        let taken = accounts.change(want.key) {
            $0.window == want.window ? $0.receive(amount, of: want.amount, from: peer, now: wall) : 0
        }
        counters.borrowed &+= UInt64(taken ?? 0)
    }

    // MARK: - Waiters

    /// The keys that have waiters, in a deterministic order.
    var waitingKeys: [QuotaKey] { queues.keys.sorted { $0.stableHash < $1.stableHash } }

    mutating func serve(_ keys: [QuotaKey], wall: UInt64, _ directives: inout [QuotaDirective]) {
        for key in keys { serve(key, wall: wall, &directives) }
    }

    /// Serves waiters from what is available and borrows the shortfall.
    mutating func serve(_ key: QuotaKey, wall: UInt64, _ directives: inout [QuotaDirective]) {
        guard let queue = queues[key] else { return }
        var served = 0
        var hasRequested = false
        while served < queue.count {
            let first = queue[served]
            if let decision = take(first.amount, of: key, limit: first.limit, wall: wall) {
                directives.append(.decide(ticket: first.ticket, decision))
                served += 1
            } else if !hasRequested {
                hasRequested = true
                borrow(queue[served...].reduce(0) { QuotaAccount.clamped($0 + $1.amount) }, of: key, wall, &directives)
            } else {
                break
            }
        }
        guard served > 0 else { return }
        waitingCount -= served
        queues[key] = served < queue.count ? Array(queue[served...]) : nil
    }

    /// Rejects waiters whose deadline has passed. Call it several times a second while there are waiters.
    public mutating func onDeadlines(now: Instant, wall: UInt64) -> [QuotaDirective] {
        self.now = max(self.now, now)
        var directives: [QuotaDirective] = []
        for key in waitingKeys {
            guard let queue = queues[key] else { continue }
            let remaining = queue.filter { $0.deadline > self.now }
            guard remaining.count < queue.count else { continue }
            for expired in queue where expired.deadline <= self.now {
                directives.append(
                    .decide(ticket: expired.ticket, .refused(status(of: key, limit: expired.limit, wall: wall))))
            }
            waitingCount -= queue.count - remaining.count
            queues[key] = remaining.isEmpty ? nil : remaining
        }
        return directives
    }

    // MARK: - Choosing lenders

    /// Asks enough lenders to cover the demand if each grants its maximum, and more of them the more are exhausted.
    private mutating func borrow(_ demand: Int, of key: QuotaKey, _ wall: UInt64, _ directives: inout [QuotaDirective]) {
        guard let account = accounts[key] else { return }
        let wanted = account.wanted(missing: max(1, demand - account.available), now: wall)
        var missing = wanted
        for lender in account.lenders { missing -= lender.requested }
        let minimum = account.exhaustedLenderCount(now: wall) + 1
        var requested = account.lenders.count { $0.requested > 0 }
        for lender in members.lenders(account.stableHash, limit: account.quota.limit, key, account.window)
        where missing > 0 || requested < minimum {
            let room = account.room(lender.id, share: lender.share, now: wall)
            guard room > 0 else { continue }
            let amount = min(room, missing > 0 ? missing : wanted)
            let want = QuotaLoanRequest.Want(key: key, limit: account.quota.limit, window: account.window, amount: amount)
            guard enqueueWant(lender.id, for: want, &directives) else { continue }
            accounts.change(key) { $0.requested(lender.id, share: lender.share, for: amount) }
            missing -= amount
            requested += 1
        }
        if requested == 0 { accounts.change(key) { $0.markExhausted(now: wall) } }
    }

    private mutating func enqueueWant(
        _ node: NodeID, for want: QuotaLoanRequest.Want, _ directives: inout [QuotaDirective]
    ) -> Bool {
        let waiting = conversations[node]?.next.count ?? 0
        guard waiting < QuotaLoanRequest.maxWants else { return false }
        conversations[node, default: QuotaConversation()].next.append(want)
        sendNextRequest(to: node, &directives)
        return true
    }

    /// Sends the next request to a node, unless one is in flight.
    mutating func sendNextRequest(to node: NodeID, isGreeting: Bool = false, _ directives: inout [QuotaDirective]) {
        var conversation = conversations[node] ?? QuotaConversation()
        guard !conversation.isInFlight else { return }
        let request: QuotaLoanRequest
        if let unanswered = conversation.request {
            request = unanswered
        } else {
            guard isGreeting || !conversation.next.isEmpty else { return }
            lastNumber &+= 1
            request = QuotaLoanRequest(number: lastNumber, isNew: !members.isSettled, wants: conversation.next)
            conversation.next = []
        }
        conversation.request = request
        conversation.isInFlight = true
        conversations[node] = conversation
        counters.questions &+= 1
        directives.append(.ask(node, request))
    }

    /// Handles a peer's request for a loan, or only to be counted as a member.
    ///
    /// - Returns: nil if the request is invalid.
    public mutating func onQuery(_ request: QuotaLoanRequest, from peer: NodeID, wall: UInt64) -> QuotaReply? {
        guard request.wants.count <= QuotaLoanRequest.maxWants, request.wants.allSatisfy(\.key.isSendable) else {
            return nil
        }
        let member = members.addMember(peer, used: used, now: now)
        if request.isNew { members.markNotified(peer) }
        // The peer missed our reply. Repeat it rather than lending twice.
        if let cachedReply = lastReplies[peer], cachedReply.matches(request) { return cachedReply }
        let leases = request.wants.map { want in
            QuotaReply.Lease(key: want.key, window: want.window, amount: lend(want, to: peer, wall: wall))
        }
        let reply = QuotaReply(number: request.number, leases: leases, members: members.counts, used: member.used)
        lastReplies[peer] = reply
        return reply
    }

    private mutating func lend(_ want: QuotaLoanRequest.Want, to peer: NodeID, wall: UInt64) -> Int {
        // A site's own limit is never lent to other sites.
        guard want.key.site == nil || want.key.site == peer.site else { return 0 }
        guard QuotaKey.Window.withShares.contains(want.key.window) else { return 0 }
        // The peer's clock may be ahead of ours, but only within the allowed skew.
        let latest = QuotaWindows(at: wall &+ settings.clockMilliseconds)[want.key.window]
        guard want.window <= latest else { return 0 }
        let known = accounts[want.key]
        guard known != nil || hasRoom(for: peer.site, wall: wall) else { return 0 }
        let limit = known?.quota.limit ?? want.limit
        let next = members.share(want.key.stableHash, limit: QuotaAccount.clamped(limit), want.key, want.window)
        let requester = QuotaAccount.Requester(
            site: peer.site, isOwnSite: peer.site == members.site, sites: members.siteCount)
        let amount = withAccount(of: want.key, limit: limit, openedBy: peer.site, wall: wall) {
            $0.lend(want.amount, to: requester, of: want.window, next: next, now: wall)
        }
        guard amount > 0 else { return 0 }
        recordUse(want.key, want.window)
        counters.lent &+= UInt64(amount)
        return amount
    }

    /// One site may use the capacity for remote keys divided by this, so that it cannot fill the table with invented keys.
    private static let perSiteDivisor = 4

    /// Whether there is room for a key that only another site uses. Remote keys must not evict those of our own users.
    private mutating func hasRoom(for site: String, wall: UInt64) -> Bool {
        let maximum = settings.maxKeys / 2
        var isFull: Bool {
            accounts.count >= maximum || accounts.openedBy[site, default: 0] >= maximum / Self.perSiteDivisor
        }
        let minute = QuotaWindows(at: wall).minute
        if isFull, minute != lastEvictionMinute {
            lastEvictionMinute = minute
            accounts.retain { !$0.isOver(now: wall) }
        }
        return !isFull
    }

    /// Advances the time and updates the membership from gossip. Call it about once a second.
    ///
    /// - Parameter nodes: all nodes known to gossip; may include this node.
    public mutating func onTick(
        _ nodes: [(id: NodeID, state: NodeState)], now: Instant, wall: UInt64
    ) -> [QuotaDirective] {
        var directives = onDeadlines(now: now, wall: wall)
        members.observe(nodes, used: used, now: self.now, wall: wall)
        lastReplies = lastReplies.filter { members.byName[$0.key] != nil }
        conversations = conversations.filter { $0.value.isInFlight || members.byName[$0.key] != nil }
        for node in members.membersToGreet(now: self.now) { sendNextRequest(to: node, isGreeting: true, &directives) }
        serve(waitingKeys, wall: wall, &directives)
        return directives
    }

    // MARK: - Persistence

    /// The state to persist: the daily counts that were used, and the members that count us.
    ///
    /// - Parameters:
    ///   - isComplete: whether nothing more will be taken. The per-minute counts are then included.
    ///   - certain: the time that has certainly come, if the clock may be ahead. Windows that end after it are included.
    public func memory(isComplete: Bool = false, wall: UInt64, certain: UInt64? = nil) -> QuotaSnapshot {
        let counts = accounts.accounts.filter { isComplete || $0.quota.key.window == .day }
            .flatMap { $0.counts(since: certain ?? wall, now: wall) }
        return QuotaSnapshot(
            at: wall, isComplete: isComplete, members: members.snapshot(now: now), barred: members.excludedWindowPairs,
            counts: counts)
    }

    mutating func restore(_ snapshot: QuotaSnapshot, wall: UInt64) {
        let present = QuotaWindows(at: wall)
        // If the clock was set back meanwhile, the downtime is unknown.
        let downSeconds = wall > snapshot.at ? Double(wall - snapshot.at) / 1000 : 0
        members.restore(snapshot, downSeconds: downSeconds, present: present, now: now)
        let counts = snapshot.counts.filter(\.quota.isShared)
        for count in counts {
            let key = count.quota.key
            withAccount(of: key, limit: count.quota.limit, wall: snapshot.at) { $0.restore(count) }
            if count.window <= present[key.window] + 1 { used[key.window] = max(used[key.window], count.window) }
        }
        // From the saved time to the present is a step of the clock like any other.
        for count in counts { withAccount(of: count.quota.key, limit: count.quota.limit, wall: wall) { _ in } }
        guard !snapshot.isComplete else { return }
        // Usage in the current minute, and loans from the next, were not persisted.
        let next = QuotaWindows(at: wall &+ settings.clockMilliseconds)
        for minute in [present.minute, next.minute] { members.exclude(.minute, minute, present: present) }
        used.minute = next.minute
    }
}
