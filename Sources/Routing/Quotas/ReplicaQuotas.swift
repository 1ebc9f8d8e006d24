import Base
import Gossip

/// Counts a site's own limits together with its other replicas (docs/internals/replicas.md).
///
/// Nobody holds a share. Before a replica grants a request, it fetches the others' counts, and then decides as a single node does. One
/// exchange serves all requests that have arrived since the last began.
public final class ReplicaQuotas: Sendable {
    public struct Question: Codable, Sendable {
        let process: UInt64
        /// Puts the exchanges of all replicas in order.
        let ticket: UInt64
        /// The sender's own tallies of the limits that it asks about.
        let counts: [ReplicaTallies]
    }

    public struct Answer: Codable, Sendable {
        let process: UInt64
        let counts: [ReplicaTallies]
        /// For each limit of the question: what the undecided requests of earlier exchanges may take.
        var ahead: [ReservedTokens] = []
    }

    /// The calls to the other replicas. Those that do not answer are left out.
    public struct Link: Sendable {
        let present: @Sendable () -> [NodeID]
        let exchange: @Sendable (Question) async -> [(node: NodeID, answer: Answer)]
        /// The sum of their `QuotaRules.answer`.
        let countInFlight: @Sendable (InFlightQuery) async -> Int

        public init(
            present: @escaping @Sendable () -> [NodeID],
            exchange: @escaping @Sendable (Question) async -> [(node: NodeID, answer: Answer)],
            countInFlight: @escaping @Sendable (InFlightQuery) async -> Int
        ) {
            self.present = present
            self.exchange = exchange
            self.countInFlight = countInFlight
        }
    }

    typealias Amounts = [QuotaKey: ReservedTokens]

    /// An exchange that has ended.
    struct Turn: Sendable {
        let ticket: UInt64
        /// What the undecided requests of earlier exchanges may take, at all replicas. This one's must leave room for it.
        let ahead: Amounts
    }

    private struct State {
        var clock = TicketClock()
        /// The limits that the next exchange is about, and what its requests may take.
        var limits: [QuotaKey: Int] = [:]
        var wanted: Amounts = [:]
        /// The same amounts of the exchanges that have begun, by ticket, until their requests are decided.
        var undecided: [UInt64: Amounts] = [:]
        var next: Task<Turn, Never>?
        var last: Task<Turn, Never>?
        var isReportDue = false
        var processes: [NodeID: UInt64] = [:]

        /// The amount of a limit that undecided requests want, up to and including `ticket`. Replicas with equal tickets count each other.
        func ahead(of ticket: UInt64, at key: QuotaKey) -> ReservedTokens {
            undecided.reduce(ReservedTokens()) { sum, other in
                other.key <= ticket ? sum + other.value[key, default: ReservedTokens()] : sum
            }
        }
    }

    /// Changes are collected for this long. A crash loses them.
    private static let reportDelay = Duration.milliseconds(20)

    private let process: UInt64
    private let ledger: QuotaLedger
    private let state = Locked(State())
    private let link = Locked<Link?>(nil)

    /// Returns nil unless the ledger is a replica's.
    init?(_ ledger: QuotaLedger) {
        guard let process = ledger.process else { return nil }
        self.process = process
        self.ledger = ledger
    }

    public func connect(_ link: Link) { self.link.withLock { $0 = link } }

    // MARK: Asking

    /// Brings the counts up to date for a request. `end` must follow once it is decided.
    ///
    /// - Parameter amounts: the most that it may take from each counter.
    func beginTurn(_ amounts: [(counter: QuotaCounter, amount: ReservedTokens)]) async -> Turn {
        await joinNextExchange { state in
            for (counter, amount) in amounts {
                state.limits[counter.key] = counter.limit
                state.wanted[counter.key] = state.wanted[counter.key, default: ReservedTokens()] + amount
            }
        }
    }

    func end(_ turn: Turn, _ amounts: [(counter: QuotaCounter, amount: ReservedTokens)]) {
        state.withLock { state in
            var left = state.undecided[turn.ticket] ?? [:]
            for (counter, amount) in amounts {
                let rest = left[counter.key, default: amount] + -amount
                left[counter.key] = rest == ReservedTokens() ? nil : rest
            }
            state.undecided[turn.ticket] = left.isEmpty ? nil : left
        }
        for (counter, _) in amounts { report(counter) }
    }

