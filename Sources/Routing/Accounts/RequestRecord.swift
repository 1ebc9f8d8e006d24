public import Gossip

/// The facts about one finished request: who sent it, what ran it, its tokens, duration and outcome. Accounts, signed records, log lines and metrics
/// are derived from it. It contains no prompt and no answer. The entry node has a record, and so has each node that ran the request for it.
///
/// A request that went on at another site after a break has one for each site at the node that it came to, the last of which counts as
/// the request: sums over all are right whatever they are grouped by.
public struct RequestRecord: Sendable {
    /// Maximum length of a request id, in bytes. Other nodes send ids; longer ones are invalid.
    public static let idBytes = 64

    /// How it ended.
    public enum Outcome: String, Sendable, CaseIterable {
        case answered, failed, interrupted, clientGone
    }

    /// Ours: `X-Request-Id`. Unique at the node that it came to.
    public var requestID: String
    /// Milliseconds since 1970 when it came.
    public var at: UInt64
    /// The name by which people know who asked, and the identity provider's own for it.
    public var user: String
    public var subject: String
    /// Id of the API key that it came with; nil: another token, or another node's user.
    public var key: String?
    /// That it is to be booked to; nil: none.
    public var project: String?
    /// The model's id in the catalog.
    public var model: String
    /// `revision=…; dtype=…`, as answers have it in `X-Mesh-Variant`; empty: nothing ran it.
    public var variant: String
    public var route: InferenceRoute
    /// The node that it came to.
    public var entry: NodeID
    /// The node that ran it; nil: none did.
    public var server: NodeID?
    public var tokens: TokenCount
    /// From when it came to the first piece of its answer; nil: there was none.
    public var firstTokenMilliseconds: Int?
    /// From when it came to its end.
    public var milliseconds: Int
    public var outcome: Outcome
    /// Of HTTP, as the client had it.
    public var status: Int
    /// Another site went on with the answer: that one's account counts as the request.
    public var wentOn: Bool
    /// It went on with an answer of another site. Its input is none of the user's: it is counted with the first part.
    public var isContinuation: Bool
    /// It ran at the endpoint of a site whose nodes were away: none of them knows of it.
    public var isDirect: Bool
    /// The nodes that gave the parts of its answer before this one, in their order.
    public var earlierServers: [NodeID] = []
    /// What is known of it where it ran; nil: it did not run at this node.
    public var run: RequestRun?
    /// The site that failed it before any answer; nil: none is to blame.
    public var failedSite: String?

    public init(
        requestID: String, at: UInt64, user: String, subject: String, key: String? = nil, project: String? = nil,
        model: String, variant: String, route: InferenceRoute, entry: NodeID, server: NodeID?, tokens: TokenCount,
        firstTokenMilliseconds: Int? = nil, milliseconds: Int, outcome: Outcome, status: Int, wentOn: Bool = false,
        isContinuation: Bool = false, isDirect: Bool = false
    ) {
        self.requestID = requestID
        self.at = at
        self.user = user
        self.subject = subject
        self.key = key
        self.project = project
        self.model = model
        self.variant = variant
        self.route = route
        self.entry = entry
        self.server = server
        self.tokens = tokens
        self.firstTokenMilliseconds = firstTokenMilliseconds
        self.milliseconds = milliseconds
        self.outcome = outcome
        self.status = status
        self.wentOn = wentOn
        self.isContinuation = isContinuation
        self.isDirect = isDirect
    }
}

/// Tokens of one request.
public struct TokenCount: Sendable, Equatable {
    public var input: Int
    public var output: Int
    /// Of the input, those that the server did not have to read anew.
    public var cached: Int
    /// The server has not told all: the input is reckoned from the prompt's bytes, the output from the pieces that came.
    public var isEstimated: Bool

    public init(input: Int = 0, output: Int = 0, cached: Int = 0, isEstimated: Bool = true) {
        self.input = input
        self.output = output
        self.cached = cached
        self.isEstimated = isEstimated
    }

    mutating func add(_ other: TokenCount) {
        input += other.input
        output += other.output
        cached += other.cached
        isEstimated = isEstimated || other.isEstimated
    }
}
