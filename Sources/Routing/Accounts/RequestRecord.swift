import Base
import Gossip
import Transport

/// The facts about one finished request: who sent it, what ran it, its tokens, duration and outcome. Accounts, signed records, log lines and
/// metrics are derived from it. It contains no prompt and no response. The entry node has a record, and so has each node that ran the request for
/// it.
///
/// If an interrupted request was continued at another site, the entry node has one record per site, and only the last counts as a request. Sums
/// are therefore correct under any grouping.
public struct RequestRecord: Sendable {
    /// Maximum length of a request id, in bytes. Other nodes send ids; longer ones are invalid.
    public static let idBytes = 64

    public enum Outcome: String, Sendable, CaseIterable {
        case answered, failed, interrupted, clientGone
    }

    /// The `X-Request-Id` assigned by the mesh. Unique at the entry node.
    public var requestID: String
    /// Arrival time, in milliseconds since 1970.
    public var at: UInt64
    /// The user's readable name, and the identity provider's subject ID.
    public var user: String
    public var subject: String
    /// ID of the request's API key, or nil for another kind of token or another node's user.
    public var key: String?
    /// The project that the request is charged to, if any.
    public var project: String?
    /// The model's id in the catalog.
    public var model: String
    /// `revision=…; dtype=…`, as in the `X-Mesh-Variant` response header. Empty if nothing ran the request.
    public var variant: String
    public var route: InferenceRoute
    /// The node that received the request from the client.
    public var entry: NodeID
    /// The node that ran the request, if any.
    public var server: NodeID?
    public var tokens: TokenCount
    /// Time from arrival to the first response chunk, or nil if there was none.
    public var firstTokenMilliseconds: Int?
    /// Time from arrival to completion.
    public var milliseconds: Int
    public var outcome: Outcome
    /// The HTTP status that the client received.
    public var status: Int
    /// Whether another site continued the response. That site's record then counts as the request.
    public var wasContinued: Bool
    /// Whether this part continued another site's response. Its input is not charged to the user, because the first part counts the prompt.
    public var isContinuation: Bool
    /// Whether the request ran directly at the endpoint of a site whose nodes were down. None of those nodes has a record of it.
    public var isDirect: Bool
    /// The nodes that produced the earlier parts of the response, in order.
    public var earlierServers: [NodeID] = []
    /// Execution details, or nil if the request did not run at this node.
    public var run: RequestRun?
    /// The site that failed the request before any response, or nil if no site is at fault.
    public var failedSite: String?

    public init(
        requestID: String, at: UInt64, user: String, subject: String, key: String? = nil, project: String? = nil,
        model: String, variant: String, route: InferenceRoute, entry: NodeID, server: NodeID?, tokens: TokenCount,
        firstTokenMilliseconds: Int? = nil, milliseconds: Int, outcome: Outcome, status: Int, wasContinued: Bool = false,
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
        self.wasContinued = wasContinued
        self.isContinuation = isContinuation
        self.isDirect = isDirect
    }
}

/// Tokens of one request.
public struct TokenCount: Sendable, Equatable {
    public var input: Int
    public var output: Int
    /// Input tokens that were served from the server's cache.
    public var cached: Int
    /// Whether the server omitted some counts. The input is then estimated from the prompt size, and the output from the chunks received.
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

/// Execution details of a request for its signed record, known to the node that ran it. Contains no prompt or response text.
public struct RequestRun: Sendable {
    public var variant: ServedVariant
    /// The site whose endpoint ran the request while that site's nodes were down, or nil if it ran at this node's site.
    public var endpointSite: String?
    /// The request's parameters, or nil if they cannot be recorded.
    public var parameters: ParameterText?
    /// As reported by the server, or nil if not reported.
    public var inputTokens: Int?
    public var outputTokens: Int?
    public var finish: String?

    public init(
        variant: ServedVariant, endpointSite: String? = nil, parameters: ParameterText? = nil, inputTokens: Int? = nil,
        outputTokens: Int? = nil, finish: String? = nil
    ) {
        self.variant = variant
        self.endpointSite = endpointSite
        self.parameters = parameters
        self.inputTokens = inputTokens
        self.outputTokens = outputTokens
        self.finish = finish
    }
}

/// A variant that this node serves, shared by the records of all requests that it runs.
public final class ServedVariant: Sendable {
    public let variant: Variant
    /// `revision=…; dtype=…`, as in `X-Mesh-Variant`.
    let text: String
    /// The variant's part of a signed record, as JSON members.
    let recordText: String

    public init(_ variant: Variant) {
        self.variant = variant
        text = variant.text
        var text = TextBuffer()
        text.append(#""model":"#)
        text.append(json: variant.id)
        text.append(#","backend":"#)
        text.append(json: variant.backend)
        text.append(#","variant":{"#)
        let facts = [
            ("repository", variant.repository), ("revision", variant.revision), ("dtype", variant.dtype),
            ("engine", variant.engine), ("engineVersion", variant.engineVersion),
        ]
        for (index, (name, fact)) in facts.enumerated() {
            text.append(index == 0 ? #"""# : #",""#)
            text.append(name)
            text.append(#"":{"value":"#)
            if let value = fact.value { text.append(json: value) } else { text.append("null") }
            text.append(#","provenance":"#)
            text.append(json: fact.provenance.rawValue)
            text.append("}")
        }
        text.append("}")
        recordText = text.text
    }
}

/// Request parameters as the client wrote them, shared by all requests with the same parameters.
public final class ParameterText: Sendable {
    let json: [UInt8]
    /// Cached value of `recordText`.
    private let described = Locked<String?>(nil)

    /// - Parameter json: a JSON object, as returned by `InferenceBody.parameters`.
    public init(json: [UInt8]) { self.json = json }

    /// The digest of the parameters and the disclosed ones, as JSON for a signed record. Computed once.
    var recordText: String {
        if let known = described.withLock({ $0 }) { return known }
        let made = RequestParameters(json: json)?.recordText ?? "null"
        described.withLock { $0 = made }
        return made
    }
}

/// A per-worker cache of recent request parameters. Most clients send the same ones repeatedly.
final class ParameterCache {
    private static let limit = 16
    private var known: [ParameterText] = []
    private var next = 0
    private var scratch: [UInt8] = []

    /// - Returns: nil if the parameters are too long for a record or cannot be extracted.
    func text(of body: UnsafeRawBufferPointer, prompt: Range<Int>?) -> ParameterText? {
        scratch.removeAll(keepingCapacity: true)
        guard InferenceBody.appendParameters(of: body, prompt: prompt, to: &scratch) else { return nil }
        if let found = known.first(where: { $0.json == scratch }) { return found }
        let made = ParameterText(json: Array(scratch))
        if known.count < Self.limit { known.append(made) } else { known[next] = made }
        next = (next + 1) % Self.limit
        return made
    }
}
