/// A record's version. The generation increases with each start of the node, and the sequence with each change within a generation.
public struct Version: Hashable, Comparable, Codable, Sendable, CustomStringConvertible {
    public var generation: UInt64
    public var sequence: UInt64

    public init(generation: UInt64, sequence: UInt64) {
        self.generation = generation
        self.sequence = sequence
    }

    public var description: String { "\(generation).\(sequence)" }

    public static func < (a: Version, b: Version) -> Bool {
        (a.generation, a.sequence) < (b.generation, b.sequence)
    }
}

/// The records that a node writes about itself, most important first.
public enum RecordKind: UInt8, CaseIterable, Codable, Sendable {
    case identity = 1
    case catalog = 2
    case load = 3
}

/// A statement that a node makes about itself. Only `origin` may sign it.
public struct Record: Codable, Sendable, Equatable {
    public var federation: String
    public var origin: NodeID
    public var version: Version
    /// Seconds since 1970 when it was signed; a record from more than 300 s ahead is refused.
    public var issuedAt: UInt64
    public var body: RecordBody

    public init(federation: String, origin: NodeID, version: Version, issuedAt: UInt64, body: RecordBody) {
        self.federation = federation
        self.origin = origin
        self.version = version
        self.issuedAt = issuedAt
        self.body = body
    }
}

extension Record {
    public var identity: Identity? { if case .identity(let identity) = body { identity } else { nil } }
    public var catalog: Catalog? { if case .catalog(let catalog) = body { catalog } else { nil } }
    public var load: Load? { if case .load(let load) = body { load } else { nil } }
}

/// A record's content. Stored indirectly because an identity is several hundred bytes and records are copied often.
public indirect enum RecordBody: Codable, Sendable, Equatable {
    case identity(Identity)
    case catalog(Catalog)
    case load(Load)

    public var kind: RecordKind {
        switch self {
        case .identity: .identity
        case .catalog: .catalog
        case .load: .load
        }
    }
}

/// A node's addresses and software. `certificate` (base64 DER of the leaf) verifies its other records.
public struct Identity: Codable, Sendable, Equatable {
    public var api: String
    public var mesh: String
    public var certificate: String
    public var certificateExpires: UInt64
    public var software: String
    public var draining: Bool
    /// True in the final record of a node that leaves voluntarily.
    public var left: Bool
    /// The scope of the Globus tokens that the node accepts; nil if it accepts none. At most `maxScopeBytes`.
    public var scope: String?
    /// The relays of a node that accepts no inbound connections, at most `maximumRelays`; empty if it currently has none. nil if the node is
    /// dialed directly at `mesh`.
    public var via: [NodeID]?

    /// Base64 DER of the intermediate certificates, nearest to the leaf first; nil if a root signed `certificate`. At most `maxIssuers`, each
    /// of at most `maxIssuerBytes`.
    public var issuers: [String]?
    /// Whether the node is a registration authority, which handles joins and renewals.
    public var issues: Bool?
    /// A digest of the federation operator's statements that the node holds; nil if it holds none.
    public var ledger: String?
    /// The serial of the node's current trust bundle; nil for the one that it was set up with. It is signed and gossiped, so an operator can tell
    /// when a rollover phase has reached every node.
    public var bundle: UInt64?
    /// The gossip wire version, set by the machine when it signs. Without it, a node of release 0.5 would send version 1.
    public var gossip: UInt8?
    /// The version of its mesh port. A node of release 0.5 sends differences of bodies only to a node that publishes 2.
    public var port: UInt8?
    /// What this release publishes as `port`.
    public static let currentPort: UInt8 = 2
    /// Its next or current maintenance. `draining` is set during it.
    public var maintenance: Maintenance?

    public static let maxIssuers = 3
    public static let maxIssuerBytes = 8192
    public static let maxLedgerBytes = 128

    /// Maximum bytes of `scope`.
    public static let maxScopeBytes = 512
    /// Maximum nodes in `via`.
    public static let maximumRelays = 8

    public init(
        api: String, mesh: String, certificate: String, certificateExpires: UInt64, software: String,
        draining: Bool = false, left: Bool = false, scope: String? = nil, via: [NodeID]? = nil
    ) {
        self.api = api
        self.mesh = mesh
        self.certificate = certificate
        self.certificateExpires = certificateExpires
        self.software = software
        self.draining = draining
        self.left = left
        self.scope = scope
        self.via = via
    }
}

