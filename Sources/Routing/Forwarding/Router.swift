import Base
import CLinux
import Gossip
import Synchronization
import Transport

/// Selects a candidate for each request and forwards the request to it.
public final class Router: Sendable {
    public let me: NodeID
    public let timeouts: ForwardTimeouts
    public let receipts: ReceiptRing
    public let counters = RoutingCounters()
    /// Direct uses of other sites' endpoints, to report when their nodes are back.
    public let directUses: DirectUses
    public let choice: Choice
    public let policies: RoutingPolicies
    /// Which node last served each prompt prefix.
    public let affinities = AffinityTable()
    /// Statistics of users' response lengths.
    public let lengths = ResponseLengthTable()
    let startRequestThrottle = StartRequestThrottle()
    /// Logs request events that operators should know about.
    let log: @Sendable (String) -> Void
    /// Whether records of local runs are signed on request.
    let signsRecords: Bool
    /// Nil if tracing is off.
    let tracer: Tracer?
    let promises = StartEstimates()
    public let recent = RecentRequests()
    /// Receives the record of each finished request. Nil if nothing consumes them.
    public let journal: RequestJournal?
    /// The retry budget.
    public let retries = SharedRetryBudget()
    /// Hedged attempts, which run alongside the first.
    public let hedges = HedgeBudget()
    /// What this node's operator has blocked.
    public let blocks: Blocks
    /// The quota rules, if any.
    public let quotas: QuotaRules?
    /// Signs user identities for serving sites. If nil, those sites reject requests for restricted models.
    let asserter: IdentityAsserter?
    private let current = Locked(RoutingView.empty)
    private let seed: UInt64

    public init(
        me: NodeID, choice: Choice = Choice(), timeouts: ForwardTimeouts = ForwardTimeouts(),
        receipts: ReceiptRing = ReceiptRing(), directUses: DirectUses = DirectUses(), asserter: IdentityAsserter? = nil,
        blocks: Blocks = Blocks(), policies: RoutingPolicies = RoutingPolicies(), quotas: QuotaRules? = nil,
        log: @escaping @Sendable (String) -> Void = { _ in },
        signsRecords: Bool = false, journal: RequestJournal? = nil, tracer: Tracer? = nil, seed: UInt64
    ) {
        self.tracer = tracer
        self.journal = journal
        self.signsRecords = signsRecords
        self.directUses = directUses
        self.blocks = blocks
        self.quotas = quotas
        self.policies = policies
        self.log = log
        self.me = me
        self.choice = choice
        self.timeouts = timeouts
        self.receipts = receipts
        self.asserter = asserter
        self.seed = seed
    }

    /// Number of identity assertions signed.
    public var identitiesSigned: Int { asserter?.signatures ?? 0 }

    public var view: RoutingView {
        get { current.withLock { $0 } }
        set { current.withLock { $0 = newValue } }
    }

    public func setView(_ view: RoutingView) {
        promises.update(view.routes, now: mesh_monotonic_ns())
        current.withLock { $0 = view }
    }

    /// The worker's own random number generator.
    func random(_ worker: WorkerContext) -> WorkerRandom {
        worker.attachment(WorkerRandom.self) { WorkerRandom(seed: seed &+ UInt64(worker.index)) }
    }

    /// A dry run for `/mesh/route`: the first step that a request would take now, and the candidates as route selection sees them.
    public func explain(
        _ needs: RequestNeeds, _ routes: ModelRoutes, now: UInt64
    ) -> (step: AttemptPlan.Step?, candidates: [Receipt.Seen]) {
        var needs = needs
        policies.apply(to: &needs, model: routes.id)
        var trail = ReceiptTrail()
        trail.begin(
            requestID: .empty, user: "", entry: me, needs: needs, candidates: routes.candidates, at: 0, now: now)
        var attemptPlan = AttemptPlan()
        // Use a new random draw for each call, as for each request.
        var random = SplitMix64(seed: seed ^ now)
        let step = trail.next(&attemptPlan, choice, for: needs, now: now, random: &random)
        return (step, trail.seen(choice))
    }
}

/// A worker's random number generator, boxed so that it can be attached to the worker.
final class WorkerRandom {
    var generator: SplitMix64
    init(seed: UInt64) { generator = SplitMix64(seed: seed) }
}

/// Sums over all workers since the start.
public final class RoutingCounters: Sendable {
    public let answered = Atomic<Int>(0)
    public let failed = Atomic<Int>(0)
    public let interrupted = Atomic<Int>(0)
    public let clientsGone = Atomic<Int>(0)
    public let ranLocally = Atomic<Int>(0)
    public let ranElsewhere = Atomic<Int>(0)
    public let ranForOthers = Atomic<Int>(0)
    /// In-flight requests from other nodes.
    public let runningForOthers = Atomic<Int>(0)
    public let bounces = Atomic<Int>(0)
    /// Load probes that other nodes answered.
    public let probes = Atomic<Int>(0)
    public let refusals = Atomic<Int>(0)
    public let failovers = Atomic<Int>(0)
    public let batchRetries = Atomic<Int>(0)
    public let ranDirectly = Atomic<Int>(0)
    public let staleRetries = Atomic<Int>(0)
    /// First-byte timeouts.
    public let firstBytesLate = Atomic<Int>(0)
    /// Broken streams that another site continued.
    public let continued = Atomic<Int>(0)
    /// Requests that an access rule refused, here or at the serving site.
    public let forbidden = Atomic<Int>(0)
    /// Identity assertions from other nodes that were rejected.
    public let identitiesRefused = Atomic<Int>(0)
    /// Requests, or attempts at another node, that a block ended.
    public let ended = Atomic<Int>(0)
    /// Signatures of other nodes' identity assertions that were checked.
    public let identitiesVerified = Atomic<Int>(0)

    public init() {}
}

extension Atomic where Value == Int {
    /// Adds one with relaxed ordering, which suffices for a counter.
    @inline(__always)
    borrowing func increment() { add(1, ordering: .relaxed) }
}

extension LiveLoad.Sample {
    /// The age of the load report, or nil if there was none. This node's own load has age 0.
    func ageSeconds(now: UInt64) -> Double? {
        if heard == 0 { return nil }
        return heard >= now ? 0 : Double(now - heard) / 1e9
    }
}
