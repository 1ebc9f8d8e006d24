import Base
import CLinux
import Dialects
import Gossip
import Selection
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
        /// A quota of the serving site is exceeded. `quotaSpent` is for a daily or monthly quota, or one that allows nothing.
        case overQuota = "rate_limit_exceeded"
        case quotaSpent = "insufficient_quota"
        case unreachable = "mesh_upstream_failed"
        /// Servers have died under the request.
        case crashedServers = "request_crashed_servers"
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

    public struct Start: Sendable {
        /// How long a whole start of the model takes; nil if unknown.
        public var typicalSeconds: Double?
    }

    public struct Facts: Sendable {
        public var kind: Kind
        /// Whether the candidate was unreachable, so that it never saw the request.
        var isUnreached = false
        /// Whether the server that failed the request was down afterwards; nil if nobody has checked.
        var isServerDown: Bool?
        /// Whether the candidate reported that the model is not running, so that our view of it is stale.
        var isStale = false
        /// Whether a server rejected the request for a reason that another site's server may not have.
        var isSpecificToSite = false
        /// Whether the request was changed after its server rejected it, and is to be sent there again.
        var isAdapted = false
        /// The site where the requested model is starting, if any.
        var site: String?
        public var status: Int
        public var message: String
        public var retryAfterSeconds: Int?
        /// Seconds until the model is expected to run, or nil if unknown.
        public var etaSeconds: Double?
        /// Set if the model is being started.
        public var start: Start?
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
    /// Whether a server, a node or a link was out, so that any other request would have failed too.
    package var isOutage: Bool {
        if let isServerDown = self.isServerDown { return isServerDown }
        if self.kind == .peerBlocked || self.kind == .peerRevoked { return true }
        // A late first byte may be that of a slow request.
        return self.kind == .unreachable && self.upstreamResponse == nil && self.status != 504
    }

    /// Never reaches a client: the caller of the server sends the request again.
    static let adapted: RoutingFailure = {
        var failure = RoutingFailure(.unsupported, status: 400, "the request was adapted to its server")
        failure.isAdapted = true
        return failure
    }()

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

    static let clientGone = RoutingFailure(.clientGone, status: 499, "the client went away")
    /// The client's own deadline passed.
    static let deadline = RoutingFailure(.deadline, status: 504, "the deadline passed before a site could answer")
}

extension InferenceRequest {
    /// Whether another model is to answer instead: this one is out, broken, or closed to the user. A full one is waited for.
    func leavesToNextModel(_ failure: RoutingFailure) -> Bool {
        guard fallsBack, !sink.isHeadCommitted, inFlight.parts.isEmpty else { return false }
        if failure.kind == .unreachable, failure.status >= 500 { return true }
        return failure.kind == .noneRunning || failure.isOutage || failure.kind.isPolicy || failure.kind.isQuota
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

    /// The minimum context length that a candidate needs for a request. It includes the output limit if a candidate that can serve now has that
    /// much room. Otherwise the server decides whether to truncate or reject. If the prompt seems too long everywhere but might still fit, it
    /// goes to the servers with the longest context, which count its tokens.
    ///
    /// - Parameters:
    ///   - prompt: prompt tokens, estimated from its size.
    ///   - output: the output token limit, or 0 if there is none.
    ///   - needs: the request's needs, without a context length.
    public func contextNeeded(prompt: Int, output: Int, for needs: RequestNeeds, _ choice: Choice) -> Int {
        let likely = max(prompt / Self.likelyExcess, 1)
        if candidates.allSatisfy({ likely + output <= $0.maxContextTokens }) { return likely + output }
        let serving = candidates.filter { choice.exclusion(of: $0, for: needs) == nil }
        let longest = (serving.isEmpty ? candidates : serving).map(\.maxContextTokens).max() ?? .max
        if likely + output <= longest { return likely + output }
        // A model that has to be started first may have room for what the running ones would reject.
        let isStartable = candidates.contains { $0.isComing && likely <= $0.maxContextTokens }
        return likely <= longest || isStartable || serving.isEmpty || prompt / Self.maxExcess > longest ? likely : longest
    }

    /// Whether any candidate may have a capability. While some run, one that is down counts only with what it is known to have.
    public func offers(_ capability: Capabilities) -> Bool {
        let isRunning = candidates.contains { $0.state == .running }
        return candidates.contains {
            $0.usableCapabilities.contains(capability)
                && (!isRunning || $0.state == .running || $0.isComing || $0.capabilities?.contains(capability) == true)
        }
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
        code =
            ContextOverflow.isReported(status: status, body)
            ? ContextOverflow.code : String((upstreamError.code ?? StreamErrorCode.refused).prefix(100))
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
    func event(_ dialect: Dialect, of stream: BrokenStream = BrokenStream()) -> String {
        let message = dialect.worded(message, code: code)
        func number(_ value: Double?) -> String { value.map { "\($0)" } ?? "null" }
        return dialect.lastEvent(
            #""message":"\#(jsonEscaped(message))","type":"mesh_stream_interrupted","param":null,"#
                + #""code":"\#(jsonEscaped(code))","site":\#(jsonQuoted(site)),"tokensDelivered":0,"#
                + #""status":\#(status),"retryAfterSeconds":\#(retryAfterSeconds.map { "\($0)" } ?? "null"),"#
                + #""eta_seconds":\#(number(etaSeconds))"#, of: stream)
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
    func sendError(_ failure: LateFailure, to request: InferenceRequest) async throws(TransportError) {
        try await write(
            failure.event(request.dialect, of: BrokenStream(requestID: request.requestID, model: request.needs.model)))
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

extension BlockKind {
    /// The error code of blocked requests.
    public var failure: RoutingFailure.Kind {
        switch self {
        case .peer: .peerBlocked
        case .user: .userBlocked
        case .key: .keyBlocked
        case .model: .modelBlocked
        case .isolation: .isolated
        }
    }
}

extension RoutingFailure {
    /// The failure of a request that a block ends before its first response byte.
    init(_ block: Block, at me: NodeID) {
        self.init(block.kind.failure, status: block.kind == .peer ? 503 : 403, block.message(at: me))
    }
}
