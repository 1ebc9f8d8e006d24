import Gossip

/// The requirements of a request: everything that route selection may depend on.
public struct RequestNeeds: Sendable {
    /// Model id or alias as the client wrote it, without `@site`.
    public var model: String
    public var capabilities: Capabilities
    /// Minimum context length: a conservative estimate of the prompt plus the requested output tokens.
    public var contextTokens: Int
    /// Tokens of the prompt, as estimated.
    public var promptTokens = 0
    /// Size of the body.
    public var bodyBytes = 0
    /// Expected number of output tokens.
    public var answerTokens = 0
    /// A hash of the request's `prompt_cache_key`, or 0 if it has none.
    public var affinity: UInt64 = 0
    /// The `Candidate.tag` of the node that had the conversation's last turn, or the last request with that key, or 0 if unknown.
    public var servedBy: UInt32 = 0
    public var policy = RoutingPolicy.best
    /// Whether the policy `spread` gives way to a candidate that has the prompt cached, as for the lines of a batch.
    public var followsCaches = false
    /// Whether its user has many more requests open than others, and so gets throughput instead of a short wait.
    public var isHeavy = false
    /// Whether this node's own model is excluded, because the node is drained or stopping and another can serve the request.
    public var avoidsHome = false
    /// Whether the caller accepts embeddings from any variant.
    public var mayChangeVariant = false
    /// The requesting user. If nil, only models that are open to everyone are eligible.
    public var user: RequestUser?
    /// Seconds since 1970, for rules about the age of a login.
    public var nowSeconds: UInt64 = 0
    /// The blocks of this node's operator, if any.
    public var blocks: BlockSet?
    /// Skips access rules, for an operator who asks how the mesh would route.
    public var ignoresAccess = false
    /// Rarely used constraints, stored out of line so that most requests are cheap to copy.
    private var pins: Pins?

    public init(
        model: String, capabilities: Capabilities = [], contextTokens: Int = 0, sites: [String]? = nil,
        revision: String? = nil,
        dtype: String? = nil
    ) {
        self.model = model
        self.capabilities = capabilities
        self.contextTokens = contextTokens
        if sites != nil { self.sites = sites }
        if revision != nil { self.revision = revision }
        if dtype != nil { self.dtype = dtype }
    }

    /// Whether the request may leave a queue for another site.
    ///
    /// - Parameter moves: how often it has done so.
    package func mayMove(after moves: Int) -> Bool { moves < Rules.Moves.maxCount && policy != .home && policy != .pinned }

    /// Requires a longer context than this candidate's, after its server rejected the prompt as too long.
    public mutating func requireLongerContext(than candidate: Candidate) {
        let maximum = 1 << 40
        contextTokens = max(contextTokens, min(candidate.variant.contextTokens.value ?? 0, maximum) + 1)
    }
}

extension RequestNeeds {
    /// What TCP sends at once on a connection that has been idle (RFC 6928).
    private static let firstFlightBytes = 14_000

    /// The round trips that sending the whole body takes. Each carries twice as much as the one before.
    var roundTrips: Int { Int.bitWidth - (max(bodyBytes, 0) / Self.firstFlightBytes + 1).leadingZeroBitCount }

    /// The node that had the conversation's last turn gets only the difference.
    func roundTrips(to candidate: Candidate) -> Double {
        candidate.isLocal ? 0 : candidate.tag == servedBy ? 1 : Double(roundTrips)
    }

    /// Shared by copies; replaced as a whole.
    private final class Pins: Sendable {
        struct Values: Sendable, Equatable {
            var order: [String]?
            var sites: [String]?
            var revision: String?
            var dtype: String?
            var variantID: String?
            var variant: VariantBinding?
            var endpoint: String?
            var asksToThink = false
            var data = DataRestrictions.none
        }

        static let none = Values()
        let values: Values
        init(_ values: Values) { self.values = values }
    }

    private var pinned: Pins.Values {
        get { pins?.values ?? Pins.none }
        set { pins = newValue == Pins.none ? nil : Pins(newValue) }
    }

    /// The sites in order of preference, if the policy is `pinned`.
    public var order: [String]? {
        get { pins?.values.order }
        set { if pins != nil || newValue != nil { pinned.order = newValue } }
    }

