import Base
import CLinux
import Gossip
import Synchronization
import Transport

/// What runs a model.
package enum Backend: Sendable {
    /// A server that this node's event loops connect to.
    case server(InferenceServer)
    /// A function at a Globus Compute endpoint, beside a server there.
    case tasks(any TaskBackend)

    /// The backend's name in catalogs: `openai`, `simulated` or `globusCompute`.
    package var kind: String {
        switch self {
        case .server(let server): server.kind
        case .tasks: "globusCompute"
        }
    }
}

/// One model that this node serves.
public final class LocalModel: Sendable {
    public let id: String
    /// The server's name for the model.
    public let upstreamModel: String
    package let backend: Backend
    public let gate: Gate
    /// Declared in the configuration; observation fills the rest.
    private let declaration: Locked<Variant>
    /// Slots set in the configuration: observation does not change them.
    public let declaredSlots: Int?
    private let configuredStarter: Starter?
    /// The starter for a server that loads the model on its first request.
    let loader = Starter(.loadedByServer)
    let refused = LearnedRefusals()
    private let lastSeen = Locked<Observation?>(nil)
    private let installedHooks = Locked<ModelHooks?>(nil)

    /// The node's services for a model.
    struct ModelHooks: Sendable {
        let changed: @Sendable () -> Void
        let spawn: @Sendable (@escaping @Sendable (WorkerContext) async -> Void) -> Void
        let log: @Sendable (String) -> Void
        let mayStart: @Sendable () -> Bool
        let others: RemoteStartLimiter
        let saveStartState: @Sendable (PersistedStartState) -> Void
    }
    private let current: Locked<ServedVariant>
    private let seenLoad = Locked<(running: Int, waiting: Int)>((0, 0))

    package init(
        declared: Variant, upstreamModel: String, backend: Backend, gate: Gate, declaredSlots: Int?, starter: Starter? = nil
    ) {
        configuredStarter = starter
        id = declared.id
        self.upstreamModel = upstreamModel
        self.backend = backend
        self.gate = gate
        declaration = Locked(declared)
        self.declaredSlots = declaredSlots
        current = Locked(ServedVariant(declared))
    }

    /// How the model is started when it is not running; nil if it cannot be.
    public var starter: Starter? {
        configuredStarter ?? (lastSeen.withLock { $0?.loadsOnRequest } == true ? loader : nil)
    }

    /// Whether requests keep running after their clients disconnect: Globus Compute cannot stop a function that does not stop itself.
    var outlivesClients: Bool {
        if case .tasks(let backend) = backend { backend.outlivesClients } else { false }
    }

    /// Whether the model is served by this directly connected server.
    public func runs(on server: InferenceServer) -> Bool {
        if case .server(let own) = backend { own === server } else { false }
    }

    public var variant: Variant { served.variant }
    /// Whether the retirement date has passed. Nodes that do not support these dates still request the model.
    var isRetired: Bool { (served.variant.retirement?.at).map { $0 <= Router.nowSeconds } ?? false }

    /// `variant` as an object that records share.
    var served: ServedVariant { current.withLock { $0 } }

    /// Applies an observation of the server; returns true if anything changed.
    package func observe(_ observation: Observation) -> Bool {
        lastSeen.withLock { $0 = observation }
        let seen = starter?.seen(observation, now: mesh_monotonic_ns()) ?? observation
        if declaredSlots == nil, let slots = seen.slots, slots > 0, slots != gate.snapshot.configuredSlots {
            gate.resize(slots: slots)
        }
        gate.load.learn(
            walltimeEnds: Self.walltimeEnd(in: seen.walltimeRemainingSeconds), tokensPerSecond: gate.speed.tokensPerSecond)
        return current.withLock { current in
            let variant = current.variant
            // Read under this lock, because `declare` may run concurrently.
            var next = declaration.withLock { $0 }
            next.start = starter?.offer
            next.state = seen.state
            next.etaSeconds = seen.etaSeconds
            next.stateReason = seen.reason
            next.walltimeRemainingSeconds = seen.walltimeRemainingSeconds
            if next.contextTokens.value == nil { next.contextTokens = Fact(seen.contextTokens, .observed) }
            let declared = next.capabilities.value
            // Declared capabilities are treated as complete, except for those that few servers have.
            let found = declared == nil ? seen.abilities.has : seen.abilities.has.intersection(.rare)
            if !found.isEmpty {
                next.capabilities = Fact(
                    (declared ?? []) + found.names.filter { declared?.contains($0) != true },
                    declared == nil ? .observed : .declared)
            }
            if declared == nil { next.lacks = seen.abilities.lacks.names }
            if next.engine.value == nil { next.engine = Fact(seen.engine, .observed) }
            if next.engineVersion.value == nil { next.engineVersion = Fact(seen.engineVersion, .observed) }
            if next.dtype.value == nil { next.dtype = Fact(seen.dtype, .observed) }
            if next.repository.value == nil { next.repository = Fact(seen.repository, .observed) }
            if case .tasks(let backend) = backend, next.direct != nil {
                // The direct offer is useless to others until there is a function to submit to.
                if let function = backend.function { next.direct?.function = function } else { next.direct = nil }
            }
            // Keep what a server reported earlier while it is down.
            if seen.state != .running {
                if next.contextTokens.value == nil { next.contextTokens = variant.contextTokens }
                if next.capabilities.value == nil {
                    next.capabilities = variant.capabilities
                    next.lacks = variant.lacks
                }
                if next.engine.value == nil { next.engine = variant.engine }
                if next.engineVersion.value == nil { next.engineVersion = variant.engineVersion }
                if next.dtype.value == nil { next.dtype = variant.dtype }
                if next.repository.value == nil { next.repository = variant.repository }
            }
            guard next != variant else { return false }
            current = ServedVariant(next)
            return true
        }
    }