    /// Brings some counts up to date, and tells the others of all changes so far.
    public func refresh(_ quotas: [Quota] = []) async {
        _ = await joinNextExchange { state in
            for quota in quotas where !quota.isShared { state.limits[quota.key] = quota.limit }
        }
    }

    /// Tells the others of a change soon, so that they still know it when this replica is away.
    func report(_ counter: QuotaCounter) {
        let wasDue = state.withLock { state in
            state.limits[counter.key] = counter.limit
            defer { state.isReportDue = true }
            return state.isReportDue
        }
        guard !wasDue else { return }
        Task.detached {
            try? await Task.sleep(for: Self.reportDelay)
            self.state.withLock { $0.isReportDue = false }
            await self.refresh()
        }
    }

    private func joinNextExchange(_ add: (inout State) -> Void) async -> Turn {
        let next = state.withLock { state in
            add(&state)
            if let next = state.next { return next }
            let next = Task.detached { [last = state.last] in
                _ = await last?.value
                return await self.exchange()
            }
            state.next = next
            state.last = next
            return next
        }
        return await next.value
    }

    private func exchange() async -> Turn {
        let (ticket, limits) = state.withLock { state in
            let begun = (ticket: state.clock.next(), limits: state.limits)
            if !state.wanted.isEmpty { state.undecided[begun.ticket] = state.wanted }
            state.limits = [:]
            state.wanted = [:]
            state.next = nil
            return begun
        }
        guard !limits.isEmpty, let link = link.withLock({ $0 }) else { return Turn(ticket: ticket, ahead: [:]) }
        let counts = limits.map { ledger.tally(of: $0.key, limit: $0.value) }
        let answers = await link.exchange(Question(process: process, ticket: ticket, counts: counts))
        for (node, answer) in answers { state.withLock { $0.processes[node] = answer.process } }
        // Also without an answer, the limits learn who is away.
        merge(counts + answers.flatMap(\.answer.counts))

        var ahead: Amounts = [:]
        for (index, count) in counts.enumerated() {
            let own = state.withLock { $0.ahead(of: ticket &- 1, at: count.key) }
            let others = answers.compactMap { $0.answer.ahead.dropFirst(index).first?.clamped }
            let sum = others.reduce(own, +)
            if sum != ReservedTokens() { ahead[count.key] = sum }
        }
        return Turn(ticket: ticket, ahead: ahead)
    }

    private func merge(_ counts: [ReplicaTallies]) {
        let present = link.withLock { $0 }?.present() ?? []
        let running = state.withLock { state in present.compactMap { state.processes[$0] } }
        ledger.merge(counts, running: Set(running))
    }

    // MARK: Answering

    public func answer(_ question: Question, from node: NodeID) -> Answer {
        // A request that is decided between these two steps counts twice, and never not at all.
        let ahead = state.withLock { state in
            state.clock.observe(question.ticket)
            state.processes[node] = question.process
            return question.counts.map { state.ahead(of: question.ticket, at: $0.key) }
        }
        merge(question.counts)
        return Answer(
            process: process, counts: question.counts.map { ledger.tally(of: $0.key, limit: $0.limit) }, ahead: ahead)
    }

    /// All that this replica knows, for one that is new or has been away.
    public var allCounts: Answer {
        let wall = QuotaLedger.wall
        return Answer(process: process, counts: ledger.tallies(since: wall, wall: wall))
    }

    public func catchUp(with answer: Answer, of node: NodeID) {
        state.withLock { $0.processes[node] = answer.process }
        merge(answer.counts)
    }

    // MARK: Concurrent requests

    /// Whether a request that has begun here is within the limit at all replicas together. If not, it has ended.
    func fits(_ running: InFlightCount, limit: Int) async -> Bool {
        let ticket = state.withLock { $0.clock.next() }
        running.undecided.withLock { _ = $0.insert(ticket) }
        let elsewhere = await link.withLock { $0 }?.countInFlight(InFlightQuery(subject: running.subject, ticket: ticket))
        let fits = running.count(upTo: ticket) + (elsewhere ?? 0) <= limit
        running.undecided.withLock { undecided in
            undecided.remove(ticket)
            if !fits { running.end() }
        }
        return fits
    }

    func observe(_ ticket: UInt64) { state.withLock { $0.clock.observe(ticket) } }
}
