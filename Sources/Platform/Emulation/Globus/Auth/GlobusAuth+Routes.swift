import Base
import Trust

extension GlobusAuth {
    /// `GET /v2/oauth2/authorize`: immediately logs in the user named by `login_hint`, or else the first user.
    func authorize(_ request: GlobusRequest) -> GlobusResponse {
        guard let client = clients.first(where: { $0.id == request.parameter("client_id") }) else {
            return .oauth(400, "invalid_client", "unknown client_id")
        }
        let redirect = request.parameter("redirect_uri") ?? ""
        let showsCode = redirect.hasSuffix("/v2/web/auth-code")
        guard client.redirects.contains(redirect) || (showsCode && client.secret == nil) else {
            return .oauth(400, "invalid_request", "redirect_uri is not registered for this client")
        }
        let state = request.parameter("state")
        func redirectBack(_ fields: [(String, String)]) -> GlobusResponse {
            let all = fields + (state.map { [("state", $0)] } ?? [])
            let query = all.map { "\($0.0)=\(percentEncoded($0.1))" }.joined(separator: "&")
            return .redirect(to: "\(redirect)\(redirect.contains("?") ? "&" : "?")\(query)")
        }
        func refuse(_ error: String, _ description: String) -> GlobusResponse {
            showsCode
                ? .oauth(400, error, description) : redirectBack([("error", error), ("error_description", description)])
        }
        guard request.parameter("response_type") == "code" else {
            return refuse("unsupported_response_type", "response_type must be code")
        }
        let challenge = request.parameter("code_challenge")
        if challenge != nil, request.parameter("code_challenge_method") != "S256" {
            return refuse("invalid_request", "code_challenge_method must be S256")
        }
        guard challenge != nil || client.secret != nil else {
            return refuse("invalid_request", "a native application must send a code_challenge")
        }
        guard let grants = Scopes.grouped(request.parameter("scope") ?? "", clients: settings.clients), !grants.isEmpty
        else { return refuse("invalid_scope", "unknown scope") }
        let hint = request.parameter("login_hint")
        guard let user = settings.users.firstIndex(where: { hint == nil || $0.username == hint }) else {
            return refuse("access_denied", "no such user")
        }
        let code = newCode(
            AuthorizationCode(
                user: user, client: client.id, redirect: redirect, scopes: grants.flatMap(\.scopes), challenge: challenge,
                isOffline: request.parameter("access_type") == "offline", expiresAt: request.now + AuthorizationCode.seconds)
        )
        guard showsCode else { return redirectBack([("code", code)]) }
        if request.accept?.contains("application/json") == true {
            return .ok(["code": .string(code), "emulated": true])
        }
        return GlobusResponse(
            200,
            text: """
                <!doctype html><title>meshnode-globus-emulation</title>
                <p>This is an emulation of Globus Auth. Your code:</p>
                <pre id="auth_code">\(code)</pre>

                """, contentType: "text/html; charset=utf-8")
    }

    /// `POST /v2/oauth2/token`: handles every grant type that Globus Auth supports.
    func token(_ request: GlobusRequest) -> GlobusResponse {
        let form = Form.read(request.body)
        guard let client = client(request, form) else { return .oauth(401, "invalid_client") }
        let fields = Dictionary(form, uniquingKeysWith: { first, _ in first })
        switch fields["grant_type"] {
        case "client_credentials": return clientCredentials(client, fields, now: request.now)
        case "urn:globus:auth:grant_type:dependent_token": return dependentTokens(client, fields, now: request.now)
        case "authorization_code": return exchange(client, fields, now: request.now)
        case "refresh_token": return refresh(client, fields, now: request.now)
        case nil: return .oauth(400, "invalid_request", "grant_type is missing")
        case .some: return .oauth(400, "unsupported_grant_type")
        }
    }

    /// Builds a token response: the first token is the top-level object, the rest go in `other_tokens`.
    private func tokenResponse(_ tokens: [WireValue]) -> GlobusResponse {
        guard let first = tokens.first else { return .oauth(400, "invalid_scope") }
        return .ok(first.with("other_tokens", .list(Array(tokens.dropFirst()))))
    }