    /// Applies a new configuration's declaration: who may use the model, and its properties. Observations of its server are kept.
    public func declare(_ variant: Variant) {
        declaration.withLock {
            // The direct submission offer belongs to the backend, so keep it.
            let direct = $0.direct
            $0 = variant
            $0.direct = direct
        }
        if let seen = lastSeen.withLock({ $0 }) {
            _ = observe(seen)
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
    ///   - spawn: Runs a task on one of the node's workers.
    ///   - log: Receives messages for operators.
    ///   - mayStart: Whether the model may currently be started without a request.
    ///   - others: The models being started for other sites.
    ///   - remembered: The start state saved by a previous process, if any.
    ///   - saveStartState: Persists the start state.
    public func installHooks(
        changed: @escaping @Sendable () -> Void,
        spawn: @escaping @Sendable (@escaping @Sendable (WorkerContext) async -> Void) -> Void,
        log: @escaping @Sendable (String) -> Void, mayStart: @escaping @Sendable () -> Bool, others: RemoteStartLimiter,
        remembered: PersistedStartState?, saveStartState: @escaping @Sendable (PersistedStartState) -> Void
    ) {
        let own = ModelHooks(
            changed: changed, spawn: spawn, log: log, mayStart: mayStart, others: others, saveStartState: saveStartState)
        if let remembered {
            starter?.remember(
                remembered, now: mesh_monotonic_ns(), wallSeconds: mesh_realtime_ns() / 1_000_000_000)
        }
        installedHooks.withLock { $0 = own }
    }

    /// The node's services for this model; nil until they are installed.
    var hooks: ModelHooks? { installedHooks.withLock { $0 } }

    /// The unmodified state that the server or scheduler last reported.
    var lastState: ModelState? { lastSeen.withLock { $0?.state } }

    /// Whether the server reports any requests, including those that bypassed this node.
    var serverIsBusy: Bool { seenLoad.withLock { $0.running + $0.waiting > 0 } }

    func spawn(_ body: @escaping @Sendable (WorkerContext) async -> Void) { installedHooks.withLock { $0 }?.spawn(body) }

    /// Re-evaluates the last observation after a start has begun or failed.
    func startStateDidChange() {
        guard let seen = lastSeen.withLock({ $0 }), observe(seen) else { return }
        installedHooks.withLock { $0 }?.changed()
    }

    /// Marks the model as running right after its server loaded it, so that waiting requests need not wait for the next poll.
    func hasLoaded(_ properties: ServerProperties) {
        guard var seen = lastSeen.withLock({ $0 }) else { return }
        seen.state = .running
        seen.reason = nil
        properties.add(to: &seen)
        if observe(seen) { installedHooks.withLock { $0 }?.changed() }
    }

    /// Records the server's request counts, which include requests that bypassed this node.
    package func observeLoad(running: Int, waiting: Int) { seenLoad.withLock { $0 = (running, waiting) } }

    /// This model's part of the node's load record.
    public var loadReport: ModelLoad {
        let gated = gate.snapshot
        let seen = seenLoad.withLock { $0 }
        var load = ModelLoad(
            id: id, slots: gated.slots, running: max(gated.running, min(seen.running, gated.slots)),
            waiting: max(gated.interactive + gated.batch, seen.waiting))
        load.queueSeconds = gated.expectedSeconds.map { ($0 * 10).rounded() / 10 }
        load.walltimeRemainingSeconds = variant.walltimeRemainingSeconds
        load.tokensPerSecond = gate.speed.tokensPerSecond.map { Double(Int($0 * 10)) / 10 }
        load.timeToFirstTokenSeconds = gate.speed.firstTokenSeconds.map { Double(Int($0 * 100)) / 100 }
        if case .tasks(let backend) = backend { load.queueSeconds = backend.queueSeconds }
        return load
    }
}

/// An acquired slot of a gate; released on deinit.
public struct Slot: ~Copyable, Sendable {
    /// nil if the request needs no slot.
    private let gate: Gate?

    /// - Parameter gate: The gate that the caller has entered; nil if it needs none.
    init(of gate: Gate?) { self.gate = gate }

    deinit { gate?.leave() }
}

extension InferenceRoute {
    /// Whether the route only counts or converts tokens. Servers do that regardless of load, so it neither takes nor waits for a slot.
    var countsOnly: Bool {
        switch self {
        case .countTokens, .tokenize, .detokenize: true
        default: false
        }
    }
}
