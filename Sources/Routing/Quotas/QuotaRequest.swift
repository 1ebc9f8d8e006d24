import Gossip
import Selection

extension QuotaRule {
    /// The subject that a request is counted for, or nil if the rule does not apply.
    ///
    /// - Parameter site: this node's site.
    func subject(of request: QuotaRequest, at site: String) -> String? {
        guard isForPeers == (request.peer != nil) else { return nil }
        if let peer = request.peer, !peers.isEmpty, !peers.contains(Self.anyPeer), !peers.contains(peer) { return nil }
        if !models.isEmpty, !models.contains(request.model), request.parent.map(models.contains) != true { return nil }
        if !projects.isEmpty {
            guard let project = request.project, projects.contains(project) else { return nil }
        }
        if !who.isEmpty {
            guard let user = request.user?.identity, who.refusal(of: user, rule: name, nowSeconds: 0) == nil else {
                return nil
            }
        }
        let subject: String
        switch each {
        case nil: subject = "all"
        case .user:
            subject = "user:\(request.userName)"
        case .key:
            // The holder of a static token has no other key.
            let name = request.key ?? request.user.flatMap { $0.identity.isStatic ? $0.identity.subject : nil }
            guard let name else { return nil }
            subject = "key:\(name)"
        case .project:
            guard let project = request.project else { return nil }
            // Two sites may have projects of the same name, and neither is to use up the other's.
            subject = "project:\(project)\(request.peer.map { " of \($0)" } ?? "")"
        case .model: subject = "model:\(request.parent ?? request.model)"
        case .site: subject = "site:\(site)"
        case .peer: subject = "peer:\(request.peer ?? site)"
        }
        // Quotas for peers are per serving site: its nodes share a count, but other sites do not.
        return isForPeers ? "\(subject) at \(site)" : subject
    }
}

/// A request as quotas see it.
public struct QuotaRequest: Sendable {
    public var user: RequestUser?
    /// ID of the request's API key.
    public var key: String?
    /// The key's own daily token limit, or nil if it has none.
    public var keyTokensPerDay: Int?
    public var project: String?
    /// The model's id in the catalog.
    public var model: String
    /// For an adapter, the model whose rules apply too.
    public var parent: String?
    /// The user's site, if the request came through the mesh port.
    public var peer: String?
    /// Whether it asks for the number of a text's tokens, which is free.
    var onlyCountsTokens = false

    public init(
        user: RequestUser?, key: String? = nil, keyTokensPerDay: Int? = nil, project: String? = nil, model: String,
        parent: String? = nil, peer: String? = nil
    ) {
        self.parent = parent
        self.user = user
        self.key = key
        self.keyTokensPerDay = keyTokensPerDay
        self.project = project
        self.model = model
        self.peer = peer
    }
}

extension QuotaRequest {
    /// The name under which a user is counted. A site that may vouch only for some domains could assert any subject and use up another user's
    /// share, so the username is used then, or an OpenID subject with its domain. All unidentified users of a site count as one.
    var userName: String {
        guard let user else { return "unknown of \(peer ?? "")" }
        let identity = user.identity
        return user.accountSubject(below: identity.provesSubject || identity.isOpenID ? identity.person : identity.username)
    }
}

/// Compares everything that rules depend on, so equal requests have the same meters.
extension QuotaRequest: Hashable {
    public static func == (a: QuotaRequest, b: QuotaRequest) -> Bool {
        a.model == b.model && a.parent == b.parent && a.key == b.key && a.project == b.project && a.peer == b.peer
            && a.onlyCountsTokens == b.onlyCountsTokens
            && (a.user === b.user || a.user?.identity == b.user?.identity && a.user?.endUser == b.user?.endUser)
    }

    /// Requests that differ only in what is left out here are searched one by one, so this has all of which one user can have many.
    public func hash(into hasher: inout Hasher) {
        hasher.combine(user?.identity.subject)
        hasher.combine(model)
        if let key { hasher.combine(key) }
        if let project { hasher.combine(project) }
        if let peer { hasher.combine(peer) }
        if let endUser = user?.endUser { hasher.combine(endUser.id) }
    }
}

/// The estimated token usage of a request before it runs.
public struct TokenEstimate: Sendable, Equatable {
    /// Expected tokens of prompt and response.
    public var expected: Int
    /// Tokens of the prompt plus the explicitly requested output.
    public var minimum: Int
    /// Tokens of the prompt and the longest possible answer, if nothing is known of the answer's length.
    public var longest: Int?

