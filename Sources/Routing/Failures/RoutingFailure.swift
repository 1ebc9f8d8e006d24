import APITypes
import CLinux
import Dialects
import Gossip
import Selection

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

    public struct Facts: Sendable {
        public var kind: Kind
        /// Whether the candidate was unreachable, so that it never saw the request.
        var isUnreached = false
        /// Whether the server that failed the request was down afterwards; nil if nobody has checked.
        var isServerDown: Bool?
        /// Whether the server refuses the site's account there, so that it has done no work.
        var isAccountRefused = false
        /// Whether the candidate reported that the model is not running, so that our view of it is stale.
        var isStale = false
        /// Whether every candidate has refused the request for lack of room.
        var isAtCapacity = false
        /// Whether a server rejected the request for a reason that another site's server may not have.
        var isSpecificToSite = false
        /// Whether the request was changed after its server rejected it, and is to be sent there again.
        var isAdapted = false
        /// Whether the model will not come in time, and a later member of its group may.
        var yieldsToNextStart = false
        /// The site where the requested model is starting, if any.
        var site: String?
        public var status: Int
        /// The node's own words. Receipts, findings and other users may show them.
        public var message: String
        /// What a server has said, which the caller gets after `message`.
        var words: ServerWords?
        public var retryAfterSeconds: Int?
        /// Seconds until the model is expected to run, or nil if unknown.
        public var etaSeconds: Double?
        /// Set if the model is being started.
        public var start: ModelStart?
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

    /// The response for the caller, if it has a server's words. Nil if the node's own error says all.
    package var serverResponse: (status: Int, body: [UInt8])? {
        if let response = self.upstreamResponse { return (response.status, response.body) }
        guard let words = self.words else { return nil }
        let error = ErrorBody(
            status: self.status, code: ServerWords(self.kind.rawValue), message: ServerWords(self.message, quoting: words))
        return (self.status, error.openAI(type: "server_error"))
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
        case .data(.notFetched):
            self.init(.unsupported, status: 400, "no site that has \(model) takes this request: \(serving)")
        case .data: self.init(.dataPolicy, status: 403, "your data may not go to \(model): \(serving)")
        default: self.init(.forbidden, status: 403, "\(model) is not available to you: \(first)")
        }
    }

    static let clientGone = RoutingFailure(.clientGone, status: 499, "the client went away")
    /// The client's own deadline passed.
    static let deadline = RoutingFailure(.deadline, status: 504, "the deadline passed before a site could answer")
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
    package init(_ block: Block, at me: NodeID) {
        self.init(block.kind.failure, status: block.kind == .peer ? 503 : 403, block.message(at: me))
    }
}
