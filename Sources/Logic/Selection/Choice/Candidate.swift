import Gossip

/// One model at one node, as route selection sees it. It is a class because each request examines many candidates and many requests share a view.
public final class Candidate: Sendable {
    public let node: NodeID
    public let isLocal: Bool
    public let nodeState: NodeState
    public let isDraining: Bool
    public let variant: Variant
    public let capabilities: Capabilities?
    /// The capabilities that requests may ask for.
    public let usableCapabilities: Capabilities
    public let load: LiveLoad
    /// A 24-bit hash of the node name, for affinity.
    public let tag: UInt32
    /// Which users the candidate's site lets this node vouch for. Nil for local models.
    public let vouching: Vouching?
    /// The URL of the node's own API, if known.
    public let api: String?
    /// Whether using this candidate sends request data to another site.
    public let isRemote: Bool
    /// Whether it is another node of this site, and this node has the site's secret.
    public let isReplica: Bool
    /// Whether the candidate belongs to this node's federation.
    public let isOwn: Bool
    /// Whether the model is running, reachable and open to all users. A request's own needs may still exclude it.
    let isOpen: Bool
    /// The context length, or `Int.max` if it is unknown or the prompts of this node's users are shortened to fit.
    public let maxContextTokens: Int
    public let weights: Weights
    /// The `id` of its weights.
    public let variantID: String
    /// The value of the `X-Mesh-Variant` header.
    public let variantText: String
    /// Its variant as accounts have it, which must agree with those of the serving node.
    public let accountedVariant: String
    /// Candidates with the same hash accept the same users.
    let vouchingHash: Int

    /// - Parameter vouching: the trust of the candidate's site in this node's site, or nil if no user needs to be vouched for.
    public init(
        node: NodeID, isLocal: Bool, nodeState: NodeState, isDraining: Bool, variant: Variant, load: LiveLoad,
        vouching: Vouching? = nil, api: String? = nil, isReplica: Bool = false
    ) {
        self.isReplica = isReplica
        self.vouching = vouching
        self.api = api
        isRemote = !isLocal && vouching?.isOwn != true
        self.node = node
        self.isLocal = isLocal
        self.nodeState = nodeState
        self.isDraining = isDraining
        self.variant = variant
        capabilities = variant.capabilities.value.map { Capabilities(names: $0) }
        // A declared list is complete. A probed list only adds the rare capabilities.
        let isDeclared = variant.capabilities.provenance == .declared
        let offered =
            isDeclared
            ? capabilities ?? [] : (capabilities ?? []).union(.common.subtracting(Capabilities(names: variant.lacks)))
        usableCapabilities = offered.subtracting(variant.withdrawnCapabilities)
        self.load = load
        tag = AffinityKey.tag("\(node)")
        isOwn = node.federation == nil
        isOpen =
            (nodeState == .alive || nodeState == .suspect) && variant.state == .running && variant.access.isEmpty
            && (isLocal || !isDraining && !variant.highAssurance && variant.policy != "local")
        maxContextTokens = variant.shortensPrompts && !isRemote ? .max : variant.contextTokens.value ?? .max
        weights = Weights(of: variant, at: node.siteName)
        variantID = weights.id
        variantText = weights.text
        accountedVariant = variant.text
        vouchingHash = vouching.hashValue
    }

    /// Whether the variant has these capabilities, or is not known to lack them.
    public func mayHave(_ needed: Capabilities) -> Bool { usableCapabilities.isSuperset(of: needed) }

    /// Why it cannot serve a request that needs more than its usable capabilities.
    @inline(never)
    public func lack(of needed: Capabilities) -> Exclusion {
        if let fault = variant.probe?.faults.first(breaking: needed) { return .failedProbe(fault) }
        return .lacks(needed.subtracting(usableCapabilities))
    }

    /// The state shown to users. An unreachable node serves nothing, whatever its last catalog said.
    public var state: ModelState {
        switch nodeState {
        case .alive, .suspect: variant.state
        case .unreachable, .dead, .left: .disconnected
        }
    }

    /// Whether the model is starting, or a request could start it.
    public var isComing: Bool { state.isStartPending || state != .disconnected && variant.start != nil }
}

/// Why a candidate cannot serve a request. `description` is the text for users.
public enum Exclusion: Hashable, Sendable, CustomStringConvertible {
    case unreachable(NodeState)
    case draining
    case notRunning(ModelState)
    case siteNotAllowed
    case forbidden(AccessRefusal)
    /// Blocked by this node's operator.
    case blocked(Block)
    /// The site does not let this node vouch for the user.
    case notVouched(VouchingRefusal)
    /// The model accepts no vouched users. Carries the URL of its site's own API, if known.
    case highAssurance(api: String?)
    case data(DataRefusal)
    case localOnly
    /// The same at another node of this site, while this one lacks the site's secret.
    case notReplica
    case lacks(Capabilities)
    /// Its probe has shown that it would answer the request wrongly.
    case failedProbe(ProbeFault)
    case lacksEndpoint
    case contextTooShort(has: Int, needs: Int)
    case otherRevision(String?)
    case otherDtype(String?)
    /// Not the variant that the request names or is bound to.
    case otherVariant
    /// The job that runs it ends before the request would.
    case endsTooSoon(leftSeconds: Double, neededSeconds: Double)
    /// The model's routing policy names other sites.
    case notPinned
    case failedLately

