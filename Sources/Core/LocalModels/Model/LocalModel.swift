import Base
import CLinux
import Gossip
import Selection
import ServerProfiles

/// What runs a model.
package enum Backend: Sendable {
    /// A server that this node's event loops connect to.
    case server(InferenceServer)
    /// Several such servers, or a changing number of them.
    case pool(ServerPool)
    /// A function at a Globus Compute endpoint, beside a server there.
    case tasks(any TaskBackend)

    /// The servers that this node connects to, whether or not they answer.
    package var servers: [InferenceServer] {
        switch self {
        case .server(let server): [server]
        case .pool(let pool): pool.members.map(\.server)
        case .tasks: []
        }
    }
}

/// One model that this node serves.
public final class LocalModel: Sendable {
    public let id: String
    /// The server's name for the model.
    public let upstreamModel: String
    /// The id, if responses have to be given it in place of the server's name.
    public let publicName: String?
    /// For an adapter that its parent's pattern has matched, the parent's ID.
    public let parent: String?
    let adapterSet = Locked(AdapterSet())
    package let backend: Backend
    /// The backend, if it is a pool.
    package let pool: ServerPool?
    public let gate: Gate
    /// Declared in the configuration; observation fills the rest.
    private let declaration: Locked<Variant>
    /// Slots set in the configuration: observation does not change them.
    public let declaredSlots: Int?
    private let installedLifecycle = Locked<(any ServerLifecycle)?>(nil)
    public let refused = LearnedRefusals()
    private let lastObservation = Locked<Observation?>(nil)
    /// The `Observation.edition` that the variant describes.
    private let edition = Locked<String?>(nil)
    private let installedHooks = Locked<ModelHooks?>(nil)

    /// The node's services for a model.
    struct ModelHooks: Sendable {
        let changed: @Sendable () -> Void
        let log: @Sendable (String) -> Void
        let others: RemoteStartLimiter
    }
    private let current: Locked<ServedVariant>
    private let serverLoad = Locked<(running: Int, waiting: Int)>((0, 0))

    package init(declared: Variant, upstreamModel: String, backend: Backend, gate: Gate, declaredSlots: Int?) {
        id = declared.id
        parent = declared.parent
        self.upstreamModel = upstreamModel
        publicName = upstreamModel == declared.id ? nil : declared.id
        self.backend = backend
        pool = if case .pool(let pool) = backend { pool } else { nil }
        self.gate = gate
        declaration = Locked(declared)
        self.declaredSlots = declaredSlots
        current = Locked(ServedVariant(declared))
    }

    /// What starts the model; nil if nothing can.
    package var lifecycle: (any ServerLifecycle)? {
        guard let lifecycle = installedLifecycle.withLock({ $0 }), lifecycle.manages(self) else { return nil }
        return lifecycle
    }

    package func setLifecycle(_ lifecycle: any ServerLifecycle) { installedLifecycle.withLock { $0 = lifecycle } }

    /// Whether requests keep running after their clients disconnect: Globus Compute cannot stop a function that does not stop itself.
    public var outlivesClients: Bool {
        if case .tasks(let backend) = backend { backend.outlivesClients } else { false }
    }

    /// Whether the model is served by this directly connected server.
    public func runs(on server: InferenceServer) -> Bool { backend.servers.contains { $0 === server } }

    public var variant: Variant { served.variant }
    /// Whether the retirement date has passed. Nodes that do not support these dates still request the model.
    public var isRetired: Bool { (served.variant.retirement?.at).map { $0 <= wallSeconds() } ?? false }

    /// `variant` as an object that records share.
    public var served: ServedVariant { current.withLock { $0 } }

    /// Applies a poll of one of its servers; returns true if anything changed.
    ///
    /// - Parameter load: the server's request counts, which include requests that bypassed this node.
    package func observe(_ observation: Observation, load: (running: Int, waiting: Int), of server: InferenceServer) -> Bool
    {
        guard let pool else {
            serverLoad.withLock { $0 = load }
            return observe(observation)
        }
        let declared = declaration.withLock { Weights(nil, revision: $0.revision.value, dtype: $0.dtype.value) }
        let isNews = pool.observe(observation, load: load, of: server, declared: declared)
        // A supplier publishes the pool at each of its ticks.
        guard isNews || pool.supplier == nil else { return false }
        return observePool()
    }

    /// Applies the state of its pool; returns true if anything changed.
    private func observePool() -> Bool {
        guard let pool else { return false }
        return pool.publishing.withLock { _ in
            let load = pool.reportedLoad
            serverLoad.withLock { $0 = load }
            return observe(pool.observation)
        }
    }

    /// Publishes a change of its pool between two polls.
    package func poolDidChange() { if observePool() { hooks?.changed() } }