/// What a node can run.
public struct Catalog: Codable, Sendable, Equatable {
    public var models: [Variant]
    /// The domains that each entry site may vouch for at this node. Unlisted sites are limited only by their admission; nil if none is listed.
    public var vouching: [String: [String]]?
    /// `VouchingTerms.providers`; nil if empty.
    public var providers: [String: [String]]?
    /// The OpenID issuers whose users log in at this node, each with its domains; nil: none.
    public var issuers: [String: [String]]?
    /// By linked federation, the ids of the models that this node offers to it; nil: none.
    public var linked: [String: [String]]?
    /// Set if this is only the part of the node's catalog that fits into a record: the SHA-256 of the whole, which the node serves on request.
    public var whole: String?

    public init(models: [Variant], vouching: [String: [String]]? = nil, linked: [String: [String]]? = nil) {
        self.models = models
        self.vouching = vouching
        self.linked = linked
    }

    public var terms: VouchingTerms {
        get { VouchingTerms(sites: vouching ?? [:], providers: providers ?? [:]) }
        set {
            vouching = newValue.sites.isEmpty ? nil : newValue.sites
            providers = newValue.providers.isEmpty ? nil : newValue.providers
        }
    }
}

/// Where a fact about a variant comes from.
public enum Provenance: String, Codable, Sendable, CaseIterable {
    case declared, observed, unknown
}

/// A fact about a variant and where it comes from: `unknown` has no value.
public struct Fact<Value: Codable & Sendable & Equatable>: Codable, Sendable, Equatable {
    public var value: Value?
    public var provenance: Provenance

    public init(_ value: Value?, _ provenance: Provenance) {
        self.value = value
        self.provenance = value == nil ? .unknown : provenance
    }

    public static var unknown: Fact { Fact(nil, .unknown) }
    public static func declared(_ value: Value) -> Fact { Fact(value, .declared) }
    public static func observed(_ value: Value) -> Fact { Fact(value, .observed) }
}

/// A model's state, using the names that FIRST's users know.
public enum ModelState: String, Codable, Sendable, CaseIterable {
    case running, starting, queued, stopped, failed, offline, disconnected, maintenance, unknown
}

/// One site's deployment of a model. The same id at two sites need not be the same model.
public struct Variant: Codable, Sendable, Equatable {
    public var id: String
    public var aliases: [String]
    public var state: ModelState
    /// The scheduler's reason for the state, if it gave one.
    public var stateReason: String?
    /// `openai`, `job`, `globusCompute`, `first` or `simulated`.
    public var backend: String
    public var repository: Fact<String>
    public var revision: Fact<String>
    /// Data type or quantization, for example `bf16`, `Q4_1`.
    public var dtype: Fact<String>
    public var contextTokens: Fact<Int>
    /// Any of `chat`, `completions`, `embeddings`, `tools`, `images`, `audio`, `structuredOutput`, `reasoning`, `logprobs`.
    public var capabilities: Fact<[String]>
    /// Capabilities that its server was found not to have.
    public var lacks: [String] = []
    public var engine: Fact<String>
    public var engineVersion: Fact<String>
    public var etaSeconds: Double?
    public var walltimeRemainingSeconds: Double?
    public var policy: String
    /// The access rules at its site, all of which a user must meet. The serving site checks them again.
    public var access: [NamedRule]
    /// Permission for other sites to use the endpoint directly while this node is unreachable; nil if not granted.
    public var direct: DirectOffer?
    /// The site's offer to start the model on demand; nil if it cannot be started.
    public var start: StartOffer?
    /// Whether it rejects identities vouched for by other sites. Its users must connect to its own node.
    public var highAssurance: Bool
    /// The data classes that it accepts, such as `phi`. A labelled request runs only on models that accept the class.
    public var dataClasses: [String]
    /// The path that data takes from the node to the model; nil if undeclared.
    public var path: DataPath?
    /// When its site stops offering it; nil: no date is set.
    public var retirement: Retirement?
    /// For a LoRA adapter, the model whose rules and slots it shares.
    public var parent: String?
    /// The scope of its server's prompt cache.
    public var promptCache = PromptCacheScope.all
    /// Whether its server may shorten the prompts of its site's own users.
    public var shortensPrompts = false
    /// Whether its server may fetch the URLs in requests from other sites.
    public var fetchesForGuests = false
    /// What its site tells users about it.
    public var summary: String?
    /// Nil unless it takes tasks.
    public var endpoints: TaskEndpoints?
    public var reasoning: ReasoningLevels?
    /// Nil unless its server has answered a probe.
    public var probe: ProbeResults?
    /// Nil unless its servers have shown something of their weights.
    public var evidence: WeightsEvidence?