    public var description: String {
        switch self {
        case .unreachable(.left): "the node has left"
        case .unreachable(let state): "the node is \(state.rawValue)"
        case .draining: "the node is draining"
        case .notRunning(let state): "the model is \(state.rawValue) there"
        case .siteNotAllowed: "the request does not allow this site"
        case .forbidden(let refusal): refusal.description
        case .blocked(let block): block.exclusion
        case .notVouched(let refusal): refusal.description
        case .highAssurance(let api): Self.highAssuranceMessage(api)
        case .data(let refusal): refusal.description
        case .localOnly: "the site serves this model to its own users only"
        case .notReplica: "only replicas of that node may use this model: give both nodes the same siteSecretFile"
        case .lacks(let missing): "the variant lacks \(missing.names.joined(separator: ", "))"
        case .failedProbe(let fault): "a probe has found that \(fault.symptom) (\(fault.remedy))"
        case .lacksEndpoint: "it does not list the task's path"
        case .contextTooShort(let has, let needs): "its context length is \(has) tokens, the request needs about \(needs)"
        case .otherRevision(let found): "its revision is \(found ?? "unknown")"
        case .otherDtype(let found): "its dtype is \(found ?? "unknown")"
        case .otherVariant: "it is not known to have the request's variant"
        case .endsTooSoon(let left, let needed):
            "its job ends in \(Int(min(left, 1e6))) s, the request would take about \(Int(min(needed, 1e6).rounded(.up))) s"
        case .notPinned: "the model's routing policy names other sites"
        case .failedLately: "it failed recently"
        }
    }

    /// Explains why a high-assurance model cannot be used through another node.
    public static func highAssuranceMessage(_ api: String?) -> String {
        "it does not accept users authenticated by another node (highAssurance): "
            + "use its site's own API\(api.map { " at \($0)" } ?? "")"
    }

    /// Whether the cause is policy alone, independent of the candidate's state and the request.
    public var isPolicy: Bool {
        switch self {
        case .forbidden, .notVouched, .highAssurance, .data, .localOnly, .notReplica: true
        default: false
        }
    }

    /// True when waiting may help.
    public var isTransient: Bool {
        switch self {
        case .unreachable, .draining, .notRunning, .failedLately, .endsTooSoon: true
        case .siteNotAllowed, .forbidden, .notVouched, .highAssurance, .data, .blocked, .localOnly, .lacks, .contextTooShort,
            .otherRevision, .otherDtype, .otherVariant, .notPinned, .failedProbe, .lacksEndpoint, .notReplica:
            false
        }
    }
}

extension [Candidate] {
    /// Accesses an element without retaining it. The array keeps it alive, and reference counting would take a third of the selection time.
    @inline(__always)
    func withUnretained<Result>(_ index: Int, _ body: (Candidate) -> Result) -> Result {
        Unmanaged.passUnretained(self[index])._withUnsafeGuaranteedRef { body($0) }
    }

    @inline(__always)
    func isLocal(_ index: Int) -> Bool { withUnretained(index) { $0.isLocal } }

    /// Appends the current load sample of each candidate.
    package func appendLoads(to samples: inout ContiguousArray<LiveLoad.Sample>) {
        samples.reserveCapacity(samples.count + count)
        for index in indices {
            Unmanaged.passUnretained(self[index])._withUnsafeGuaranteedRef { samples.append($0.load.sample()) }
        }
    }

    package var loads: ContiguousArray<LiveLoad.Sample> {
        var samples: ContiguousArray<LiveLoad.Sample> = []
        appendLoads(to: &samples)
        return samples
    }
}

extension Variant {
    /// The revision and the data type, as accounts and signed records have them.
    public var text: String { "revision=\(revision.value ?? "unknown"); dtype=\(dtype.value ?? "unknown")" }

    public func lists(endpoint: String) -> Bool { endpoints?.names.contains(endpoint) == true }

    /// Whether its server needs no OpenAI route.
    public var takesOnlyTasks: Bool { endpoints != nil && capabilities.value == Capabilities.tasks.names }
}

extension Variant {
    /// Whether access rules limit who may use it.
    package var isRestricted: Bool { access.contains { !$0.rule.isEmpty } }
}