    /// Applies an observation of the whole backend; returns true if anything changed.
    package func observe(_ observation: Observation) -> Bool {
        let observation = observation.bounded
        lastObservation.withLock { $0 = observation }
        let observed = lifecycle?.adjust(observation) ?? observation
        let hasChanged = apply(observed)
        return updateAdapters(declared: declaration.withLock { $0 }, observed) || hasChanged
    }

    private func apply(_ observed: Observation) -> Bool {
        if declaredSlots == nil, let slots = observed.slots, slots > 0, slots != gate.snapshot.configuredSlots {
            gate.resize(slots: slots)
        }
        gate.load.learn(
            walltimeEnds: Self.walltimeEnd(in: observed.walltimeRemainingSeconds),
            tokensPerSecond: gate.speed.tokensPerSecond)
        let offer = lifecycle?.offer
        let isReplaced = edition.withLock { known in
            defer { known = observed.edition ?? known }
            return observed.edition != nil && observed.edition != known
        }
        return current.withLock { current in
            let variant = current.variant
            // Read under this lock, because `declare` may run concurrently.
            var next = declaration.withLock { $0 }
            next.start = offer
            next.state = observed.state
            next.path = observed.location.path(declared: next.path)
            next.etaSeconds = observed.etaSeconds
            next.stateReason = observed.reason
            next.probe = observed.probe
            next.walltimeRemainingSeconds = observed.walltimeRemainingSeconds
            if next.contextTokens.value == nil { next.contextTokens = Fact(observed.contextTokens, .observed) }
            let declared = next.capabilities.value
            // Declared capabilities are treated as complete, except for those that few servers have.
            let found = declared == nil ? observed.abilities.has : observed.abilities.has.intersection(.rare)
            if !found.isEmpty {
                next.capabilities = Fact(
                    (declared ?? []) + found.names.filter { declared?.contains($0) != true },
                    declared == nil ? .observed : .declared)
            }
            if declared == nil { next.lacks = observed.abilities.lacks.names }
            if next.engine.value == nil { next.engine = Fact(observed.engine, .observed) }
            if next.engineVersion.value == nil { next.engineVersion = Fact(observed.engineVersion, .observed) }
            if next.dtype.value == nil { next.dtype = Fact(observed.dtype, .observed) }
            if next.repository.value == nil { next.repository = Fact(observed.repository, .observed) }
            if case .tasks(let backend) = backend, next.direct != nil {
                // The direct offer is useless to others until there is a function to submit to.
                if let function = backend.function { next.direct?.function = function } else { next.direct = nil }
            }
            // Keep what a server reported earlier while it is down.
            let keepsEarlier = observed.state != .running && !isReplaced
            next.addWeights(of: observed, earlier: variant, keepsEarlier: keepsEarlier)
            if keepsEarlier {
                if next.contextTokens.value == nil { next.contextTokens = variant.contextTokens }
                if next.capabilities.value == nil {
                    next.capabilities = variant.capabilities
                    next.lacks = variant.lacks
                }
                next.probe = next.probe ?? variant.probe
                if next.engine.value == nil { next.engine = variant.engine }
                if next.engineVersion.value == nil { next.engineVersion = variant.engineVersion }
                if next.dtype.value == nil { next.dtype = variant.dtype }
                if next.repository.value == nil { next.repository = variant.repository }
            }
            next.removeWithdrawn()
            if ServerKinds.named(observed.engine ?? next.engine.value)?.requestGuard == nil { next.shortensPrompts = false }
            guard next != variant else { return false }
            current = ServedVariant(next)
            return true
        }
    }

    /// Applies a new configuration's declaration: who may use the model, and its properties. Observations of its server are kept.
    public func declare(_ variant: Variant) {
        guard variant != declaration.withLock({ $0 }) || !isAdapter else { return }
        declaration.withLock {
            // The direct submission offer belongs to the backend, so keep it.
            let direct = $0.direct
            $0 = variant
            $0.direct = direct
        }
        if let observed = lastObservation.withLock({ $0 }) {
            _ = observe(observed)
        } else {
            current.withLock { $0 = ServedVariant(variant) }
        }
    }

    private static func walltimeEnd(in seconds: Double?) -> UInt64? {
        seconds.map { mesh_monotonic_ns() &+ LiveLoad.nanoseconds($0) }
    }

    /// Connects the model to the node's services.
    ///
    /// - Parameters:
    ///   - changed: Called when the model changes between two polls.
    ///   - log: Receives messages for operators.
    ///   - others: The models being started for other sites.
    package func installHooks(
        changed: @escaping @Sendable () -> Void, log: @escaping @Sendable (String) -> Void, others: RemoteStartLimiter
    ) {
        let hooks = ModelHooks(changed: changed, log: log, others: others)
        installedHooks.withLock { $0 = hooks }
    }

    /// Lets an adapter report its changes as its parent does.
    func shareHooks(of parent: LocalModel) {
        let hooks = parent.hooks
        installedHooks.withLock { $0 = hooks }
    }

