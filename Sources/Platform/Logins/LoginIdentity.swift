/// The identity behind a token, as its provider reports it. Globus names things by UUID, and OpenID providers by URL.
public struct LoginIdentity: Sendable, Equatable {
    /// The stable ID of the identity.
    public var subject: String
    /// Human-readable name, such as `alice@anl.gov`.
    public var username: String
    /// The identity provider where the user logged in.
    public var identityProvider: String?
    /// The part of `username` after the `@`, in lower case.
    public var domain: String?
    /// The groups in which a membership is active; sorted.
    public var groups: [String]
    /// Policies that were evaluated and are satisfied; sorted.
    public var policies: [String]
    /// Login time in seconds since 1970; nil without a live session.
    public var authenticatedAt: UInt64?
    /// Whether the token was obtained with client credentials, that is, by a program.
    public var isServiceAccount: Bool
    /// False if the provider has no say over the name's domain, as with an e-mail address that a user has entered.
    public var provesName = true
    /// Expiry of the token, in seconds since 1970.
    public var expiresAt: UInt64
    public var scope: [String]
    /// The application that the token was issued to.
    public var clientID: String?

    public init(
        subject: String, username: String, identityProvider: String? = nil, domain: String? = nil, groups: [String] = [],
        policies: [String] = [], authenticatedAt: UInt64? = nil, isServiceAccount: Bool = false, expiresAt: UInt64,
        scope: [String] = [], clientID: String? = nil
    ) {
        self.subject = subject
        self.username = username
        self.identityProvider = identityProvider
        self.domain = domain
        self.groups = groups
        self.policies = policies
        self.authenticatedAt = authenticatedAt
        self.isServiceAccount = isServiceAccount
        self.expiresAt = expiresAt
        self.scope = scope
        self.clientID = clientID
    }
}

/// Why a token is rejected, with a message for its user.
public struct TokenRefusal: Error, Sendable, Equatable {
    public enum Reason: Sendable, Equatable {
        /// Not an access token.
        case malformed
        /// Expired, revoked, unknown.
        case inactive
        case expired
        /// Issued for another service.
        case audience
        /// Lacks the scope of this service.
        case scope
        /// A policy is not satisfied, or was not evaluated.
        case policy
        /// No usable identity name.
        case identity
        /// The user has not consented to reading their groups.
        case consent
    }

    public let reason: Reason
    public let message: String

    public init(_ reason: Reason, _ message: String) {
        self.reason = reason
        self.message = message
    }

    /// The HTTP status: 401 if a new token is needed, 403 if this user is denied with this login.
    public var status: Int {
        switch reason {
        case .malformed, .inactive, .expired, .audience: 401
        case .scope, .policy, .identity, .consent: 403
        }
    }
}

/// The result of checking a token.
public enum Introspection: Sendable, Equatable {
    case active(LoginIdentity)
    case refused(TokenRefusal)
    /// The token could not be checked because its provider is unavailable (503).
    case unavailable(retryAfterSeconds: Int, String)
}
