import Base
import CLinux
public import Gossip
import Synchronization
public import Transport

/// An inference server that this node reaches directly: vLLM, llama.cpp, SGLang, the simulated one. Shared by its models.
public final class InferenceServer: Sendable {
    public let upstream: Upstream
    /// Put before `/v1/…` paths' own tail: the path of the configured base URL without its `/v1`.
    public let basePath: String
    /// `openai`, `first` or `simulated`.
    public let kind: String
    /// What it is shown; nil without a key.
    let credential: Credential?
    /// Set where the server is a FIRST gateway.
    let gateway: FirstGateway?
    var isGateway: Bool { if case .some = gateway { true } else { false } }
    let spoken = SpokenRoutes()
    private let learned = Locked<[String: Abilities]>([:])
    private let hasSlept = Atomic<Bool>(false)
    private let log: @Sendable (String) -> Void

    /// - Parameter log: takes what operators should know of the server, as often as it is found.
    public init(
        upstream: Upstream, basePath: String, kind: String, credential: Credential? = nil, gateway: FirstGateway? = nil,
        log: @escaping @Sendable (String) -> Void = { _ in }
    ) {
        self.upstream = upstream
        self.basePath = basePath
        self.kind = kind
        self.credential = credential
        self.gateway = gateway
        self.log = log
    }

    /// `Authorization` towards the server; nil without a key.
    var authorization: String? { credential?.authorization }

    var rules: AnswerRules { isGateway ? .first : .openAI }

    func tell(_ message: String) { log(message) }

    /// What it was found to be able to do with a model; nil: nobody has looked since it came up.
    func abilities(of model: String) -> Abilities? { learned.withLock { $0[model] } }

    func learn(_ abilities: Abilities, of model: String) { learned.withLock { $0[model] = abilities } }

    /// It is away: another one may come back in its place.
    func forget() {
        spoken.forget()
        learned.withLock { $0.removeAll() }
    }

    /// Whether llama.cpp takes its weights out of memory when nobody asks for anything. Its metrics are not asked for then: that would wake it, or keep it
    /// awake.
    ///
    /// - Parameter isSleeping: just now.
    func sleeps(_ isSleeping: Bool) -> Bool {
        if isSleeping { hasSlept.store(true, ordering: .relaxed) }
        return hasSlept.load(ordering: .relaxed)
    }
}

/// What runs a model.
public enum Backend: Sendable {
    /// A server that this node's loops dial.
    case server(InferenceServer)
    /// A function at a Globus Compute endpoint, beside a server there.
    case globus(GlobusBackend)

    /// As catalogs name it: `openai`, `simulated`, `globusCompute`.
    public var kind: String {
        switch self {
        case .server(let server): server.kind
        case .globus: "globusCompute"
        }
    }
}

/// One model that this node serves.
public final class LocalModel: Sendable {
    public let id: String
    /// What the server calls it.
    public let upstreamModel: String
    public let backend: Backend
    public let gate: Gate
    /// Declared in the configuration; observation fills the rest.
    private let declaration: Locked<Variant>
    /// Slots set in the configuration: observation does not change them.
    public let declaredSlots: Int?
    private let configuredStarter: Starter?
    /// For a server that loads it for its first request.
    let loader = Starter(.loadedByServer)
    let refused = LearnedRefusals()
    private let lastSeen = Locked<Observation?>(nil)
    private let attendance = Locked<Attendance?>(nil)

    /// What the node does for it.
    struct Attendance: Sendable {
        let changed: @Sendable () -> Void
        let spawn: @Sendable (@escaping @Sendable (WorkerContext) async -> Void) -> Void
        let tells: @Sendable (String) -> Void
        let mayStart: @Sendable () -> Bool
        let others: StartsForOthers
        let keeps: @Sendable (StartMemory) -> Void
    }
    private let current: Locked<ServedVariant>
    private let seenLoad = Locked<(running: Int, waiting: Int)>((0, 0))

