/// Why a request was not answered: what its dialect makes an error of. What is known of it stands in memory of its own, so that the functions of
/// a request, nearly all of which may fail, carry one reference each.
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
        /// A quota of the site that was asked has no room; and one of a day, or one that allows nothing.
        case overQuota = "rate_limit_exceeded"
        case quotaSpent = "insufficient_quota"
        case unreachable = "mesh_upstream_failed"
        case deadline = "deadline_exceeded"
        case clientGone = "client_gone"
        /// The federation withdrew its trust in the node that had the request.
        case peerRevoked = "peer_revoked"
        /// An operator's blocks, here or at the site that had it.
        case peerBlocked = "peer_blocked"
        case userBlocked = "user_blocked"
        case keyBlocked = "key_blocked"
        case modelBlocked = "model_blocked"
        case isolated = "isolated"

        /// A site has given this request's user all that it gives.
        public var isQuota: Bool { self == .overQuota || self == .quotaSpent }

        /// It is the policy of a site: that site serves others well, and this request is well elsewhere.
        var isPolicy: Bool {
            switch self {
            case .forbidden, .notVouched, .highAssurance, .dataPolicy: true
            default: false
            }
        }
    }

    public struct Facts: Sendable {
        public var kind: Kind
        /// The place could not be reached at all: nothing there has seen the request.
        var isUnreached = false
        /// The place says that the model does not run there, though it was believed to: what is known of it is behind.
        var isStale = false
        /// Where a model is being started that it is about; nil otherwise.
        var site: String?
        public var status: Int
        public var message: String
        public var retryAfterSeconds: Int?
        /// When the model is expected to run; nil: nobody has told.
        public var etaSeconds: Double?
        /// An answer of a backend that is the last word on the request: passed on as it is.
        public var answer: (status: Int, contentType: String, body: [UInt8])?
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