    public init(expected: Int, minimum: Int, longest: Int? = nil) {
        self.expected = expected
        self.minimum = minimum
        self.longest = longest
    }
}

/// The rejection of a request by a quota.
public struct QuotaRefusal: Error, Sendable {
    public enum Reason: Sendable {
        /// The quota is used up for now.
        case spent
        /// Requests that have not ended hold what this one needs.
        case busy
        /// The request needs more than the whole limit of a day or a month.
        case tooLarge
        /// Nothing is allowed at all.
        case nothing
    }

    /// The longest window.
    public static let maxRetrySeconds = Int(QuotaKey.Window.month.milliseconds / 1000)

    /// A guess, because nobody knows when a request will end.
    private static let busyRetryMilliseconds = 1000

    let meter: QuotaMeter
    public let reason: Reason
    public let unit: QuotaKey.Unit
    /// Whether the quota is for a day or a month, so that a short wait does not help.
    private let isLongTerm: Bool
    /// The message for the client: the rule, what it allows to whom, and what to do.
    public let message: String
    /// Nil if a retry cannot succeed.
    public let retryAfterMilliseconds: Int?
    public let appliedQuotas: AppliedQuotas

    /// - Parameter site: this node's site.
    init(
        _ meter: QuotaMeter, _ reason: Reason, _ status: QuotaStatus, _ tokens: TokenEstimate, site: String,
        appliedQuotas: AppliedQuotas
    ) {
        let amount = meter.amount(tokens)
        let allowed: String
        switch meter.count {
        case .inFlight:
            unit = .requests
            isLongTerm = false
            allowed = "\(meter.limit) requests at once"
        case .counted(_, let counted, let window):
            unit = counted
            isLongTerm = window != .minute && reason != .busy
            allowed = "\(meter.limit) \(counted.rawValue) a \(window.rawValue)"
        }
        let rule = "\(meter.rule.isEmpty ? "" : "quota \(meter.rule) of site \(site): ")\(meter.subject) may have"
        switch reason {
        case .nothing:
            retryAfterMilliseconds = nil
            message = "\(rule) no \(unit.rawValue): ask the operators of site \(site)"
        case .tooLarge:
            retryAfterMilliseconds = nil
            message =
                "\(rule) \(allowed), and this request asks for about \(amount): ask for a shorter answer, or the operators of "
                + "site \(site) for more"
        case .busy:
            retryAfterMilliseconds = Self.busyRetryMilliseconds
            let held = unit == .tokens ? "running requests have reserved the rest" : "all are in use"
            message = "\(rule) \(allowed); \(held): retry when one has ended"
        case .spent:
            let milliseconds = max(
                1, Int((min(max(status.resetSeconds, 0), Double(Self.maxRetrySeconds)) * 1000).rounded(.up)))
            retryAfterMilliseconds = milliseconds
            let left = max(0, status.remaining)
            let wants = unit == .tokens ? "\(left) are left, and this request may need \(amount)" : "all are in use"
            message = "\(rule) \(allowed); \(wants): retry in \((milliseconds + 999) / 1000) s"
        }
        self.meter = meter
        self.reason = reason
        self.appliedQuotas = appliedQuotas
    }

    /// The delay in whole seconds, for `Retry-After`.
    public var retryAfterSeconds: Int? { retryAfterMilliseconds.map { ($0 + 999) / 1000 } }

    /// The OpenAI error code and type.
    public var code: String { isLongTerm || reason == .nothing ? Self.spentCode : "rate_limit_exceeded" }
    public var type: String { isLongTerm || reason == .nothing ? Self.spentCode : unit.rawValue }
    private static let spentCode = "insufficient_quota"
}

extension QuotaRule {
    /// Describes whom a request is counted for, as a phrase for messages.
    func subjectDescription(for request: QuotaRequest, at site: String) -> String {
        switch each {
        case nil: "all matching users together"
        case .user: "each user"
        case .key: "each key"
        case .project: "the project \(request.project ?? "")\(request.peer.map { " of site \($0)" } ?? "")"
        case .model: "all users of \(request.parent ?? request.model) together"
        case .site: "the users of site \(site) together"
        case .peer: "the users of site \(request.peer ?? site) together"
        }
    }
}