    private func clientCredentials(
        _ client: GlobusEmulationSettings.Client, _ fields: [String: String], now: Double
    ) -> GlobusResponse {
        guard client.secret != nil else { return .oauth(400, "unauthorized_client") }
        guard let grants = Scopes.grouped(fields["scope"] ?? "", clients: settings.clients), !grants.isEmpty else {
            return .oauth(400, "invalid_scope", "unknown scope")
        }
        return tokenResponse(issue(grants, holder: .client(client.id), client: client.id, withRefresh: false, now: now))
    }

    /// Issues dependent tokens, with which a resource server calls other services on the holder's behalf. Groups is the only dependency of every
    /// scope here.
    private func dependentTokens(
        _ client: GlobusEmulationSettings.Client, _ fields: [String: String], now: Double
    ) -> GlobusResponse {
        guard client.secret != nil, let token = token(fields["token"], of: client.id, now: now) else {
            return .oauth(400, "invalid_grant")
        }
        let requested = fields["scope"].map { $0.split(separator: " ").map(String.init) } ?? [Scopes.groups]
        guard requested.allSatisfy({ $0 == Scopes.groups }) else { return .oauth(400, "invalid_scope", "not a dependency") }
        return .ok(
            .list(
                issue(
                    [(Scopes.groupsServer, [Scopes.groups])], holder: token.holder, client: client.id,
                    withRefresh: fields["access_type"] == "offline", now: now)))
    }

    private func exchange(
        _ client: GlobusEmulationSettings.Client, _ fields: [String: String], now: Double
    ) -> GlobusResponse {
        // An authorization code is single-use, even if the exchange fails.
        guard let text = fields["code"], let code = codes.removeValue(forKey: text), code.expiresAt > now,
            code.client == client.id
        else { return .oauth(400, "invalid_grant", "the code is unknown, used, expired or issued to another client") }
        guard fields["redirect_uri"] == code.redirect else { return .oauth(400, "invalid_grant", "redirect_uri differs") }
        if let challenge = code.challenge {
            guard let verifier = fields["code_verifier"], (43...128).contains(verifier.utf8.count),
                Base64.encodeURL(Digest.sha256(Array(verifier.utf8))) == challenge
            else { return .oauth(400, "invalid_grant", "code_verifier does not match code_challenge") }
        } else if fields["code_verifier"] != nil {
            return .oauth(400, "invalid_grant", "no code_challenge was sent")
        }
        guard let grants = Scopes.grouped(code.scopes.joined(separator: " "), clients: settings.clients) else {
            return .oauth(400, "invalid_scope")
        }
        return tokenResponse(
            issue(grants, holder: .user(code.user), client: client.id, withRefresh: code.isOffline, now: now))
    }

    private func refresh(
        _ client: GlobusEmulationSettings.Client, _ fields: [String: String], now: Double
    ) -> GlobusResponse {
        guard let text = fields["refresh_token"], let grant = refreshTokens[text], grant.client == client.id else {
            return .oauth(400, "invalid_grant")
        }
        let tokens = issue(
            [(grant.resourceServer, grant.scopes)], holder: grant.holder, client: client.id, withRefresh: false, now: now)
        return tokenResponse(tokens.map { $0.with("refresh_token", .string(text)) })
    }

    /// `POST /v2/oauth2/token/revoke` (RFC 7009). Also succeeds for an unknown token.
    func revoke(_ request: GlobusRequest) -> GlobusResponse {
        let form = Form.read(request.body)
        guard let client = client(request, form) else { return .oauth(401, "invalid_client") }
        if let text = form.first(where: { $0.0 == "token" })?.1,
            tokens[text]?.client == client.id || tokens[text]?.resourceServer == client.id
                || refreshTokens[text]?.client == client.id
        {
            revoke(text)
        }
        return .ok(["active": false])
    }

