import Base
import CLinux
import Gossip

/// Counts quota usage at this node, and lends and borrows shares of federation-wide limits (docs/internals/consistency.md).
public final class QuotaLedger: Sendable {
    private let counters: Locked<[QuotaKey: QuotaCounter]>
    let shared: SharedQuotas
    private let months: SharedMonths
    private let maxKeys: Int
    /// Identifies this process in a `ReplicaTally`; nil unless the node is a replica.
    let process: UInt64?

    /// - Parameters:
    ///   - me: this node. An unnamed node is standalone.
    ///   - isAlone: whether there are no other nodes that could have used any quota.
    ///   - memory: the state saved before a restart, or nil if this node has never run.
    public init(
        me: NodeID = NodeID(site: "", node: ""), isAlone: Bool = true, settings: QuotaSettings = QuotaSettings(),
        memory: QuotaSnapshot? = nil, isReplica: Bool = false
    ) {
        process = isReplica ? UInt64.random(in: 0 ... .max) : nil
        let wall = Self.wall
        maxKeys = settings.maxKeys
        shared = SharedQuotas(
            QuotaMachine(
                me: me, isAlone: isAlone, settings: settings, memory: memory, numbersFrom: UInt64.random(in: 0 ... .max),
                now: Self.now, wall: wall))
        months = SharedMonths(me: me, days: shared, maxKeys: maxKeys, restoring: memory?.months ?? [])
        var table: [QuotaKey: QuotaCounter] = [:]
        for count in memory?.counts ?? [] where !count.quota.isShared {
            let known = table[count.quota.key]?.local
            guard known != nil || table.count < maxKeys else { continue }
            let local = known ?? LocalCount(count.quota.key)
            local.remember(count, wall: memory?.at ?? wall)
            table[count.quota.key] = QuotaCounter(
                key: count.quota.key, limit: count.quota.limit, isShared: false, local: local, shared: shared, months: nil)
        }
        // From the saved time to the present is a step of the clock like any other.
        for counter in table.values { _ = counter.status(nowMilliseconds: wall) }
        counters = Locked(table)
        merge(memory?.replicas ?? [], running: [])
    }

    /// Milliseconds since 1970.
    static var wall: UInt64 { mesh_realtime_ns() / 1_000_000 }
    static var now: Instant { Instant(nanoseconds: mesh_monotonic_ns()) }

    /// The counter of a key. All callers share its count, even with different limits.
    ///
    /// - Parameter isShared: whether the limit applies to the whole federation instead of this node alone.
    public func counter(of key: QuotaKey, limit: Int, isShared: Bool) -> QuotaCounter {
        counters.withLock { table in
            let known = table[key]
            if let known, known.limit == limit, known.isShared == isShared { return known }
            if known == nil, table.count >= maxKeys { Self.makeRoom(in: &table, for: maxKeys / 8) }
            let counter = QuotaCounter(
                key: key, limit: limit, isShared: isShared, local: known?.local ?? LocalCount(key), shared: shared,
                months: isShared && key.window == .month ? months : nil)
            table[key] = counter
            return counter
        }
    }

    /// Evicts unreferenced counters: first those with no current usage, then the emptiest.
    private static func makeRoom(in table: inout [QuotaKey: QuotaCounter], for count: Int) {
        let wall = wall
        var idle: [(key: QuotaKey, fullness: Double)] = []
        // `table.indices` would retain the table and everything in it.
        var index = table.startIndex
        while index != table.endIndex {
            if isKnownUniquelyReferenced(&table.values[index]) {
                let counter = table.values[index]
                idle.append((counter.key, counter.isShared ? 0 : counter.local.report(wall: wall)?.fullness ?? 0))
            }
            table.formIndex(after: &index)
        }
        idle.sort { $0.fullness < $1.fullness }
        for (rank, entry) in idle.enumerated() where rank < count || entry.fullness == 0 { table[entry.key] = nil }
    }

    // MARK: - Replicas

    /// Takes in what other processes have counted.
    ///
    /// - Parameter running: the processes that run now.
    func merge(_ all: [ReplicaTallies], running: Set<UInt64>) {
        let wall = Self.wall
        let certain = Retention.milliseconds(wall)
        for one in all {
            let counter = counters.withLock { $0[one.key] } ?? counter(of: one.key, limit: one.limit, isShared: false)
            let tallies = one.tallies.filter { $0.process != process }
            counter.local.merge(tallies, running: running, limit: counter.limit, certain: certain, wall: wall)
        }
    }