    /// The sites where the request may run, or nil for any.
    public var sites: [String]? {
        get { pins?.values.sites }
        set { pinned.sites = newValue }
    }

    /// Pinned by `Mesh-Require`.
    public var revision: String? {
        get { pins?.values.revision }
        set { pinned.revision = newValue }
    }

    public var dtype: String? {
        get { pins?.values.dtype }
        set { pinned.dtype = newValue }
    }

    /// The `Weights.id` that `Mesh-Require` names. It no longer counts once `variant` is set.
    public var variantID: String? {
        get { pins?.values.variantID }
        set { if pins != nil || newValue != nil { pinned.variantID = newValue } }
    }

    /// Whether the caller has asked for certain weights.
    public var namesVariant: Bool { variantID != nil || revision != nil || dtype != nil }

    /// The weights that the request is bound to, or nil for any.
    public var variant: VariantBinding? {
        get { pins?.values.variant }
        set { if pins != nil || newValue != nil { pinned.variant = newValue } }
    }

    /// The endpoint that a task is for; nil for other requests.
    public var endpoint: String? {
        get { pins?.values.endpoint }
        set { pinned.endpoint = newValue }
    }

    /// Whether the request asks for reasoning. It is looked at only if a probe has withdrawn that somewhere.
    public var asksToThink: Bool {
        get { pins?.values.asksToThink ?? false }
        set { pinned.asksToThink = newValue }
    }

    /// The requirements that the request's data places on the serving site.
    public var data: DataRestrictions {
        get { pins?.values.data ?? .none }
        set { if newValue != data { pinned.data = newValue } }
    }
}

/// What a variant can do, as a set.
public struct Capabilities: OptionSet, Sendable, Hashable {
    public let rawValue: UInt32
    public init(rawValue: UInt32) { self.rawValue = rawValue }

    public static let chat = Capabilities(rawValue: 1)
    public static let completions = Capabilities(rawValue: 2)
    public static let embeddings = Capabilities(rawValue: 4)
    public static let tools = Capabilities(rawValue: 8)
    public static let images = Capabilities(rawValue: 16)
    public static let structuredOutput = Capabilities(rawValue: 32)
    public static let logprobs = Capabilities(rawValue: 64)
    public static let audio = Capabilities(rawValue: 128)
    public static let reasoning = Capabilities(rawValue: 256)
    public static let rerank = Capabilities(rawValue: 512)
    public static let score = Capabilities(rawValue: 1024)
    public static let tokenization = Capabilities(rawValue: 2048)
    public static let transcription = Capabilities(rawValue: 4096)
    public static let speech = Capabilities(rawValue: 8192)
    public static let imageGeneration = Capabilities(rawValue: 16384)
    /// vLLM's API for models that return classes or per-token vectors.
    public static let pooling = Capabilities(rawValue: 32768)
    /// The model lists endpoints of its own.
    public static let tasks = Capabilities(rawValue: 65536)

    /// Capabilities that few servers have and that must be reported. All others are assumed unless a server says otherwise.
    public static let rare: Capabilities = [
        .rerank, .score, .tokenization, .transcription, .speech, .imageGeneration, .pooling, .tasks,
    ]
    static let common = Capabilities(rawValue: .max).subtracting(rare)

    /// The names used in configuration and catalog.
    public static let names: [(String, Capabilities)] = [
        ("chat", .chat), ("completions", .completions), ("embeddings", .embeddings), ("tools", .tools), ("images", .images),
        ("structuredOutput", .structuredOutput), ("logprobs", .logprobs), ("audio", .audio), ("reasoning", .reasoning),
        ("rerank", .rerank), ("score", .score), ("tokenization", .tokenization), ("transcription", .transcription),
        ("speech", .speech), ("imageGeneration", .imageGeneration), ("pooling", .pooling), ("tasks", .tasks),
    ]

    public init(names: [String]) {
        self = []
        for (name, capability) in Self.names where names.contains(name) { insert(capability) }
    }

    public var names: [String] { Self.names.filter { contains($0.1) }.map(\.0) }
}
