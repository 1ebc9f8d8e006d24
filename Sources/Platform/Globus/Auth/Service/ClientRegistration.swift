import Base
import Logins
import Transport

/// What a confidential client registers at Globus Auth for itself: its scope, and a public client for logins.
public struct ClientRegistration: Sendable {
    /// Globus Groups' scope `view_my_groups_and_memberships`.
    public static let groupsScopeID = "73320ffe-4cb4-4b25-a0a3-83d53d59ce4f"

    public struct Dependency: Sendable {
        public let id: String
        var isOptional = false
        var needsRefreshToken = false
    }

    public struct Scope: Sendable {
        let id: String
        public let dependencies: [Dependency]
        public var readsGroups: Bool { dependencies.contains { $0.id == ClientRegistration.groupsScopeID } }
    }

    private let client: ConfidentialClient
    private let service: AuthService

    public init(client: ConfidentialClient, services: GlobusServices, web: WebClient) {
        self.client = client
        service = AuthService(services: services, web: web)
    }

    /// The scope that a node requires of users' tokens by default.
    public var defaultScope: String { "https://auth.globus.org/scopes/\(client.clientID)/action_all" }

    /// Looks up a scope; nil if it does not exist.
    public func scope(named name: String) async throws(ServiceError) -> Scope? {
        let response: WireValue
        do throws(ServiceError) {
            response = try await service.manage(
                "GET", "/v2/api/scopes?" + FormBody.encode([("scope_strings", name)]), as: client)
        } catch {
            if error.status == 404 { return nil }
            throw error
        }
        guard let found = response["scopes"]?.items?.first(where: { $0["scope_string"]?.text == name }) else { return nil }
        var dependencies: [Dependency] = []
        for item in found["dependent_scopes"]?.items ?? [] {
            dependencies.append(
                Dependency(
                    id: try Self.identifier(item["scope"]), isOptional: item["optional"]?.truth ?? false,
                    needsRefreshToken: item["requires_refresh_token"]?.truth ?? false))
        }
        return Scope(id: try Self.identifier(found["id"]), dependencies: dependencies)
    }

    /// Creates the default scope with Globus Groups as its dependency, or adds that dependency to it.
    ///
    /// - Returns: false if there was nothing to do.
    public func ensureScope() async throws(ServiceError) -> Bool {
        let existing = try await scope(named: defaultScope)
        if existing?.readsGroups == true { return false }
        let list = ((existing?.dependencies ?? []) + [Dependency(id: Self.groupsScopeID)]).map {
            #"{"scope":"\#($0.id)","optional":\#($0.isOptional),"requires_refresh_token":\#($0.needsRefreshToken)}"#
        }
        let dependencies = #""dependent_scopes":[\#(list.joined(separator: ","))]"#
        if let existing {
            _ = try await service.manage(
                "PUT", "/v2/api/scopes/\(existing.id)", body: #"{"scope":{\#(dependencies)}}"#, as: client)
        } else {
            let body =
                #"{"scope":{"name":"Use language models","description":"Send requests to this site's MeshNode.","#
                + #""scope_suffix":"action_all","allows_refresh_token":true,\#(dependencies)}}"#
            _ = try await service.manage("POST", "/v2/api/clients/\(client.clientID)/scopes", body: body, as: client)
        }
        return true
    }

    /// Why the client gets no dependent tokens; nil if it does. It is tested with an invalid token. Globus Auth then rejects either the token, or the
    /// client's use of the grant (RFC 6749 §5.2).
    public func refusalToActForUsers() async throws(ServiceError) -> String? {
        let form = [("grant_type", "urn:globus:auth:grant_type:dependent_token"), ("token", "none")]
        do throws(ServiceError) { _ = try await service.post("/v2/oauth2/token", form, .confidential(client)) } catch {
            if error.isTransient { throw error }
            if error.name == "unauthorized_client" || error.name == "unsupported_grant_type" { return error.message }
        }
        return nil
    }

    /// Registers a public client for `meshnode login`; each call makes a new one.
    public func createNativeClient() async throws(ServiceError) -> String {
        let body =
            #"{"client":{"name":"MeshNode login","public_client":true,"#
            + #""redirect_uris":["https://auth.globus.org/v2/web/auth-code","http://localhost"]}}"#
        return try Self.identifier(
            try await service.manage("POST", "/v2/api/clients", body: body, as: client)["client"]?["id"])
    }

    private static func identifier(_ value: WireValue?) throws(ServiceError) -> String {
        guard let text = value?.text, isIdentifier(text) else {
            throw ServiceError(.protocolViolation, "Globus Auth returned an invalid response: an id is missing")
        }
        return text
    }
}