    /// This process's own tally of a limit.
    func tally(of key: QuotaKey, limit: Int) -> ReplicaTallies {
        let count = counters.withLock { $0[key] }?.local
        let tally = process.flatMap { count?.tally(of: $0, wall: Self.wall) }
        return ReplicaTallies(key: key, limit: limit, tallies: tally.map { [$0] } ?? [])
    }

    /// All tallies of the windows that had not ended at `certain`.
    func tallies(since certain: UInt64, wall: UInt64) -> [ReplicaTallies] {
        counters.withLock { $0.values.filter { !$0.isShared } }.compactMap { counter in
            let firstWindow = counter.key.window.number(at: certain)
            let tallies = counter.local.tallies(with: process, wall: wall).filter { $0.window >= firstWindow }
            return tallies.isEmpty ? nil : ReplicaTallies(key: counter.key, limit: counter.limit, tallies: tallies)
        }
    }

    // MARK: - Reports

    /// The limits with any usage, lending or borrowing in their current window, fullest first.
    public func reports(atMost count: Int) -> [QuotaReport] {
        let sorted = reports().sorted {
            ($1.fullness, $0.count.quota.key.subject) < ($0.fullness, $1.count.quota.key.subject)
        }
        return Array(sorted.prefix(count))
    }

    private func reports() -> [QuotaReport] {
        let wall = Self.wall
        let leased = shared.read { $0.reports(wall: wall) }.filter { !MonthlyUsage.isPartOfMonth($0.count.quota.key) }
        let monthly = months.all(wall: wall).filter { !$0.isEmpty(wall: wall) }.map { $0.report(wall: wall) }
        return locals.compactMap { $0.report(wall: wall) } + leased + monthly
    }

    private var locals: [LocalCount] { counters.withLock { $0.values.filter { !$0.isShared }.map(\.local) } }

    public var statistics: QuotaCounters { shared.read(\.counters) }

    /// The state to save across a restart.
    ///
    /// - Parameter isComplete: whether nothing will be taken after this call.
    public func memory(isComplete: Bool = false) -> QuotaSnapshot {
        let wall = Self.wall
        // A count is deleted like other data: not because of a leap of the clock.
        let certain = Retention.milliseconds(wall)
        var memory = shared.read { $0.memory(isComplete: isComplete, wall: wall, certain: certain) }
        func isSaved(_ key: QuotaKey) -> Bool { isComplete || key.window != .minute }
        // A replica's own counts are among the tallies.
        if process == nil {
            memory.counts += locals.flatMap { $0.counts(since: certain, wall: wall) }.filter { isSaved($0.quota.key) }
        }
        let tallies = tallies(since: certain, wall: wall).filter { isSaved($0.key) }
        memory.replicas = tallies.isEmpty ? nil : tallies
        let usedMonths = months.all(wall: wall).filter { $0.isUsed(since: certain) }
        memory.months = usedMonths.isEmpty ? nil : usedMonths
        return memory
    }
}

/// Quota lending between nodes: one request and response over the mesh port.
///
/// A lease is never forwarded by a third node. It comes from the lender itself over a link authenticated by its certificate, and is also signed.
extension QuotaLedger {
    /// The path on the mesh port. Request and response are JSON.
    public static let path: StaticString = "/meshnode/v1/quota"
    /// Maximum size of a request or response, in bytes: 64 keys of 1 KiB, where escaping can turn each byte into six.
    public static let messageBytes = 512 << 10

