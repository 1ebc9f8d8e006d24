public import Gossip

/// What a request needs of the place that runs it; everything the choice may depend on.
public struct RequestNeeds: Sendable {
    /// Model id or alias as the client wrote it, without `@site`.
    public var model: String
    public var capabilities: Capabilities
    /// At least this many tokens of context: a cautious estimate of the prompt, plus the tokens asked for.
    public var contextTokens: Int
    /// Tokens of the prompt, as estimated.
    public var promptTokens = 0
    /// Tokens that the answer is expected to have.
    public var answerTokens = 0
    /// What requests that begin alike share (`AffinityKey`); 0: nothing is known of it.
    public var affinity: UInt64 = 0
    /// The `Candidate.tag` of the place that last served such a one; 0: not known.
    public var servedBy: UInt32 = 0
    public var policy = RoutingPolicy.best
    /// Its caller allows embeddings of whichever variant.
    public var mayChangeVariant = false
    /// Who asks; nil: nobody that is known, whom only what is open to all may serve.
    public var user: RequestUser?
    /// Seconds since 1970, for rules about the age of a login.
    public var nowSeconds: UInt64 = 0
    /// What this node's operator has blocked; nil: nothing.
    public var blocks: BlockSet?
    /// For an operator who asks how the mesh would choose: rules are left out.
    public var ignoresAccess = false
    /// What few requests ask for. Of the others a copy carries nothing of it.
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
}

extension RequestNeeds {
    /// Shared by copies; replaced as a whole.
    private final class Pins: Sendable {
        struct Values: Sendable, Equatable {
            var order: [String]?
            var sites: [String]?
            var revision: String?
            var dtype: String?
            var variant: VariantKey?
            var data = DataDemands.none
        }

        static let none = Values()
        let values: Values
        init(_ values: Values) { self.values = values }
    }

    private var pinned: Pins.Values {
        get { pins?.values ?? Pins.none }
        set { pins = newValue == Pins.none ? nil : Pins(newValue) }
    }

    /// Sites in their order, where the policy is `pinned`.
    public var order: [String]? {
        get { pins?.values.order }
        set { if pins != nil || newValue != nil { pinned.order = newValue } }
    }

    /// Sites it may run at; nil: any.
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

    /// The variant that it keeps to, whole; nil: any.
    public var variant: VariantKey? {
        get { pins?.values.variant }
        set { pinned.variant = newValue }
    }

    /// What its data asks of the place.
    public var data: DataDemands {
        get { pins?.values.data ?? .none }
        set { if newValue != data { pinned.data = newValue } }
    }
}

/// What a variant can do, as a set.
public struct Capabilities: OptionSet, Sendable, Hashable {
    public let rawValue: UInt16
    public init(rawValue: UInt16) { self.rawValue = rawValue }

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
    /// What vLLM has for models that give classes, or vectors of each token.
    public static let pooling = Capabilities(rawValue: 32768)

    /// What few servers can: it has to be told of one. The rest is held against no server that does not tell.
    static let rare: Capabilities = [
        .rerank, .score, .tokenization, .transcription, .speech, .imageGeneration, .pooling,
    ]
    static let usual = Capabilities(rawValue: .max).subtracting(rare)

    /// The names used in configuration and catalog.
    public static let names: [(String, Capabilities)] = [
        ("chat", .chat), ("completions", .completions), ("embeddings", .embeddings), ("tools", .tools), ("images", .images),
        ("structuredOutput", .structuredOutput), ("logprobs", .logprobs), ("audio", .audio), ("reasoning", .reasoning),
        ("rerank", .rerank), ("score", .score), ("tokenization", .tokenization), ("transcription", .transcription),
        ("speech", .speech), ("imageGeneration", .imageGeneration), ("pooling", .pooling),
    ]

    public init(names: [String]) {
        self = []
        for (name, capability) in Self.names where names.contains(name) { insert(capability) }
    }

    public var names: [String] { Self.names.filter { contains($0.1) }.map(\.0) }
}