    public init(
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

    /// How it is started where it does not run; nil: it cannot be.
    public var starter: Starter? {
        configuredStarter ?? (lastSeen.withLock { $0?.loadsOnRequest } == true ? loader : nil)
    }

    /// Whether its requests run on when their clients leave: Globus Compute cannot stop a function that does not stop itself.
    var outlivesClients: Bool {
        if case .globus(let backend) = backend { backend.settings.style == .first } else { false }
    }

    /// Whether a server that this node dials has it.
    public func runs(on server: InferenceServer) -> Bool {
        if case .server(let own) = backend { own === server } else { false }
    }

    public var variant: Variant { served.variant }
    /// Whether its date has passed. Nodes that know no dates still ask for it.
    var isRetired: Bool { (served.variant.retirement?.at).map { $0 <= Router.nowSeconds } ?? false }

    /// `variant` as an object that records share.
    var served: ServedVariant { current.withLock { $0 } }

    /// Takes what was seen of the server; true if anything changed.
    func observe(_ observation: Observation) -> Bool {
        lastSeen.withLock { $0 = observation }
        let seen = starter?.seen(observation, now: mesh_monotonic_ns()) ?? observation
        if declaredSlots == nil, let slots = seen.slots, slots > 0, slots != gate.snapshot.configuredSlots {
            gate.resize(slots: slots)
        }
        gate.load.learn(
            walltimeEnds: Self.walltimeEnd(in: seen.walltimeRemainingSeconds), tokensPerSecond: gate.speed.tokensPerSecond)
        return current.withLock { current in
            let variant = current.variant
            // Read in here: `declare` may come in between.
            var next = declaration.withLock { $0 }
            next.start = starter?.offer
            next.state = seen.state
            next.etaSeconds = seen.etaSeconds
            next.stateReason = seen.reason
            next.walltimeRemainingSeconds = seen.walltimeRemainingSeconds
            if next.contextTokens.value == nil { next.contextTokens = Fact(seen.contextTokens, .observed) }
            let declared = next.capabilities.value
            // What was declared is taken for whole, but for what few servers have.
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
            if case .globus(let backend) = backend, next.direct != nil {
                // Of no use to others before there is a function to submit to.
                if let function = backend.function { next.direct?.function = function } else { next.direct = nil }
            }
            // What a server told once stays known while it is away.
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

    /// Takes what a new configuration declares of it: who may use it, and what it is. What was seen of its server stays known.
    public func declare(_ variant: Variant) {
        declaration.withLock {
            // How others may submit to its endpoint belongs to the backend.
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

    /// Sets what the node does for it.
    ///
    /// - Parameters:
    ///   - changed: called when something of it has changed between two looks.
    ///   - spawn: runs something on one of the node's workers.
    ///   - tells: takes what operators should know of it.
    ///   - mayStart: whether it may be started by itself just now.
    ///   - others: those that are started for other sites.
    ///   - remembered: what was known of its starts before this process; nil: nothing.
    ///   - keeps: writes that down.
    public func attend(
        changed: @escaping @Sendable () -> Void,
        spawn: @escaping @Sendable (@escaping @Sendable (WorkerContext) async -> Void) -> Void,
        tells: @escaping @Sendable (String) -> Void, mayStart: @escaping @Sendable () -> Bool, others: StartsForOthers,
        remembered: StartMemory?, keeps: @escaping @Sendable (StartMemory) -> Void
    ) {
        let own = Attendance(
            changed: changed, spawn: spawn, tells: tells, mayStart: mayStart, others: others, keeps: keeps)
        if let remembered {
            starter?.remember(
                remembered, now: mesh_monotonic_ns(), wallSeconds: mesh_realtime_ns() / 1_000_000_000)
        }
        attendance.withLock { $0 = own }
    }

    /// What the node does for it; nil before that was said.
    var attended: Attendance? { attendance.withLock { $0 } }

    /// What its server or scheduler last said of it, as it was said.
    var lastState: ModelState? { lastSeen.withLock { $0?.state } }

    /// Its server counts requests, which may have come to it by other ways.
    var serverIsBusy: Bool { seenLoad.withLock { $0.running + $0.waiting > 0 } }

    func spawn(_ body: @escaping @Sendable (WorkerContext) async -> Void) { attendance.withLock { $0 }?.spawn(body) }

    /// A start has begun or failed: what is known of it is seen in another light.
    func startHasChanged() {
        guard let seen = lastSeen.withLock({ $0 }), observe(seen) else { return }
        attendance.withLock { $0 }?.changed()
    }

    /// Its server has just loaded it: those who wait for it need not wait for the next look.
    func hasLoaded(_ properties: ServerProperties) {
        guard var seen = lastSeen.withLock({ $0 }) else { return }
        seen.state = .running
        seen.reason = nil
        properties.add(to: &seen)
        if observe(seen) { attendance.withLock { $0 }?.changed() }
    }

    /// Takes what the server counts, which includes requests that came to it by other ways.
    func observeLoad(_ load: ServerLoad) {
        seenLoad.withLock { $0 = (load.running ?? 0, load.waiting ?? 0) }
    }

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
        if case .globus(let backend) = backend { load.queueSeconds = backend.queueSeconds }
        return load
    }
}

/// What one poll of a server showed of one model.
struct Observation: Equatable {
    var state: ModelState
    var slots: Int?
    var contextTokens: Int?
    var abilities = Abilities()
    /// It does not run, or may stop, and its server loads it for a request.
    var loadsOnRequest = false
    /// Any admitted user's request may start it, unless the site has configured `start`.
    var startsForAnyone = false
    /// A start in progress cannot succeed any more.
    var endsStart = false
    var engine: String?
    var engineVersion: String?
    var repository: String?
    var dtype: String?
    var etaSeconds: Double?
    var walltimeRemainingSeconds: Double?
    /// Why it is in its state, in the scheduler's words.
    var reason: String?
}
