import Gossip
import Selection
import Trust

/// A caller's privileges. Each role includes those before it.
package enum Role: Int, Sendable, Comparable {
    case user, viewer, operate

    package init?(name: String) {
        switch name {
        case "user": self = .user
        case "viewer": self = .viewer
        case "operator": self = .operate
        default: return nil
        }
    }

    package var name: String {
        switch self {
        case .user: "user"
        case .viewer: "viewer"
        case .operate: "operator"
        }
    }

    package static func < (a: Role, b: Role) -> Bool { a.rawValue < b.rawValue }
}

/// The authenticated sender of a request. A class, because every step of the request passes it on.
package final class Caller: Sendable {
    /// The caller's name, for logs and accounting.
    package let name: String
    package let role: Role
    /// The user as access rules see them, here and at other sites.
    package let user: RequestUser
    /// The API key that the caller presented; nil for other kinds of token.
    package let key: APIKey?
    /// SHA-256 of the static token that the caller presented; nil for other kinds of token.
    package let token: SHA256Digest?

    package init(user: RequestUser, role: Role, key: APIKey? = nil, token: SHA256Digest? = nil) {
        name = user.accountName
        self.role = role
        self.user = user
        self.key = key
        self.token = token
    }
}

/// The result of authenticating a token.
package enum Authentication: Sendable {
    case caller(Caller)
    /// The token is unknown here; another authenticator may know it.
    case unknown
    /// The token is known but not accepted.
    case refused(AuthenticationRefusal)
    /// The token cannot be checked right now. The string is a message for the user.
    case unavailable(retryAfterSeconds: Int, String)
}

/// Why a token was rejected, worded for its holder.
package struct AuthenticationRefusal: Error, Sendable, Equatable {
    /// 401 if another token may succeed, 403 if no token of this user would.
    package var status: Int
    package var code: String
    package var message: String
    /// The required scope, if the token was issued for another audience.
    package var scope: String?

    package init(status: Int = 401, code: String, _ message: String, scope: String? = nil) {
        self.status = status
        self.code = code
        self.message = message
        self.scope = scope
    }

    /// Whether the token has the form of this site's keys or logins, and is none that the node knows.
    var isForUnknownSecret: Bool { code == "invalid_key" || code == "login_ended" }
}

/// An identity provider's verdict on a token.
package enum UserIntrospection: Sendable {
    case active(UserIdentity)
    case refused(AuthenticationRefusal)
    /// The string is a message for the user.
    case unavailable(retryAfterSeconds: Int, String)
}

/// Assigns a logged-in user the highest role whose rule admits them.
package struct RoleRules: Sendable, Equatable {
    /// Without a rule, nobody is an operator.
    package var operate: AccessRule?
    package var viewer: AccessRule?
    /// Without a rule, everyone who can log in has the user role.
    package var user: AccessRule?

    package init(operate: AccessRule? = nil, viewer: AccessRule? = nil, user: AccessRule? = nil) {
        self.operate = operate
        self.viewer = viewer
        self.user = user
    }

    package func role(of identity: UserIdentity, nowSeconds: UInt64) throws(AccessRefusal) -> Role {
        // An OpenID provider controls its usernames and must not be able to create an operator by choosing one.
        var authenticated = identity
        if identity.isOpenID { authenticated.username = identity.subject }
        func admits(_ rule: AccessRule) -> Bool {
            !rule.isEmpty && rule.refusal(of: authenticated, rule: "", nowSeconds: nowSeconds) == nil
        }
        if let operate, admits(operate) { return .operate }
        if let viewer, admits(viewer) { return .viewer }
        if let refusal = user?.refusal(of: identity, rule: "the role user", nowSeconds: nowSeconds) { throw refusal }
        return .user
    }
}

/// Authenticates tokens issued by Globus or an OpenID provider.
package final class LoggedInUsers: Sendable {
    private let introspect: @Sendable ([UInt8], _ client: String?) async -> UserIntrospection
    private let roles: RoleRules

    /// - Parameter introspect: resolves a token to its user. It caches results, coalesces calls for the same token and limits calls per client.
    package init(
        roles: RoleRules, introspect: @escaping @Sendable ([UInt8], _ client: String?) async -> UserIntrospection
    ) {
        self.roles = roles
        self.introspect = introspect
    }

    package func identify(
        _ token: [UInt8], from client: String?, nowSeconds: UInt64, keys: KeyStore?
    ) async -> Authentication {
        switch await introspect(token, client) {
        case .active(let identity):
            keys?.recordIdentity(identity, nowSeconds: nowSeconds)
            do throws(AccessRefusal) {
                let role = try roles.role(of: identity, nowSeconds: nowSeconds)
                return .caller(Caller(user: RequestUser(identity), role: role))
            } catch {
                return .refused(AuthenticationRefusal(status: 403, code: "access_denied", error.description))
            }
        case .refused(let refusal): return .refused(refusal)
        case .unavailable(let seconds, let message): return .unavailable(retryAfterSeconds: seconds, message)
        }
    }
}