    /// The route that serves other nodes' quota requests.
    public var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: Self.messageBytes) { call in
            guard let request = JSONCoding.decode(QuotaLoanRequest.self, call.body),
                let reply = self.shared.reply(request, from: call.peer, wall: Self.wall),
                let body = JSONCoding.encode(reply)
            else { return .refusal(400, "bad_body", "invalid quota request") }
            return MeshResponse(200, "application/json", body)
        }
    }

    /// Enables borrowing from other nodes.
    ///
    /// - Parameter post: sends a body to `path` on a node's mesh port. Returns the authenticated node's status and body, or nil after any error.
    public func connect(_ post: @escaping @Sendable (NodeID, [UInt8]) async -> (status: Int, body: [UInt8])?) {
        shared.connect { node, request in
            guard let body = JSONCoding.encode(request), let response = await post(node, body) else {
                return nil
            }
            guard response.status == 200 else { return nil }
            return JSONCoding.decode(QuotaReply.self, response.body)
        }
    }

    /// The path on which a node says what it has used of a monthly limit.
    public static let monthPath: StaticString = "/meshnode/v1/quota/month"
    /// Maximum size of such a question and of its answer, in bytes.
    public static let questionBytes = 8 << 10

    public var monthRoute: MeshRoute { months.route }

    /// Enables asking other nodes about monthly limits.
    ///
    /// - Parameter post: as for `connect`, but to `monthPath`.
    public func connectMonths(_ post: @escaping @Sendable (NodeID, [UInt8]) async -> (status: Int, body: [UInt8])?) {
        months.connect { node, question in
            guard let body = JSONCoding.encode(question), let response = await post(node, body) else {
                return nil
            }
            return response.status == 200
                ? JSONCoding.decode(MonthlyUsage.Tally.self, response.body) : nil
        }
    }

    // MARK: - Time

    /// Call this about once per second.
    ///
    /// - Parameter nodes: all nodes known to gossip.
    public func onTick(_ nodes: [(id: NodeID, state: NodeState)]) {
        months.onTick(nodes)
        shared.update { $0.onTick(nodes, now: Self.now, wall: Self.wall) }
    }

    /// Call this several times per second. Rejects waiting requests whose deadline has passed.
    public func onDeadlines() {
        guard shared.read({ $0.waitingCount > 0 }) else { return }
        shared.update { $0.onDeadlines(now: Self.now, wall: Self.wall) }
    }
}

/// The counter of one quota key. Frequent users look it up once and keep it, and taking from it does not allocate.
///
/// Times are wall-clock milliseconds since 1970.
public final class QuotaCounter: Sendable {
    public let key: QuotaKey
    public let limit: Int
    /// Whether the limit applies to all nodes of the federation together.
    public let isShared: Bool
    /// The count used if the limit is not shared.
    let local: LocalCount
    private let shared: SharedQuotas
    /// Set for a shared monthly limit.
    private let months: SharedMonths?

    init(key: QuotaKey, limit: Int, isShared: Bool, local: LocalCount, shared: SharedQuotas, months: SharedMonths?) {
        self.months = months
        self.key = key
        self.limit = limit
        self.isShared = isShared
        self.local = local
        self.shared = shared
    }

    var quota: Quota { Quota(key: key, limit: limit, isShared: isShared) }

    /// Takes from this node's own allowance.
    ///
    /// - Returns: nil if that is not enough but other nodes may have some left. Call `take` in that case.
    public func tryTake(_ amount: Int, nowMilliseconds: UInt64) -> QuotaDecision? {
        if let months { return months.tryTake(amount, of: key, limit: limit, wall: nowMilliseconds) }
        return isShared
            ? shared.take(amount, of: key, limit: limit, wall: nowMilliseconds)
            : local.take(amount, limit: limit, wall: nowMilliseconds)
    }

    /// Takes an amount, borrowing from other nodes if necessary.
    ///
    /// - Parameter deadline: monotonic nanoseconds, accurate to about 250 ms. Only what other nodes have lent by then is available.
    public func take(_ amount: Int, nowMilliseconds: UInt64, deadline: UInt64) async -> QuotaDecision {
        if let decision = tryTake(amount, nowMilliseconds: nowMilliseconds) { return decision }
        if let months { return await months.take(amount, of: key, limit: limit, wall: nowMilliseconds, deadline: deadline) }
        return await shared.wait(for: amount, of: key, limit: limit, wall: nowMilliseconds, deadline: deadline)
    }

    /// Corrects a reservation after the request. `difference` is positive if it used more than was reserved.
    ///
    /// - Parameter nowMilliseconds: the time of the reservation. A window that has ended is not changed.
    public func settle(_ difference: Int, nowMilliseconds: UInt64) {
        if let months {
            months.settle(difference, of: key, takenAt: nowMilliseconds)
        } else if isShared {
            shared.settle(difference, of: key, takenAt: nowMilliseconds)
        } else {
            local.settle(difference, takenAt: nowMilliseconds)
        }
    }

    /// Counts tokens that were used without a reservation, even beyond the limit.
    func charge(_ amount: Int, nowMilliseconds now: UInt64) {
        // This advances the counter to the present window.
        _ = status(nowMilliseconds: now)
        settle(amount, nowMilliseconds: now)
        guard isShared, tryTake(0, nowMilliseconds: now) == nil else { return }
        // The other nodes would still spend their shares.
        let deadline = mesh_monotonic_ns() &+ QuotaRules.peerTimeoutNanoseconds
        Task { _ = await take(0, nowMilliseconds: now, deadline: deadline) }
    }

