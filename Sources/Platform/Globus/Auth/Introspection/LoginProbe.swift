import Logins
import Transport
import Trust

/// Makes the calls that a user's token causes, with a token of the site's own client. Not every type of client gets one. An invalid token
/// then shows at least that the services answer.
public struct LoginProbe: Sendable {
    private static let invalidToken = "none"
    private let query: TokenQuery

    public init(settings: IntrospectionSettings, services: GlobusServices, web: WebClient) {
        query = TokenQuery(settings, AuthService(services: services, web: web), .system)
    }

    /// - Returns: whether a valid token was tried.
    public func introspect() async throws(ServiceError) -> Bool {
        let token = try await ownToken()
        let reply = try await query.introspect(token ?? Self.invalidToken)
        guard token == nil || reply.isActive else {
            throw ServiceError(
                .configuration,
                "POST /v2/oauth2/token/introspect: Globus Auth calls a new token for \(query.settings.scope) inactive")
        }
        return token != nil
    }

    /// - Returns: whether a valid token was tried.
    public func readGroups() async throws(ServiceError) -> Bool {
        if let token = try await ownToken() {
            let digest = Array(token.utf8).withUnsafeBytes { Digest.sha256($0) }
            do throws(ServiceError) {
                _ = try await query.groups(token, digest)
                return true
            } catch {
                guard error.name == TokenQuery.consentMissing else { throw error }
            }
        }
        do throws(ServiceError) { _ = try await query.memberships(groupsToken: Self.invalidToken) } catch {
            guard error.code == .unauthorized else { throw error }
        }
        return false
    }

    private func ownToken() async throws(ServiceError) -> String? {
        let form = [("grant_type", "client_credentials"), ("scope", query.settings.scope)]
        do throws(ServiceError) {
            let response = try await query.service.post("/v2/oauth2/token", form, .confidential(query.settings.client))
            return IssuedToken.all(response).first?.accessToken
        } catch {
            guard error.code == .badRequest || error.code == .forbidden else { throw error }
            return nil
        }
    }
}
