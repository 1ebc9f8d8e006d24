import Base
import Testing
import Transport

@testable import Emulation

@Suite("Emulated Globus Auth and Groups")
struct GlobusAuthTests {
    typealias Harness = GlobusHarness

    @Test("introspects a user's token with all optional fields")
    func active() async throws {
        try await Harness.run { harness in
            let reply = try await harness.introspect(
                "Ag-alice",
                [("include", "session_info,identity_set_detail"), ("authentication_policies", "\(Harness.policy),other")])
            let names = reply.pairs?.map(\.name)
            #expect(
                names == [
                    "active", "token_type", "scope", "client_id", "sub", "username", "name", "email", "exp", "iat", "nbf",
                    "iss", "aud", "dependent_tokens_cache_id", "identity_set_detail", "session_info", "policy_evaluations",
                ])
            #expect(reply["active"] == true && reply["username"] == "alice@anl.gov")
            #expect(reply["scope"] == .string("https://auth.globus.org/scopes/\(Harness.gateway)/action_all"))
            #expect(reply["aud"]?.items?.first == .string(Harness.gateway))
            #expect(reply["policy_evaluations"]?.pairs?.map(\.name) == [Harness.policy])
            #expect(reply["policy_evaluations"]?[Harness.policy]?["evaluation"] == true)
            let identity = try #require(reply["identity_set_detail"]?.items?.first)
            #expect(identity["identity_provider_display_name"] == "Argonne National Laboratory")
            let session = try #require(reply["session_info"]?["authentications"]?["a11ce000-0000-4000-8000-000000000001"])
            #expect(session["idp"] == identity["identity_provider"])
            let authenticated = try #require(session["auth_time"]?.exactInteger)
            let issued = try #require(reply["iat"]?.exactInteger)
            #expect(authenticated == issued - 60)
        }
    }

    @Test("omits fields that were not requested")
    func plain() async throws {
        try await Harness.run { harness in
            let reply = try await harness.introspect("Ag-alice")
            #expect(reply["active"] == true)
            #expect(
                reply["session_info"] == nil && reply["identity_set_detail"] == nil && reply["policy_evaluations"] == nil)
            let bob = try await harness.introspect("Ag-bob", [("include", "identity_set_detail")])
            #expect(bob["identity_set_detail"]?.items?.first?["username"] == "bob@cs.uchicago.edu")
        }
    }

    @Test("inactive tokens", arguments: ["Ag-expired", "Ag-nobody", ""])
    func inactive(_ token: String) async throws {
        try await Harness.run { harness in
            let response = try await harness.form("/v2/oauth2/token/introspect", [("token", token)])
            #expect(response.status == 200 && response.text == "{\"active\": false}")
            #expect(response.server == "meshnode-globus-emulation")
        }
    }

    @Test("a token is inactive for another resource server, and after revocation")
    func foreignAndRevoked() async throws {
        try await Harness.run { harness in
            #expect(try await harness.introspect("Ag-alice", as: Harness.asNode) == ["active": false])
            let foreign = try await harness.form("/v2/oauth2/token/revoke", [("token", "Ag-alice")], as: Harness.asNode)
            #expect(foreign.status == 200)
            #expect(try await harness.introspect("Ag-alice")["active"] == true)
            _ = try await harness.form("/v2/oauth2/token/revoke", [("token", "Ag-alice")])
            #expect(try await harness.introspect("Ag-alice") == ["active": false])
            try await harness.fault(["revokeToken": "Ag-bob"])
            #expect(try await harness.introspect("Ag-bob") == ["active": false])
        }
    }

    @Test(
        "rejects unauthorized clients",
        arguments: [
            Harness.basic(Harness.gateway, "wrong"), Harness.basic("nobody", "gateway-secret"),
            Harness.basic(Harness.native, ""), "Basic !!!", "Bearer Ag-alice", nil,
        ])
    func wrongSecret(_ authorization: String?) async throws {
        try await Harness.run { harness in
            for path in ["/v2/oauth2/token/introspect", "/v2/oauth2/token", "/v2/oauth2/token/revoke"] {
                let fields = [("grant_type", "client_credentials"), ("scope", "openid"), ("token", "Ag-alice")]
                let response = try await harness.form(path, fields, as: authorization)
                #expect(response.status == 401 && response.text == "{\"error\": \"invalid_client\"}", "\(path)")
            }
        }
    }

    @Test("client credentials return one object that contains the other servers' tokens")
    func clientCredentials() async throws {
        try await Harness.run { harness in
            let compute = "https://auth.globus.org/scopes/facd7ccc-c5f4-42aa-916b-a0e270e2c2a9/all"
            let reply = try await harness.form(
                "/v2/oauth2/token", [("grant_type", "client_credentials"), ("scope", "\(compute) openid \(compute)")],
                as: Harness.asNode
            ).json
            #expect(reply["resource_server"] == "funcx_service" && reply["scope"] == .string(compute))
            #expect(reply["expires_in"] == 172800 && reply["token_type"] == "Bearer")
            #expect(reply["other_tokens"]?.items?.map { $0["resource_server"] } == ["auth.globus.org"])
            let bad = try await harness.form(
                "/v2/oauth2/token", [("grant_type", "client_credentials"), ("scope", "urn:nobody")], as: Harness.asNode)
            #expect(bad.status == 400)
            #expect(try bad.json["error"] == "invalid_scope")
        }
    }

    @Test("a service account's token for another service")
    func serviceAccount() async throws {
        try await Harness.run { harness in
            let scope = Scopes.all(of: Harness.gateway)
            let token = try await harness.form(
                "/v2/oauth2/token", [("grant_type", "client_credentials"), ("scope", scope)], as: Harness.asNode
            ).json
            let text = try #require(token["access_token"]?.text)
            let reply = try await harness.introspect(text, [("include", "session_info")])
            #expect(reply["username"] == .string("\(Harness.node)@clients.auth.globus.org"))
            #expect(reply["session_info"]?["authentications"] == [:] && reply["client_id"] == .string(Harness.node))
        }
    }

    @Test("dependent tokens are an array; Groups lists memberships by status")
    func groups() async throws {
        try await Harness.run { harness in
            let grant = ("grant_type", "urn:globus:auth:grant_type:dependent_token")
            let reply = try await harness.form("/v2/oauth2/token", [grant, ("token", "Ag-alice")]).json
            let token = try #require(reply.items?.first?["access_token"]?.text)
            #expect(reply.items?.first?["resource_server"] == "groups.api.globus.org")
            let all = try await harness.get("/v2/groups/my_groups", token).json
            #expect(all.items?.count == 2)
            let active = try await harness.get("/v2/groups/my_groups?statuses=active", token).json
            #expect(active.items?.map { $0["id"] } == [.string(Harness.group)])
            #expect(active.items?.first?["my_memberships"]?.items?.first?["status"] == "active")
            #expect(try await harness.get("/v2/groups/my_groups", "Ag-alice").status == 401)
            for refused in ["Ag-expired", "Ag-nobody"] {
                let response = try await harness.form("/v2/oauth2/token", [grant, ("token", refused)])
                #expect(response.status == 400)
                #expect(try response.json["error"] == "invalid_grant")
            }
        }
    }
}