    /// The most that could be left if all of this node's reservations were given back. Negative if more than the limit was used.
    func unusedAtMost(nowMilliseconds now: UInt64) -> Int {
        let before = local.reserved.amount
        let part =
            months?.part(of: key, limit: limit, wall: now)
            ?? (isShared ? shared.part(of: key, limit: limit, wall: now) : nil)
        let taken = part?.taken ?? local.report(wall: now)?.count.taken ?? 0
        // A request may have begun or ended in between.
        return (part?.limit ?? limit) - taken + max(before, local.reserved.amount)
    }

    /// Learns what other nodes have used, if `status` would otherwise be far off.
    func refresh(nowMilliseconds: UInt64) async { await months?.refresh(key, limit: limit, wall: nowMilliseconds) }

    public func status(nowMilliseconds: UInt64) -> QuotaStatus {
        if let months { return months.status(of: key, limit: limit, wall: nowMilliseconds) }
        return isShared
            ? shared.status(of: key, limit: limit, wall: nowMilliseconds) : local.status(limit: limit, wall: nowMilliseconds)
    }
}

/// This node's view of the federation-wide limits. Executes the directives of the quota state machine.
final class SharedQuotas: Sendable {
    /// Sends a request to another node. Returns nil after any error.
    typealias Ask = @Sendable (NodeID, QuotaLoanRequest) async -> QuotaReply?

    private struct State {
        var machine: QuotaMachine
        var waiting: [UInt64: UnsafeContinuation<QuotaDecision, Never>] = [:]
        var lastTicket: UInt64 = 0
        /// Nil until other nodes can be reached.
        var ask: Ask?
    }

    private let state: Locked<State>

    init(_ machine: QuotaMachine) { state = Locked(State(machine: machine)) }

    func connect(_ ask: @escaping Ask) { state.withLock { $0.ask = ask } }

    func take(_ amount: Int, of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaDecision? {
        state.withLock { $0.machine.take(amount, of: key, limit: limit, wall: wall) }
    }

    func settle(_ difference: Int, of key: QuotaKey, takenAt moment: UInt64) {
        state.withLock { $0.machine.settle(difference, of: key, takenAt: moment) }
    }

    func status(of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaStatus {
        state.withLock { $0.machine.status(of: key, limit: limit, wall: wall) }
    }

    func part(of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaPart {
        state.withLock { $0.machine.part(of: key, limit: limit, wall: wall) }
    }

    func reply(_ request: QuotaLoanRequest, from peer: NodeID, wall: UInt64) -> QuotaReply? {
        state.withLock { $0.machine.onQuery(request, from: peer, wall: wall) }
    }

    func read<Result: Sendable>(_ body: (QuotaMachine) -> Result) -> Result { state.withLock { body($0.machine) } }

    func wait(for amount: Int, of key: QuotaKey, limit: Int, wall: UInt64, deadline: UInt64) async -> QuotaDecision {
        await withUnsafeContinuation { continuation in
            let ticket = newTicket(continuation)
            update {
                $0.wait(ticket, for: amount, of: key, limit: limit, deadline: Instant(nanoseconds: deadline), wall: wall)
            }
        }
    }

    private func newTicket(_ continuation: UnsafeContinuation<QuotaDecision, Never>) -> UInt64 {
        state.withLock { state in
            state.lastTicket += 1
            state.waiting[state.lastTicket] = continuation
            return state.lastTicket
        }
    }

    /// Applies an event to the state machine, and executes its directives after releasing the lock.
    func update(_ event: (inout QuotaMachine) -> [QuotaDirective]) {
        let (decisions, requests, ask) = state.withLock { state in
            var decisions: [(UnsafeContinuation<QuotaDecision, Never>, QuotaDecision)] = []
            var requests: [(NodeID, QuotaLoanRequest)] = []
            for directive in event(&state.machine) {
                switch directive {
                case .ask(let node, let request): requests.append((node, request))
                case .decide(let ticket, let decision):
                    if let waiting = state.waiting.removeValue(forKey: ticket) { decisions.append((waiting, decision)) }
                }
            }
            return (decisions, requests, state.ask)
        }
        for (waiting, decision) in decisions { waiting.resume(returning: decision) }
        for (node, request) in requests {
            Task {
                let reply = await ask?(node, request)
                self.update { machine in
                    guard let reply else { return machine.onFailure(from: node, wall: QuotaLedger.wall) }
                    return machine.onReply(reply, from: node, wall: QuotaLedger.wall)
                }
            }
        }
    }
}