    /// The node's services for this model; nil until they are installed.
    var hooks: ModelHooks? { installedHooks.withLock { $0 } }

    /// The unmodified state that the server or scheduler last reported.
    public var lastState: ModelState? { lastObservation.withLock { $0?.state } }

    /// Whether the last poll has found a server that loads the model on request.
    package var loadsOnRequest: Bool { lastObservation.withLock { $0?.loadsOnRequest } == true }

    /// Whether the server reports any requests, including those that bypassed this node.
    public var serverIsBusy: Bool { serverLoad.withLock { $0.running + $0.waiting > 0 } }

    /// Re-evaluates the last observation after a start has begun or failed.
    public func startStateDidChange() {
        guard let observed = lastObservation.withLock({ $0 }), observe(observed) else { return }
        installedHooks.withLock { $0 }?.changed()
    }

    /// Marks the model as running right after its server loaded it, so that waiting requests need not wait for the next poll.
    package func didLoad(_ properties: LoadedModel?) {
        amend {
            $0.state = .running
            $0.reason = nil
            properties?.add(to: &$0)
        }
    }

    /// Takes the model out right after it has made room for another, so that its requests ask for its next turn.
    public func didLoseTurn() {
        amend {
            $0.state = .stopped
            $0.reason = ServerTurns.notLoaded
        }
    }

    /// Takes the model out right after a server has denied having it, until a poll finds it again.
    public func didFindMissing(at server: InferenceServer) {
        if isAdapter, let pool {
            pool.amend(server) { $0.adapters.removeAll { $0 == upstreamModel } }
            if pool.observation.adapters.contains(upstreamModel) { return }
        }
        amend(at: server) {
            $0.state = .stopped
            $0.reason = "its server does not have \(upstreamModel)"
        }
    }

    /// Takes the model out right after its gateway has said that it is starting.
    package func didFindStarting(_ start: Observation) {
        amend {
            $0.state = start.state
            $0.etaSeconds = start.etaSeconds
            $0.reason = start.reason
        }
    }

    /// Takes a server out of the pool right after it could not be reached, until a poll finds it again.
    public func didLose(_ server: InferenceServer) {
        pool?.amend(server) { $0 = Observation(state: .offline) }
        if !isAdapter { poolDidChange() }
    }

    /// Remembers that a server has rejected a request for lack of a capability.
    public func didFindLacking(_ capability: Capabilities, at server: InferenceServer) {
        server.knowledge.amendFacts(of: upstreamModel) { $0.abilities?.record(capability, false) }
        amend(at: server) { $0.abilities.record(capability, false) }
    }

    /// Changes a server's last observation between two polls.
    private func amend(at server: InferenceServer, _ change: (inout Observation) -> Void) {
        // What an adapter lacks says nothing of its parent.
        guard let pool, !isAdapter else { return amend(change) }
        pool.amend(server, change)
        poolDidChange()
    }

    private func amend(_ change: (inout Observation) -> Void) {
        guard var observed = lastObservation.withLock({ $0 }) else { return }
        change(&observed)
        if observe(observed) { hooks?.changed() }
    }

    /// This model's part of the node's load record.
    public var loadReport: ModelLoad {
        let snapshot = gate.snapshot
        let observed = serverLoad.withLock { $0 }
        var load = ModelLoad(
            id: id, slots: snapshot.slots, running: max(snapshot.running, min(observed.running, snapshot.slots)),
            waiting: max(snapshot.interactive + snapshot.batch, observed.waiting))
        load.queueSeconds = snapshot.expectedSeconds.map { ($0 * 10).rounded() / 10 }
        load.waitCause = snapshot.waitCause ?? (observed.waiting > 0 ? .server : nil)
        load.walltimeRemainingSeconds = variant.walltimeRemainingSeconds
        load.tokensPerSecond = gate.speed.tokensPerSecond.map { Double(Int($0 * 10)) / 10 }
        load.timeToFirstTokenSeconds = gate.speed.firstTokenSeconds.map { Double(Int($0 * 100)) / 100 }
        load.work = gate.workReport.flatMap { $0 == .idle ? nil : $0 }
        load.servers = pool?.supplier?.report
        if case .tasks(let backend) = backend { load.queueSeconds = backend.queueSeconds }
        return load
    }
}

extension Variant {
    /// Stops listing the capabilities that have failed the probe.
    fileprivate mutating func removeWithdrawn() {
        let withdrawn = withdrawnCapabilities.names
        guard !withdrawn.isEmpty else { return }
        capabilities = Fact(capabilities.value?.filter { !withdrawn.contains($0) }, capabilities.provenance)
        // Only tools: nodes refuse requests for a capability that every site lacks.
        if withdrawn.contains("tools"), !lacks.contains("tools") { lacks.append("tools") }
    }
}