    /// `POST /v2/oauth2/token/introspect` (RFC 7662 with Globus Auth's additions).
    func introspect(_ request: GlobusRequest) -> GlobusResponse {
        let form = Form.read(request.body)
        guard let client = client(request, form), client.secret != nil else { return .oauth(401, "invalid_client") }
        let fields = Dictionary(form, uniquingKeysWith: { first, _ in first })
        // A client can only introspect tokens for its own resource server.
        guard let text = fields["token"], let token = token(text, of: client.id, now: request.now) else {
            return .ok(["active": false])
        }
        let included = Set((fields["include"] ?? "").split(separator: ",").map(String.init))
        let policies = (fields["authentication_policies"] ?? "").split(separator: ",").map(String.init)
        let holder = HolderIdentity(token.holder, in: self)
        var members: [(String, WireValue)] = [
            ("active", true), ("token_type", "Bearer"), ("scope", .string(token.scopes.joined(separator: " "))),
            ("client_id", .string(token.client)), ("sub", .string(holder.sub)), ("username", .string(holder.username)),
            ("name", .optional(holder.name)), ("email", .optional(holder.email)), ("exp", WireValue(Int(token.expiresAt))),
            ("iat", WireValue(Int(token.issuedAt))), ("nbf", WireValue(Int(token.issuedAt))),
            ("iss", "https://auth.globus.org"),
            ("aud", .list([.string(client.id), .string(token.client)])),
            ("dependent_tokens_cache_id", .string("\(holder.sub)-\(client.id)")),
        ]
        if included.contains("identity_set") { members.append(("identity_set", [.string(holder.sub)])) }
        if included.contains("identity_set_detail") { members.append(("identity_set_detail", [holder.identity])) }
        if included.contains("session_info") { members.append(("session_info", holder.session)) }
        if !policies.isEmpty {
            let evaluated = holder.policies.filter { policies.contains($0.0) }
            members.append(
                ("policy_evaluations", .dictionary(evaluated.map { WirePair($0.0, ["evaluation": .bool($0.1)]) })))
        }
        return .ok(.dictionary(members.map { WirePair($0.0, $0.1) }))
    }

    /// `GET /v2/oauth2/userinfo` (OpenID Connect Core §5.3).
    func userInfo(_ request: GlobusRequest) -> GlobusResponse {
        guard let token = token(request.bearer, of: Scopes.authServer, now: request.now) else {
            return .oauth(401, "invalid_token")
        }
        guard token.scopes.contains("openid") else { return .oauth(403, "insufficient_scope") }
        let holder = HolderIdentity(token.holder, in: self)
        return .ok([
            "sub": .string(holder.sub), "preferred_username": .string(holder.username), "name": .optional(holder.name),
            "email": .optional(holder.email), "identity_provider": .string(holder.identityProvider),
            "identity_provider_display_name": .string(holder.identityProviderName),
            "last_authentication": holder.authenticatedAt.map { WireValue($0) } ?? .null,
            "identity_set": [["sub": .string(holder.sub), "username": .string(holder.username)]],
        ])
    }
}

/// A token's holder, in the form that Globus Auth reports.
struct HolderIdentity {
    var sub: String
    var username: String
    var name: String?
    var email: String?
    var identityProvider: String
    var identityProviderName: String
    /// The username of the linked identity.
    var identityUsername: String
    /// Seconds since 1970; nil for a service account, which never logs in.
    var authenticatedAt: Int?
    var policies: [(String, Bool)]

    init(_ holder: TokenHolder, in auth: GlobusAuth) {
        switch holder {
        case .user(let index):
            let user = auth.settings.users[index]
            sub = user.sub
            username = user.username
            name = user.name
            email = user.username.contains("@") ? user.username : nil
            identityProvider = user.identityProvider
            identityProviderName = user.identityProviderName
            identityUsername = user.domain.map { "\(user.username.prefix { $0 != "@" })@\($0)" } ?? user.username
            authenticatedAt = auth.authenticatedAt(user)
            policies = user.policies
        case .client(let id):
            sub = id
            username = "\(id)@clients.auth.globus.org"
            name = "Service account \(id.prefix(8))"
            email = nil
            identityProvider = "3a7ea4ec-0000-4000-8000-000000000000"
            identityProviderName = "Globus Auth clients"
            identityUsername = username
            authenticatedAt = nil
            policies = []
        }
    }

    var identity: WireValue {
        [
            "status": "used", "identity_type": "login", "id": .string(sub), "organization": .null,
            "last_authentication": authenticatedAt.map { WireValue($0) } ?? .null, "sub": .string(sub),
            "username": .string(identityUsername), "name": .optional(name), "email": .optional(email),
            "identity_provider": .string(identityProvider),
            "identity_provider_display_name": .string(identityProviderName),
        ]
    }

