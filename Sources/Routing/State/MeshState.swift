import APITypes
import Base
import CLinux
import Dispatching
import Gossip
import LocalModels
import Scaling
import Selection
import Synchronization
import Transport

/// What the node knows: its name and rules, the routing table, and what its requests have taught it. All workers share it. It sends nothing.
public final class MeshState: Sendable {
    public let me: NodeID
    public let choice: Choice
    public let policies: RoutingPolicies
    public let timeouts: ForwardTimeouts
    /// What this node's operator has blocked.
    public let blocks: Blocks
    /// The quota rules, if any.
    public let quotas: QuotaRules?
    /// Nil unless the node has the site's secret.
    package let replicaProofs: ReplicaProofs?
    let prefixes = PrefixIndex()
    /// Counts the open requests of this node's own users.
    let heavyUsers = Locked(HeavyUsers())
    public let groupConversations = GroupConversations()
    /// Statistics of users' response lengths.
    public let lengths = ResponseLengthTable()
    /// Recent bodies that need not cross a long link again.
    public let bodies: BodyCache
    /// Direct uses of other sites' endpoints, to report when their nodes are back.
    public let directUses: DirectUses
    public let counters = RoutingCounters()
    public let retries = SharedRetryBudget()
    /// Hedged attempts, which run alongside the first.
    public let hedges = HedgeBudget()
    let startEstimates = StartEstimates()
    let waits = WaitLog()
    package let federationLinks = LinkBoard()
    private let current = Locked(RoutingView.empty)
    /// Set once the node stops, and the same without the lock.
    let stop = Locked<NodeStop?>(nil)
    private let hasStop = Atomic(false)
    let seed: UInt64

    package init(
        me: NodeID, choice: Choice = Choice(), policies: RoutingPolicies = RoutingPolicies(),
        timeouts: ForwardTimeouts = ForwardTimeouts(), blocks: Blocks = Blocks(), quotas: QuotaRules? = nil,
        bodies: BodyCache = BodyCache(within: MemoryBudget(bytes: 0)), directUses: DirectUses = DirectUses(),
        replicaProofs: ReplicaProofs? = nil, seed: UInt64
    ) {
        self.replicaProofs = replicaProofs
        self.me = me
        self.choice = choice
        self.policies = policies
        self.timeouts = timeouts
        self.blocks = blocks
        self.quotas = quotas
        self.bodies = bodies
        self.directUses = directUses
        self.seed = seed
    }

    public var view: RoutingView { current.withLock { $0 } }

    public func setView(_ view: RoutingView) {
        startEstimates.update(view.routes, now: mesh_monotonic_ns())
        waits.followCatalog(now: mesh_monotonic_ns()) { view.routes[$0]?.runningNodes }
        current.withLock { $0 = view }
    }

    package var isStopping: Bool { hasStop.load(ordering: .relaxed) }

    func begin(_ nodeStop: NodeStop) {
        stop.withLock { $0 = nodeStop }
        hasStop.store(true, ordering: .relaxed)
    }

    /// A node that is drained or stopping uses its own model only for requests that no other node can serve.
    ///
    /// - Parameter tried: bit i is set if candidate i has failed or rejected the request.
    func avoidsHome(_ needs: RequestNeeds, at routes: ModelRoutes, tried: UInt64 = 0, now: UInt64) -> Bool {
        guard routes.isHomeDrained || isStopping else { return false }
        return choice.hasOtherNode(among: routes.candidates, for: needs, tried: tried, now: now)
    }

    /// The models that this node runs itself.
    package var localModels: [LocalModel] {
        let view = view
        return view.models.flatMap { id in
            (view.routes[id]?.targets ?? []).compactMap { if case .local(let model) = $0 { model } else { nil } }
        }
    }

    /// Whether one of this node's own models may be started without a request: not while the node is drained, nor while it is blocked.
    public func mayStart(_ model: String) -> Bool {
        view.mesh[me]?.identity?.draining != true && !isBlocked(model: model)
    }

    public func isBlocked(model: String) -> Bool { blocks.current?.model(model, nowSeconds: wallSeconds()) != nil }

    /// The users of this node who are treated as heavy now; nil if there are none.
    package var heavyUserList: [HeavyUser]? {
        let users = heavyUsers.withLock { $0.all }
        guard !users.isEmpty else { return nil }
        let models = Dictionary(view.routes.values.map { ($0.key, $0.id) }) { first, _ in first }
        return users.compactMap { user in
            models[user.model].map { HeavyUser(user: user.name, model: $0, requests: user.requests) }
        }
    }

    /// Hashes a request's prompt, unless its only server is idle.
    public func indexPrompt(of request: InferenceRequest, _ scan: InferenceBody, at routes: ModelRoutes) {
        guard routes.tracksWork else { return }
        guard request.route.generatesText else {
            request.prompt = request.tokensToEncode(scan).map {
                PromptPrefixes(PromptPrefixes.Builder(for: prefixes), tokens: $0)
            }
            return
        }
        let layout = PromptLayout(scan: scan, body: request.receivedBytes)
        let sharers = request.hashOfCacheSharers(in: routes.promptCache, at: me)
        request.prompt = layout.prefixes(model: routes.id, sharers: sharers, in: prefixes)
        request.needs.affinity = layout.affinity(model: routes.id, sharers: sharers)
    }

    /// The worker's own random number generator.
    func random(_ worker: WorkerContext) -> WorkerRandom {
        worker.attachment(WorkerRandom.self) { WorkerRandom(seed: seed &+ UInt64(worker.index)) }
    }
}

extension InferenceRequest {
    private static let bytesPerToken = 4

    /// The tokens that a model reads for a request that generates nothing. Nil if it reads no text.
    fileprivate func tokensToEncode(_ scan: InferenceBody) -> Int? {
        switch route {
        case .embeddings, .classify, .pooling: scan.estimatedPromptTokens
        // Servers name their texts in many ways.
        case .rerank, .score: receivedBytes.count / Self.bytesPerToken
        default: nil
        }
    }
}

/// A worker's random number generator, boxed so that it can be attached to the worker.
final class WorkerRandom {
    var generator: SplitMix64
    init(seed: UInt64) { generator = SplitMix64(seed: seed) }
}