    public static let maxSummaryBytes = 500

    public init(
        id: String, aliases: [String] = [], state: ModelState, backend: String, repository: Fact<String> = .unknown,
        revision: Fact<String> = .unknown, dtype: Fact<String> = .unknown, contextTokens: Fact<Int> = .unknown,
        capabilities: Fact<[String]> = .unknown, engine: Fact<String> = .unknown, engineVersion: Fact<String> = .unknown,
        etaSeconds: Double? = nil, walltimeRemainingSeconds: Double? = nil, policy: String = "federation",
        access: [NamedRule] = [], direct: DirectOffer? = nil, start: StartOffer? = nil, highAssurance: Bool = false,
        dataClasses: [String] = [], path: DataPath? = nil, retirement: Retirement? = nil
    ) {
        self.id = id
        self.aliases = aliases
        self.state = state
        self.backend = backend
        self.repository = repository
        self.revision = revision
        self.dtype = dtype
        self.contextTokens = contextTokens
        self.capabilities = capabilities
        self.engine = engine
        self.engineVersion = engineVersion
        self.etaSeconds = etaSeconds
        self.walltimeRemainingSeconds = walltimeRemainingSeconds
        self.policy = policy
        self.access = access
        self.direct = direct
        self.start = start
        self.highAssurance = highAssurance
        self.dataClasses = dataClasses
        self.path = path
        self.retirement = retirement
    }
}

/// The load of a node's models, and the head of its audit log.
public struct Load: Codable, Sendable, Equatable {
    public var models: [ModelLoad]
    /// The audit log head, which other nodes store as witnesses; nil if the node keeps no audit log.
    public var audit: AuditHead?
    /// What its users ask of the models that some site starts for others; nil if nothing.
    public var demand: [ModelDemand]?

    public init(models: [ModelLoad], audit: AuditHead? = nil) {
        self.models = models
        self.audit = audit
    }
}

/// The newest entry of a node's audit log.
public struct AuditHead: Codable, Sendable, Equatable {
    public var sequence: UInt64
    /// SHA-256 in hexadecimal digits.
    public var hash: String

    public init(sequence: UInt64, hash: String) {
        self.sequence = sequence
        self.hash = hash
    }
}

/// One model's load. `nil` is unknown.
public struct ModelLoad: Codable, Sendable, Equatable {
    public var id: String
    public var slots: Int
    public var running: Int
    public var waiting: Int
    public var tokensPerSecond: Double?
    public var queueSeconds: Double?
    public var timeToFirstTokenSeconds: Double?
    public var walltimeRemainingSeconds: Double?
    /// Set if the node runs the model as jobs, and starts them for other sites too.
    public var servers: ServerReport?
    /// Nil for a single server whose speed is not measured.
    public var work: WorkReport?
    /// Nil if no request waits.
    public var waitCause: WaitCause?

    public init(
        id: String, slots: Int, running: Int, waiting: Int, tokensPerSecond: Double? = nil, queueSeconds: Double? = nil,
        timeToFirstTokenSeconds: Double? = nil, walltimeRemainingSeconds: Double? = nil
    ) {
        self.id = id
        self.slots = slots
        self.running = running
        self.waiting = waiting
        self.tokensPerSecond = tokensPerSecond
        self.queueSeconds = queueSeconds
        self.timeToFirstTokenSeconds = timeToFirstTokenSeconds
        self.walltimeRemainingSeconds = walltimeRemainingSeconds
    }
}

