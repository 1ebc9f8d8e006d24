import Base
import CLinux
import Gossip
import Transport

/// Why a request failed. Its dialect turns this into an error response. The details are boxed, so that the many request functions that can fail
/// pass only one reference.
@dynamicMemberLookup
public struct RoutingFailure: Error, Sendable {
    public enum Kind: String, Sendable {
        case noneRunning = "model_not_running"
        case contextTooShort = "context_length_exceeded"
        case unsupported = "unsupported_by_model"
        case notAllowed = "site_not_allowed"
        case forbidden = "access_denied"
        case notVouched = "identity_not_vouched"
        case highAssurance = "identity_high_assurance"
        case dataPolicy = "data_policy_refused"
        case overloaded = "mesh_overloaded"
        /// A quota of the serving site is exceeded. `quotaSpent` is for a daily quota or one that allows nothing.
        case overQuota = "rate_limit_exceeded"
        case quotaSpent = "insufficient_quota"
        case unreachable = "mesh_upstream_failed"
        case deadline = "deadline_exceeded"
        case clientGone = "client_gone"
        /// The federation revoked the node that had the request.
        case peerRevoked = "peer_revoked"
        /// Blocks by an operator, here or at the serving site.
        case peerBlocked = "peer_blocked"
        case userBlocked = "user_blocked"
        case keyBlocked = "key_blocked"
        case modelBlocked = "model_blocked"
        case isolated = "isolated"

        /// Whether the user has exceeded a site's quota.
        public var isQuota: Bool { self == .overQuota || self == .quotaSpent }

        /// Whether a site's policy rejected the request. The site is healthy, and another may accept the request.
        var isPolicy: Bool {
            switch self {
            case .forbidden, .notVouched, .highAssurance, .dataPolicy: true
            default: false
            }
        }
    }

    public struct Facts: Sendable {
        public var kind: Kind
        /// Whether the candidate was unreachable, so that it never saw the request.
        var isUnreached = false
        /// Whether the candidate reported that the model is not running, so that our view of it is stale.
        var isStale = false
        /// The site where the requested model is starting, if any.
        var site: String?
        public var status: Int
        public var message: String
        public var retryAfterSeconds: Int?
        /// Seconds until the model is expected to run, or nil if unknown.
        public var etaSeconds: Double?
        /// A backend's error response, which is relayed unchanged if this failure is final.
        public var upstreamResponse: (status: Int, contentType: String, body: [UInt8])?
    }

    private final class Box: Sendable {
        let facts: Facts
        init(_ facts: Facts) { self.facts = facts }
    }

    private var box: Box

    public subscript<Value>(dynamicMember fact: WritableKeyPath<Facts, Value>) -> Value {
        get { box.facts[keyPath: fact] }
        set {
            var facts = box.facts
            facts[keyPath: fact] = newValue
            box = Box(facts)
        }
    }

    public init(_ kind: Kind, status: Int, _ message: String, retryAfterSeconds: Int? = nil) {
        box = Box(Facts(kind: kind, status: status, message: message, retryAfterSeconds: retryAfterSeconds))
    }
}

extension RoutingFailure {
    /// The failure when policy excludes every candidate.
    ///
    /// - Parameters:
    ///   - first: the first of the exclusions, which are all due to policy.
    ///   - serving: all exclusions as text, each with its site.
    init(policy first: Exclusion, model: String, serving: String) {
        switch first {
        case .notVouched:
            self.init(.notVouched, status: 403, "no site that has \(model) may serve you from here: \(serving)")
        case .highAssurance:
            self.init(.highAssurance, status: 403, "\(model) is not available through this node: \(serving)")
        case .data: self.init(.dataPolicy, status: 403, "your data may not go to \(model): \(serving)")
        default: self.init(.forbidden, status: 403, "\(model) is not available to you: \(first)")
        }
    }
}

extension Router {
    /// The failure if policy excludes every candidate of a model, otherwise nil.
    public func policyFailure(_ routes: ModelRoutes, _ needs: RequestNeeds) -> RoutingFailure? {
        var first: Exclusion?
        var serving: [String] = []
        for candidate in routes.candidates {
            guard let exclusion = choice.policyExclusion(of: candidate, for: needs) else { return nil }
            first = first ?? exclusion
            serving.append("\(candidate.node.siteName): \(exclusion)")
        }
        return first.map { RoutingFailure(policy: $0, model: routes.id, serving: serving.joined(separator: "; ")) }
    }
}

/// The cause of an inference server's 429 or 5xx. Servers use these statuses for more than their own failures.
enum ServerFailure: Equatable {
    /// The prompt exceeds this variant's context length.
    case promptTooLong
    /// The request is malformed or needs something that the model cannot do. It would fail at every site.
    case badRequest
    /// The server is healthy, but its queue is full or it is not ready yet. Another site may have room.
    case busy
    case broken