    var session: WireValue {
        var authentications: [WirePair] = []
        if let authenticatedAt {
            authentications.append(
                WirePair(
                    sub,
                    [
                        "auth_time": WireValue(authenticatedAt), "custom_claims": [:], "acr": .null, "amr": .null,
                        "idp": .string(identityProvider),
                    ]))
        }
        return [
            "session_id": .string("5e551000-0000-4000-8000-\(sub.suffix(12))"),
            "authentications": .dictionary(authentications),
        ]
    }
}

struct CreatedScope {
    let id: String
    let client: String
    let name: String
    var dependencies: WireValue

    var json: WireValue {
        ["id": .string(id), "client": .string(client), "scope_string": .string(name), "dependent_scopes": dependencies]
    }
}

extension GlobusAuth {
    /// The routes under `/v2/api` by which a client manages its scopes and registers a child client.
    func manage(_ route: GlobusRoute, _ request: GlobusRequest) -> GlobusResponse {
        guard let client = client(request, [])?.id else { return .oauth(401, "invalid_client") }
        let body = try? WireJSON.parseStrictly(request.body)
        let dependencies = body?["scope"]?["dependent_scopes"] ?? []
        switch route {
        case .createScope:
            guard request.segments[3] == client else { return .oauth(403, "FORBIDDEN") }
            guard let scope = body?["scope"], let suffix = scope["scope_suffix"]?.text, scope["name"] != nil,
                scope["description"] != nil, createdScopes.count < 1000
            else { return .oauth(400, "INVALID_PARAMETERS") }
            let name = "https://auth.globus.org/scopes/\(client)/\(suffix)"
            guard !createdScopes.contains(where: { $0.name == name }) else { return .oauth(409, "CONFLICT") }
            let created = CreatedScope(id: identifiers.uuid(), client: client, name: name, dependencies: dependencies)
            createdScopes.append(created)
            return .ok(["scopes": [created.json]])
        case .updateScope:
            guard let index = createdScopes.firstIndex(where: { $0.id == request.segments[3] && $0.client == client }) else {
                return .oauth(404, "NOT_FOUND")
            }
            createdScopes[index].dependencies = dependencies
            return .ok(["scope": createdScopes[index].json])
        case .createClient:
            guard body?["client"]?["name"] != nil else { return .oauth(400, "INVALID_PARAMETERS") }
            let created = GlobusEmulationSettings.Client(id: identifiers.uuid())
            clients.append(created)
            return .ok(["client": ["id": .string(created.id), "parent_client": .string(client)]])
        default:
            return .ok(["scopes": .list(createdScopes.filter { $0.name == request.parameter("scope_strings") }.map(\.json))]
            )
        }
    }

    /// `GET /v2/groups/my_groups` of Globus Groups. `statuses` filters by membership status.
    func myGroups(_ request: GlobusRequest) -> GlobusResponse {
        guard let token = token(request.bearer, of: Scopes.groupsServer, now: request.now) else {
            return GlobusResponse(401, ["code": "AUTHENTICATION_FAILED", "message": "the token is not valid for Groups"])
        }
        guard case .user(let index) = token.holder else { return .ok([]) }
        let user = settings.users[index]
        let statuses = request.parameter("statuses").map { $0.split(separator: ",").map(String.init) }
        let groups = user.groups.filter { statuses?.contains($0.status) ?? true }
        return .ok(.list(groups.map { Self.describe($0, user) }))
    }

    private static func describe(
        _ group: GlobusEmulationSettings.Group, _ user: GlobusEmulationSettings.User
    ) -> WireValue {
        let membership: WireValue = [
            "group_id": .string(group.id), "identity_id": .string(user.sub), "username": .string(user.username),
            "role": "member", "status": .string(group.status),
        ]
        return [
            "id": .string(group.id), "name": .string(group.name), "description": "", "parent_id": .null,
            "group_type": "regular", "enforce_session": false, "session_limit": 28800, "session_timeouts": [:],
            "subscription_id": .null, "subscription_info": .null,
            "policies": ["group_visibility": "private", "group_members_visibility": "managers"],
            "my_memberships": [membership],
        ]
    }
}