extension Variant {
    private enum Key: String, CodingKey {
        case id, aliases, state, backend, repository, revision, dtype, contextTokens, capabilities, engine, engineVersion
        case etaSeconds, walltimeRemainingSeconds, policy, access, direct, start
        case highAssurance, dataClasses, path, lacks, stateReason, retirement, parent, promptCache, endpoints, reasoning
        case probe, shortensPrompts, evidence
        case summary = "description"
        case fetchesForGuests
    }

    /// Decodes a peer's variant. `access` may be absent.
    ///
    /// - Throws: if there are more rules than `NamedRule.allowed`, or a rule's name is too long.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: Key.self)
        let access = try container.decodeIfPresent([NamedRule].self, forKey: .access) ?? []
        guard access.count <= NamedRule.allowed,
            access.allSatisfy({ $0.name.utf8.count <= NamedRule.maxNameBytes })
        else {
            throw DecodingError.dataCorruptedError(forKey: .access, in: container, debugDescription: "too many rules")
        }
        let dataClasses = try container.decodeIfPresent([String].self, forKey: .dataClasses) ?? []
        guard dataClasses.count <= DataClass.allowed,
            dataClasses.allSatisfy({ $0.utf8.count <= DataClass.maxNameBytes })
        else {
            throw DecodingError.dataCorruptedError(
                forKey: .dataClasses, in: container, debugDescription: "too many classes of data")
        }
        let lacks = try container.decodeIfPresent([String].self, forKey: .lacks) ?? []
        guard lacks.count <= 64, lacks.allSatisfy({ $0.utf8.count <= 64 }) else {
            throw DecodingError.dataCorruptedError(forKey: .lacks, in: container, debugDescription: "too many names")
        }
        let contextTokens = try container.decode(Fact<Int>.self, forKey: .contextTokens)
        // A path that this version does not know becomes nil, which no data class allows.
        let path = try container.decodeIfPresent(String.self, forKey: .path).flatMap { DataPath(rawValue: $0) }
        self.init(
            id: try container.decode(String.self, forKey: .id),
            aliases: try container.decode([String].self, forKey: .aliases),
            state: try container.decode(ModelState.self, forKey: .state),
            backend: try container.decode(String.self, forKey: .backend),
            repository: try container.decode(Fact<String>.self, forKey: .repository),
            revision: try container.decode(Fact<String>.self, forKey: .revision),
            dtype: try container.decode(Fact<String>.self, forKey: .dtype),
            contextTokens: contextTokens.value ?? 0 > 0
                ? Fact(contextTokens.value.map(Bounds.tokens), contextTokens.provenance) : .unknown,
            capabilities: try container.decode(Fact<[String]>.self, forKey: .capabilities),
            engine: try container.decode(Fact<String>.self, forKey: .engine),
            engineVersion: try container.decode(Fact<String>.self, forKey: .engineVersion),
            etaSeconds: try container.decodeIfPresent(Double.self, forKey: .etaSeconds).map(Bounds.seconds),
            walltimeRemainingSeconds: try container.decodeIfPresent(Double.self, forKey: .walltimeRemainingSeconds).map(
                Bounds.seconds),
            policy: try container.decode(String.self, forKey: .policy), access: access,
            direct: try container.decodeIfPresent(DirectOffer.self, forKey: .direct),
            start: try container.decodeIfPresent(StartOffer.self, forKey: .start),
            highAssurance: try container.decodeIfPresent(Bool.self, forKey: .highAssurance) ?? false,
            dataClasses: dataClasses, path: path)
        self.lacks = lacks
        probe = try? container.decodeIfPresent(ProbeResults.self, forKey: .probe)
        evidence = try? container.decodeIfPresent(WeightsEvidence.self, forKey: .evidence)?.bounded
        endpoints = try container.decodeIfPresent(TaskEndpoints.self, forKey: .endpoints)
        reasoning = try container.decodeIfPresent(ReasoningLevels.self, forKey: .reasoning)
        parent = try container.decodeIfPresent(String.self, forKey: .parent)
        promptCache = try container.decodeIfPresent(String.self, forKey: .promptCache).flatMap(PromptCacheScope.init) ?? .all
        shortensPrompts = try container.decodeIfPresent(Bool.self, forKey: .shortensPrompts) ?? false
        fetchesForGuests = try container.decodeIfPresent(Bool.self, forKey: .fetchesForGuests) ?? false
        retirement = try container.decodeIfPresent(Retirement.self, forKey: .retirement)
        guard retirement?.isValid ?? true else {
            throw DecodingError.dataCorruptedError(
                forKey: .retirement, in: container, debugDescription: "invalid retirement")
        }
        stateReason = try container.decodeIfPresent(String.self, forKey: .stateReason).map { Self.shortened($0) }
        summary = try container.decodeIfPresent(String.self, forKey: .summary).map {
            Self.shortened($0, toBytes: Self.maxSummaryBytes)
        }
    }

    /// Reduces a text to one short line for the catalog.
    private static func shortened(_ reason: String, toBytes limit: Int = 200) -> String {
        var scalars = String.UnicodeScalarView()
        var bytes = 0
        for scalar in reason.unicodeScalars {
            bytes += UTF8.width(scalar)
            guard bytes <= limit else { break }
            scalars.append([.control, .format].contains(scalar.properties.generalCategory) ? " " : scalar)
        }
        return String(scalars)
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: Key.self)
        try container.encode(id, forKey: .id)
        try container.encode(aliases, forKey: .aliases)
        try container.encode(state, forKey: .state)
        try container.encodeIfPresent(stateReason.map { Self.shortened($0) }, forKey: .stateReason)
        try container.encodeIfPresent(summary, forKey: .summary)
        try container.encode(backend, forKey: .backend)
        try container.encode(repository, forKey: .repository)
        try container.encode(revision, forKey: .revision)
        try container.encode(dtype, forKey: .dtype)
        try container.encode(contextTokens, forKey: .contextTokens)
        try container.encode(capabilities, forKey: .capabilities)
        try container.encode(engine, forKey: .engine)
        try container.encode(engineVersion, forKey: .engineVersion)
        try container.encodeIfPresent(etaSeconds, forKey: .etaSeconds)
        try container.encodeIfPresent(walltimeRemainingSeconds, forKey: .walltimeRemainingSeconds)
        try container.encode(policy, forKey: .policy)
        // Omitted when empty.
        if !access.isEmpty { try container.encode(access, forKey: .access) }
        try container.encodeIfPresent(direct, forKey: .direct)
        try container.encodeIfPresent(start, forKey: .start)
        if highAssurance { try container.encode(true, forKey: .highAssurance) }
        if !dataClasses.isEmpty { try container.encode(dataClasses, forKey: .dataClasses) }
        try container.encodeIfPresent(path, forKey: .path)
        try container.encodeIfPresent(retirement, forKey: .retirement)
        try container.encodeIfPresent(parent, forKey: .parent)
        try container.encodeIfPresent(endpoints, forKey: .endpoints)
        try container.encodeIfPresent(reasoning, forKey: .reasoning)
        try container.encodeIfPresent(probe, forKey: .probe)
        if let evidence { try container.encode(evidence, forKey: .evidence) }
        if promptCache != .all { try container.encode(promptCache.rawValue, forKey: .promptCache) }
        if shortensPrompts { try container.encode(true, forKey: .shortensPrompts) }
        if fetchesForGuests { try container.encode(true, forKey: .fetchesForGuests) }
        if !lacks.isEmpty { try container.encode(lacks, forKey: .lacks) }
    }
}

/// When a site stops offering a model, and which model replaces it.
public struct Retirement: Codable, Sendable, Hashable {
    /// Seconds since 1970.
    public var at: UInt64
    public var successor: String?

    /// The last second of the year 9999.
    static let maxSeconds: UInt64 = 253_402_300_799

    public init(at: UInt64, successor: String? = nil) {
        self.at = at
        self.successor = successor
    }

    /// Whether the values are safe to write into a header. Peers may send anything.
    var isValid: Bool {
        let name = (successor ?? "").utf8
        return at <= Self.maxSeconds && name.count <= 256 && name.allSatisfy { $0 >= 32 && $0 != 127 }
    }
}

extension Variant {
    /// - Parameter nowSeconds: seconds since 1970. Not evaluated for a model without a retirement date.
    @inlinable
    public func isRetired(nowSeconds: @autoclosure () -> UInt64) -> Bool {
        guard let at = retirement?.at else { return false }
        return at <= nowSeconds()
    }
}