    /// Phrases in llama.cpp's 500 responses to images or audio for a text-only model, and to tools or messages that it cannot parse.
    private static let faults: [StaticString] = ["input is not supported", "Failed to parse "]

    init(status: Int, _ body: UnsafeRawBufferPointer) {
        switch status {
        // With a full queue, vLLM and SGLang return 503 and TGI returns 429.
        case 429, 503: self = .busy
        case 501: self = .badRequest
        case 500 where ContextLengthError.matches(status: status, body): self = .promptTooLong
        case 500 where Self.faults.contains(where: body.contains(text:)): self = .badRequest
        default: self = .broken
        }
    }
}

extension RoutingFailure {
    /// The failure for a 429 or 5xx from an inference server, or from a node that relays one.
    ///
    /// - Parameters:
    ///   - retryAfterSeconds: the server's retry delay, if it is busy.
    ///   - isEndpointFault: whether the site is known to be at fault, whatever the response says.
    init(
        status: Int, contentType: String, body: [UInt8], retryAfterSeconds: Int?, site: String, isEndpointFault: Bool = false
    ) {
        let fault = isEndpointFault ? .broken : body.withUnsafeBytes { ServerFailure(status: status, $0) }
        switch fault {
        case .promptTooLong:
            self = body.withUnsafeBytes { ContextLengthError.failure(status: status, $0, site: site) }
        case .badRequest:
            let upstreamError = FirstError(
                status: status, body: body, otherwise: "the server at site \(site) cannot do this")
            self.init(.unsupported, status: 400, upstreamError.message)
            let text = Dialect.openAI.error(
                status: 400, type: "invalid_request_error", code: Kind.unsupported.rawValue, parameter: nil,
                message: upstreamError.message)
            self.upstreamResponse = (400, "application/json", Array(text.utf8))
        case .busy, .broken:
            // Show operators the message only if it comes from a node. A server's message could quote the prompt.
            let general = "the server at site \(site) answered \(status)"
            let upstreamError = FirstError(status: status, body: body, otherwise: general)
            let isFromNode =
                upstreamError.code == Kind.overloaded.rawValue || upstreamError.code == Kind.noneRunning.rawValue
            self.init(
                fault == .busy ? .overloaded : .unreachable, status: status,
                isFromNode ? String(upstreamError.message.prefix(300)) : general, retryAfterSeconds: retryAfterSeconds)
            self.upstreamResponse = (status, contentType, body)
        }
    }
}

/// Recognizes a server's error that a prompt is too long for its variant. Only the server counts tokens, and a node only estimates them.
enum ContextLengthError {
    private static let words: [StaticString] = [
        // OpenAI and FIRST's vLLM; vLLM and SGLang.
        "context_length_exceeded", "maximum context length",
        // vLLM, for prompts with images, for responses, and where a text is scored.
        "maximum model length", "the max_model_len", "than max_model_len",
        // SGLang.
        "model's context length", "the maximum allowed length", "embedding input budget", "the KV memory budget",
        // llama.cpp, and its servers of embeddings, whose batch has to hold a whole text.
        "exceed_context_size", "available context size", "too large to process",
        // TGI.
        "`inputs` tokens + `max_new_tokens` must be <=", "`inputs` must have less than",
    ]

    /// Whether a response is such an error.
    static func matches(status: Int, _ body: UnsafeRawBufferPointer) -> Bool {
        guard status == 400 || status == 413 || status == 422 || status == 500 else { return false }
        return words.contains(where: body.contains(text:))
    }

    /// A failure that another candidate may recover from. It carries the response, which is returned if none can.
    static func failure(status: Int, _ body: UnsafeRawBufferPointer, site: String) -> RoutingFailure {
        // llama.cpp returns 500 here, although it is not a server fault.
        let status = status < 500 ? status : 400
        var failure = RoutingFailure(
            .contextTooShort, status: status, "the prompt is too long for the variant at site \(site)")
        failure.upstreamResponse = (status, "application/json", Array(body))
        return failure
    }
}

extension ModelRoutes {
    /// Whether another candidate may have a longer context. If this one's is unknown, any other may.
    func mayHaveLongerContext(than candidate: Candidate) -> Bool {
        candidates.count > 1
            && (candidate.variant.contextTokens.value == nil || longestContext > candidate.maxContextTokens)
    }

    /// Factors by which the estimate of four bytes per token may be too high: 2 in most languages, 8 in highly repetitive text.
    private static let likelyExcess = 2
    private static let maxExcess = 8

