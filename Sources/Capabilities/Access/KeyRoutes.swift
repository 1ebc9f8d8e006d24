import API
import APITypes
import Base
import CLinux
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import Trust

extension AccessCapability {
    func registerKeys(in registry: inout Registry) {
        registry.replicas.answer(KeyUse.question) { request, _ in await keyUses(of: request.subject) }
        registry.route(
            "keys", .get, "/v1/keys", role: .user, handler: listKeys,
            .init(
                .keys, "List your keys", query: [.init(name: "all", text: "`true` lists all users' keys; operators only")],
                response: .of(Replicated<KeyList>.self)))
        registry.route(
            "keys", .post, "/v1/keys", role: .user, handler: makeKey,
            .init(
                .keys, "Create a key", text: "The key is returned in `key`, in this response only.",
                body: .init(schema: .keyRequest, example: #"{"name":"notebook","expiresInSeconds":604800}"#),
                response: .of(Replicated<CreatedKey>.self), status: 201))
        registry.route(
            "keyExtension", .post, "/mesh/keys/{id}/extend", role: .operate, handler: extendKey,
            .init(
                .operators, "Give a key the lifetime of a new one",
                text: "`{id}` is the key's id or name. Not for the keys of people who log in at an identity provider.",
                body: .init(schema: ["expiresInSeconds": .keyLifetime], example: "{}"),
                response: .of(Replicated<ExtendedKey>.self)))
        registry.route(
            "key", .delete, "/v1/keys/{id}", role: .user, handler: revokeKey,
            .init(
                .keys, "Revoke a key",
                text: "`{id}` is the key's id or name. Users can revoke their own keys, operators any key.",
                response: .of(Replicated<RevokedKey>.self)))
        registry.route(
            "projects", .get, "/v1/projects", role: .user, handler: listProjects,
            .init(
                .keys, "List your projects", text: "Use any of them in a request's `OpenAI-Project` header.",
                response: ["object": .text, "data": [["id": .text, "object": .text, "name": .text, "default": .boolean]]]))
        registry.route(
            "whoami", .get, "/v1/whoami", role: .user, handler: showCaller,
            .init(
                .keys, "Show your identity on this node",
                text: "`key` is the id of the API key that you sent, if you sent one. "
                    + "`expiringKeys` are your keys in use that end soon; a key sees only itself.",
                response: [
                    "username": .text, "subject": .text, "role": .text, "groups": [.text], "key": .maybe(.text),
                    "expiringKeys": [["id": .text, "name": .text, "expiresAt": .time, "extendable": .boolean]],
                ]))
    }

    /// `GET /v1/whoami`: the identity to which access rules and quotas apply.
    private func showCaller(_ call: HTTPCall) async {
        guard let caller = call.caller else { return }
        let expiring = access.keys.expiring(of: caller.user.identity.subject, nowSeconds: wallSeconds())
        await call.json(
            JSONWriter.object {
                $0.field("username", caller.name)
                $0.field("subject", caller.user.identity.subject)
                $0.field("role", caller.role.name)
                $0.field("groups", caller.user.identity.groups)
                $0.field("key", caller.key?.id)
                $0.objects("expiringKeys", expiring.filter { caller.key == nil || $0.id == caller.key?.id }) { item, key in
                    item.field("id", key.id)
                    item.field("name", key.name)
                    item.field("expiresAt", Timestamp.text(seconds: key.expiresAt))
                    item.field("extendable", key.isExtendable)
                }
            })
    }

    private func keyStore(_ call: HTTPCall) throws(APIError) -> (keys: KeyStore, caller: Caller) {
        guard let keys = api.keys, let caller = call.caller else {
            throw APIError(404, code: "keys_disabled", "this node has no API keys")
        }
        guard caller.key == nil else {
            throw APIError(
                403, type: "permission_error", code: "key_not_enough",
                "an API key cannot manage API keys; use a login token")
        }
        return (keys, caller)
    }

    /// `POST /v1/keys`: creates a key for the caller. It is shown only once.
    private func makeKey(_ call: HTTPCall) async throws(APIError) {
        let (keys, caller) = try keyStore(call)
        let body = try await call.body(limit: CreateKeyRequest.bodyBytes)
        let request = try CreateKeyRequest(json: body)
        for name in request.limits.models ?? [] where api.routes(of: name) == nil {
            guard let at = name.lastIndex(of: "@"), let model = api.routes(of: String(name[..<at])) else { continue }
            throw APIError(
                400, code: "invalid_parameter", parameter: "models",
                "a key applies to a model at all sites: use \(model.id) instead of \(name)")
        }
        // A user whom the federation does not admit gets no keys either.
        var needs = RequestNeeds(model: "")
        try api.admit(caller, &needs)
        if let project = request.limits.project, let projects = api.projects {
            try api.check(project, projects.membership(of: caller.user.identity))
        }
        let (created, away) = try await createKey(request, for: caller.user.identity, token: caller.token)
        audit.record(
            .operator, actor: caller.user.identity.auditName, subject: "key \(created.key.id)",
            detail: "made, until \(Timestamp.text(seconds: created.key.expiresAt))")
        log.info("key \(created.key.id) created by \(caller.name)")
        let warnings = keys.lifetimeWarnings(
            of: created.key, asked: request.expiresInSeconds, nowSeconds: created.key.createdAt)
        let response = CreatedKey(KeySecret(key: created.text, warnings: warnings), describe(created.key, tokensToday: 0))
        await call.respond(Replicated(response, away: away), status: 201)
    }

    /// A user's limit on keys holds at all replicas together.
    func createKey(_ request: CreateKeyRequest, for user: UserIdentity, token: SHA256Digest? = nil) async throws(APIError)
        -> (value: (key: APIKey, text: String), away: [String])
    {
        try await api.changeExclusively("keys of \(user.subject)") { () throws(APIError) in
            try await access.keys.make(request, for: user, token: token, nowSeconds: wallSeconds())
        }
    }

    /// `POST /mesh/keys/{id}/extend`: the key's holder changes nothing.
    private func extendKey(_ call: HTTPCall) async throws(APIError) {
        let field = "expiresInSeconds"
        let body = try await call.body(limit: CreateKeyRequest.bodyBytes)
        guard let fields = JSONCoding.decode([String: Double?].self, body), fields.keys.allSatisfy({ $0 == field }) else {
            throw APIError(400, code: "invalid_json", "expected a JSON object, with no other field than the number \(field)")
        }
        let seconds = try KeyLifetime.secondsRange.seconds(fields[field, default: nil], of: field)
        let name = call.route?.argument(in: call.path) ?? ""
        let now = wallSeconds()
        guard let id = try access.keys.id(of: name, owner: nil, nowSeconds: now),
            let key = try await access.keys.extend(id, seconds: seconds, nowSeconds: now)
        else {
            throw APIError(
                404, code: "key_not_found", "there is no key \(name.prefix(64)) here: meshnode keys list --all shows them")
        }
        let end = Timestamp.text(seconds: key.expiresAt)
        audit.record(.operator, actor: call.actor, subject: "key \(key.id)", detail: "extended, until \(end)")
        let warnings = access.keys.lifetimeWarnings(of: key, asked: seconds, nowSeconds: now)
        let response = ExtendedKey(describe(key, tokensToday: 0), warnings: warnings)
        await call.respond(Replicated(response, away: await api.shareChanges()))
    }

    /// `GET /v1/keys`: lists the caller's keys. Operators can list all keys with `?all=true`.
    private func listKeys(_ call: HTTPCall) async throws(APIError) {
        let (keys, caller) = try keyStore(call)
        let all = call.exchange.query("all") == "true"
        if all, caller.role < .operate {
            throw APIError(
                403, type: "permission_error", code: "role_too_low", "only operators may list all keys; omit `all`")
        }
        let subject = all ? nil : caller.user.identity.subject
        let (tokensToday, away) = await siteKeyUse(of: subject)
        let listed = keys.list(of: subject).map { describe($0, tokensToday: tokensToday[$0.id] ?? 0) }
        await call.respond(Replicated(KeyList(listed), away: away))
    }

    /// `DELETE /v1/keys/{id}`: users can revoke their own keys, operators any key.
    func revokeKey(_ call: HTTPCall) async throws(APIError) {
        let (keys, caller) = try keyStore(call)
        let name = call.route?.argument(in: call.path) ?? ""
        let owner = caller.role >= .operate ? nil : caller.user.identity.subject
        guard let id = try keys.id(of: name, owner: owner, nowSeconds: wallSeconds()),
            let key = try await keys.revoke(id, of: owner)
        else {
            let isUser = owner == nil && access.users.user(named: name) != nil
            let hint = isUser ? "; that is a user, whose keys all end with meshnode users remove" : ""
            throw APIError(404, code: "key_not_found", "you have no key \(name.prefix(64)) here\(hint)")
        }
        endWork(of: key, by: caller.user.identity.auditName)
        log.info("key \(key.id) of \(key.owner.current.user.identity.username) revoked by \(caller.name)")
        await call.respond(Replicated(RevokedKey(id: key.id), away: await api.shareChanges()))
    }

    /// Records that a key was revoked, and ends its queued requests.
    func endWork(of key: APIKey, by actor: String) {
        for worker in workers { worker.spawn { await meshState.endQueuedRequests(ofKey: key.id, on: $0) } }
        let owner = key.owner.current.user.identity.username
        audit.record(.operator, actor: actor, subject: "key \(key.id)", detail: "revoked, of \(owner)")
    }

    /// `GET /v1/projects`: lists the caller's projects.
    func listProjects(_ call: HTTPCall) async throws(APIError) {
        let membership = call.caller.flatMap { api.projects?.membership(of: $0.user.identity) } ?? ProjectList.Membership()
        await call.json(
            JSONWriter.object { root in
                root.field("object", "list")
                root.objects("data", membership.names) { item, name in
                    item.field("id", name)
                    item.field("object", "project")
                    item.field("name", name)
                    item.field("default", name == membership.defaultProject)
                }
            })
    }

    /// - Parameter tokensToday: from the accounts. For a key with a limit, the count of that limit is shown instead.
    private func describe(_ key: APIKey, tokensToday: Int) -> ListedKey {
        var listed = ListedKey(
            id: key.id, name: key.name, owner: key.owner.current.user.identity.username, createdAt: key.createdAt,
            expiresAt: key.expiresAt, state: state(of: key))
        let lastUsedAt = key.used.lastUsedAt
        listed.lastUsedAt = lastUsedAt == 0 ? nil : Timestamp.text(seconds: lastUsedAt)
        listed.models = key.limits.models
        listed.project = key.limits.project
        listed.networks = key.limits.networks
        listed.tokensPerDay = key.limits.tokensPerDay
        let spent = key.limits.tokensPerDay.flatMap {
            meshState.quotas?.spentToday(byKey: key.id, of: $0, now: mesh_realtime_ns() / 1_000_000)
        }
        listed.tokensToday = spent ?? tokensToday
        return listed
    }

    private func state(of key: APIKey) -> ListedKey.State {
        let now = wallSeconds()
        guard let refusal = access.keys.refusal(of: key, nowSeconds: now) else {
            let (blocks, owner) = (meshState.blocks.current, key.owner.current.user.identity)
            let block = blocks?.user(owner, nowSeconds: now) ?? blocks?.key(key.id, of: owner, nowSeconds: now)
            return block == nil ? .active : .blocked
        }
        switch refusal.code {
        case "key_expired": return .expired
        case "key_owner_gone": return .ownerRemoved
        default: return .suspended
        }
    }
}

extension Schema {
    fileprivate static let keyLifetime = Schema.optional(.maybe(.seconds(KeyLifetime.secondsRange)))

    fileprivate static let keyRequest: Schema = [
        "name": .line(64), "expiresInSeconds": .keyLifetime,
        "models": .optional(.maybe([.line(KeyLimits.maxTextBytes)])),
        "project": .optional(.maybe(.line(KeyLimits.maxTextBytes))),
        "tokensPerDay": .optional(.maybe(.count(KeyLimits.tokensPerDayRange))), "networks": .optional(.maybe([.text])),
    ]
}
