public import Gossip
public import Routing
public import Storage
public import Transport

/// What the API port answers with beside the mesh itself.
public struct NodeFacts: Sendable {
    public let federation: String
    public let software: String
    public let startedAt: UInt64
    public let bodyLimit: Int
    /// Bytes of an answer that a function brings by callback.
    public let answerLimit = 256 << 20
    /// Nanoseconds between two pieces of such an answer.
    public let callbackTimeout: UInt64
    /// What FIRST's functions prove themselves by; nil: none run here.
    let internalSecret: [UInt8]?
    /// By whose rules requests are taken: replaced when the configuration changes.
    public let policy = Snapshot(EntryPolicy())
    /// Where the data of this node's users may go.
    public var data = DataPolicy.none
    /// The API's own URL, as clients are told, without a slash at its end.
    public var apiURL = ""
    /// How people log in; nil: they do not.
    public var login: LoginFacts?
    /// The API keys; nil: there are none.
    public var keys: KeyStore?
    /// Where what somebody may have to answer for is written down; nil: nowhere.
    public var audit: AuditLog?
    /// The receipts that outlive the router's memory; nil: none do.
    public var receipts: ReceiptShelf?
    /// What nodes tell of themselves; nil: nobody is asked.
    public var health: (any HealthBook)?
    public var history = StateHistory()
    /// What nodes know of past requests; nil: nobody is asked.
    public var requests: (any RequestHistory)?
    /// The books of what was used; nil: there are none.
    public var usage: (any UsageBook)?
    /// Takes inference requests of which no account is kept, on their way; nil: nobody wants to know.
    public var takesRefusal: (@Sendable (RefusedRequest) -> Void)?
    /// What requests took, by model and site; nil: nobody counts it.
    public var models: ModelMetrics?
    /// The responses that users asked to be kept; nil: none are.
    public var responses: ResponseShelf?
    /// The files that users keep here, and their batches; nil: there are none.
    public var batches: BatchDesk?
    /// The batches that run at this site's Globus Compute endpoints; nil: none do.
    public var siteBatches: SiteBatches?
    /// By what records of past requests are signed; nil: none are.
    public var provenance: (any ProvenanceBook)?
    /// Requests that are run once for all who send them again; nil: each is run by itself.
    public var idempotency: IdempotentRequests?
    /// All that holds something of users, and forgets it when an operator asks.
    public var personal: [any PersonalStore] = []
    /// What the operator has blocked; nil: nothing can be.
    public var blocks: BlockStore?
    /// Where limits are counted; nil: nowhere.
    public var quotaLedger: QuotaLedger?
    public var issuers: [OfferedIssuer] = []
    /// The login with Globus at `/login`; nil: it is not offered there.
    public var webLogin: (any WebLoginFlow)?
    /// Who makes invitations to the federation; nil: this node is no registration authority.
    public var inviting: (any Inviting)?
    /// This node's place in its federation; nil: it has none.
    public var federationControl: (any FederationControl)?
    /// Whether an address is that of a declared proxy, whose `X-Forwarded-For` counts.
    public var isProxy: @Sendable (SocketAddress) -> Bool = { _ in false }

    var rules: [NamedRule] { policy.current.rules }
    var projects: ProjectList? { policy.current.projects }
    var clusters: [String: String] { policy.current.clusters }

    /// - Parameters:
    ///   - startedAt: seconds since 1970.
    ///   - bodyLimit: bytes of an inference request's body.
    ///   - callbackTimeout: nanoseconds between two pieces of an answer that a function brings.
    public init(
        federation: String, software: String, startedAt: UInt64, bodyLimit: Int, callbackTimeout: UInt64 = 300_000_000_000,
        internalSecret: [UInt8]? = nil
    ) {
        self.federation = federation
        self.software = software
        self.startedAt = startedAt
        self.bodyLimit = bodyLimit
        self.callbackTimeout = callbackTimeout
        self.internalSecret = internalSecret
    }
}