    /// The minimum context length that a candidate needs for a request. It includes the output limit if any candidate has that much room.
    /// Otherwise the server decides whether to truncate or reject. If the prompt seems too long everywhere but might still fit, it goes to the
    /// servers with the longest context, which count its tokens.
    ///
    /// - Parameters:
    ///   - prompt: prompt tokens, estimated from its size.
    ///   - answer: the output token limit, or 0 if there is none.
    ///   - needs: the request's needs, without a context length.
    public func contextNeeded(prompt: Int, output: Int, for needs: RequestNeeds, _ choice: Choice) -> Int {
        let likely = max(prompt / Self.likelyExcess, 1)
        if candidates.contains(where: { likely + output <= $0.maxContextTokens }) { return likely + output }
        if candidates.contains(where: { likely <= $0.maxContextTokens }) { return likely }
        let capable = candidates.filter { choice.exclusion(of: $0, for: needs) == nil }
        guard let maximum = capable.map(\.maxContextTokens).max(), prompt / Self.maxExcess <= maximum else { return likely }
        return maximum
    }
}

extension RequestNeeds {
    /// Requires a longer context than this candidate's, after its server rejected the prompt as too long.
    mutating func requireLongerContext(than candidate: Candidate) {
        let maximum = 1 << 40
        contextTokens = max(contextTokens, min(candidate.variant.contextTokens.value ?? 0, maximum) + 1)
    }
}

/// An error that occurs after the head of a stream was sent. Its status and body become the stream's last event.
struct LateFailure: Equatable {
    /// What the status would have been.
    var status: Int
    var code: String
    var message: String
    /// The site that failed, or nil if none was found.
    var site: String?
    var retryAfterSeconds: Int?
    /// Seconds until the model is expected to run, or nil if unknown or not applicable.
    var etaSeconds: Double?

    /// A backend's error response, which is final for the request.
    init(status: Int, body: [UInt8], site: String) {
        let upstreamError = FirstError(
            status: status, body: body, otherwise: "the server at site \(site) answered \(status)")
        self.status = status
        self.site = site
        code = String((upstreamError.code ?? "upstream_refused").prefix(100))
        message = Self.message(upstreamError)
    }

    private static func message(_ upstreamError: FirstError) -> String { String(upstreamError.message.prefix(2000)) }

    /// - Parameter site: the site that was tried last, if any.
    init(_ failure: RoutingFailure, site: String?) {
        status = failure.status
        code = failure.kind.rawValue
        message = failure.message
        if let response = failure.upstreamResponse {
            status = response.status
            message = Self.message(FirstError(status: status, body: response.body, otherwise: failure.message))
        }
        self.site = failure.site ?? site
        retryAfterSeconds = failure.retryAfterSeconds
        etaSeconds = failure.etaSeconds
    }

    /// The standard error event of a broken stream, extended with what the response head and body would have carried.
    func event(_ dialect: Dialect) -> String {
        func number(_ value: Double?) -> String { value.map { "\($0)" } ?? "null" }
        return dialect.lastEvent(
            #""message":"\#(jsonEscaped(message))","type":"mesh_stream_interrupted","param":null,"#
                + #""code":"\#(jsonEscaped(code))","site":\#(jsonQuoted(site)),"tokensDelivered":0,"#
                + #""status":\#(status),"retryAfterSeconds":\#(retryAfterSeconds.map { "\($0)" } ?? "null"),"#
                + #""eta_seconds":\#(number(etaSeconds))"#)
    }
}

extension ResponseSink {
    /// Sends the head of a stream before any data is available.
    ///
    /// - Parameter fields: writes this node's own headers.
    func beginStreamEarly(fields: (any ResponseSink) -> Void) {
        startResponse(200)
        field("Content-Type", "text/event-stream")
        field("Cache-Control", "no-cache")
        field("X-Accel-Buffering", "no")
        fields(self)
        endFields(.streamed)
        respondsWithEvents = true
    }

    /// Ends a stream that has no data with an error event and no `[DONE]`.
    func sendError(_ failure: LateFailure, _ dialect: Dialect) async throws(TransportError) {
        try await write(failure.event(dialect))
        try await finishResponse()
    }
}

/// Formats event stream comments (WHATWG HTML §9.2.6), each on a single line whatever its text contains.
enum EventComment {
    /// Maximum length of one line, in bytes.
    static let lineBytes = 1000

    static func of(_ lines: [String]) -> String {
        lines.map { ": " + printable($0) + "\n" }.joined() + "\n"
    }

    /// Truncates the text and replaces control characters, because it may come from other nodes and must not end the line.
    private static func printable(_ text: String) -> String {
        var line = String.UnicodeScalarView()
        var bytes = 0
        for scalar in text.unicodeScalars {
            bytes += UTF8.width(scalar)
            guard bytes <= lineBytes else { break }
            line.append(scalar.value < 32 || scalar.value == 127 ? " " : scalar)
        }
        return String(line)
    }
}
