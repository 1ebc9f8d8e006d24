import API
import APITypes
import Base
import Configuration
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// The operator's routes for local users.
extension AccessCapability {
    func registerUsers(in registry: inout Registry) {
        registry.route(
            "users", .get, "/mesh/users", role: .operate, handler: listUsers,
            .init(
                .operators, "List the people who were added to this node",
                response: .of(Replicated<UserList>.self)))
        registry.route(
            "users", .post, "/mesh/users", role: .operate, handler: addUser,
            .init(
                .operators, "Add a person",
                text: "The response has a login link that works once or, with `key`, an API key.",
                body: .init(
                    schema: .object([("name", .line(LocalUser.maxNameBytes))] + Schema.wayIn), example: #"{"name":"alice"}"#),
                response: .of(Replicated<UserInvitation>.self), status: 201))
        registry.route(
            "userLink", .post, "/mesh/users/{name}/link", role: .operate, handler: linkUser,
            .init(
                .operators, "Make another login link or API key for a person",
                text: "A new login link replaces an unused one. `logOut` ends the logins of the person's browsers.",
                body: .init(schema: .object(Schema.wayIn + [("logOut", .optional(.boolean))]), example: "{}"),
                response: .of(Replicated<UserInvitation>.self), status: 201))
        registry.route(
            "user", .delete, "/mesh/users/{name}", role: .operate, handler: removeUser,
            .init(
                .operators, "Remove a person",
                text: "Their keys, logins, requests and batches end. Their data stays until a purge.",
                response: .of(Replicated<UserRemoval>.self)))
    }

    private var users: UserStore { access.users }

    private func listUsers(_ call: HTTPCall) async {
        let away = await api.replicas == nil ? [] : siteKeyUse(of: nil).away
        let now = wallSeconds()
        let secrets = users.secrets(nowSeconds: now)
        let keys = Dictionary(grouping: access.keys.list(of: nil), by: \.owner.subject)
        let rows = users.all.map { user in
            let (ownKeys, ownSecrets) = (keys[user.identity.subject] ?? [], secrets[user.id] ?? [])
            var row = UserList.User(name: user.name, createdAt: user.createdAt, createdBy: user.createdBy)
            row.keys = ownKeys.count { now < $0.expiresAt }
            row.keyLastUsedAt = ownKeys.map(\.used.lastUsedAt).filter { $0 > 0 }.max().map { Timestamp.text(seconds: $0) }
            row.logins = ownSecrets.count { $0.kind == .login }
            row.linkExpiresAt = ownSecrets.first { $0.kind == .link }.map { Timestamp.text(seconds: $0.expiresAt) }
            return row
        }
        await call.respond(Replicated(UserList(users: rows), away: away))
    }

    private func addUser(_ call: HTTPCall) async throws(APIError) {
        let request = try await wayIn(of: call, accepting: "name")
        let name = try LocalUser.name(from: request.name ?? "")
        guard !access.tokenNames.contains(where: { $0.lowercased() == name }) else {
            throw APIError(
                409, code: "name_taken", parameter: "name",
                "\(name) is a static token in this node's configuration: choose another name")
        }
        if users.user(named: name) == nil, isNamedByRules(name), try await users.hasRemoved(name: name) {
            throw APIError(
                409, code: "name_taken", parameter: "name",
                "access rules still name \(name), who was removed, and would apply to a new user: choose another name, "
                    + "or take it out of the rules first")
        }
        let (user, _) = try await api.changeExclusively("name \(name)") { () throws(APIError) in
            try await users.add(name, by: call.actor, nowSeconds: wallSeconds())
        }
        audit.record(.operator, actor: call.actor, subject: "user \(name)", detail: "added, as \(user.identity.subject)")
        try await letIn(user, request, call)
    }

    private func linkUser(_ call: HTTPCall) async throws(APIError) {
        let request = try await wayIn(of: call, accepting: "logOut")
        let name = call.route?.argument(in: call.path) ?? ""
        guard let user = try users.user(meantBy: name) else { throw noUser(name) }
        if request.logOut == true {
            try await users.logOut(user)
            audit.record(.operator, actor: call.actor, subject: "user \(user.name)", detail: "logged out of all browsers")
        }
        try await letIn(user, request, call)
    }

    private func removeUser(_ call: HTTPCall) async throws(APIError) {
        let name = call.route?.argument(in: call.path) ?? ""
        guard let user = try await remove(name) else { throw noUser(name) }
        let keys = access.keys.list(of: user.identity.subject)
        await endWork(of: user, by: call.actor)
        let away = await api.shareChanges()
        await call.respond(Replicated(UserRemoval(name: user.name, revokedKeys: keys.count), away: away))
    }

    /// A removal that cannot be saved locks the user out nonetheless, so their requests end.
    private func remove(_ name: String) async throws(APIError) -> LocalUser? {
        let known = try users.user(meantBy: name)
        do throws(APIError) { return try await users.remove(name) } catch {
            if let known { endRequests(of: known.identity) }
            throw error
        }
    }

    private func endRequests(of identity: UserIdentity) {
        for worker in workers { worker.spawn { await meshState.endRequests(of: identity, on: $0) } }
    }

    /// Records that a user was removed, and ends their batches, requests and keys.
    func endWork(of user: LocalUser, by actor: String) async {
        let identity = user.identity
        audit.record(.operator, actor: actor, subject: "user \(user.name)", detail: "removed, as \(identity.subject)")
        for end in api.registry.current.userRemovals { await end(identity.subject) }
        endRequests(of: identity)
        // A key without an owner is refused, even if its revocation cannot be saved.
        for key in access.keys.list(of: identity.subject) { _ = try? await access.keys.revoke(key.id, of: nil) }
    }

    private func noUser(_ name: String) -> APIError {
        let hint =
            access.tokenNames.contains(name)
            ? "that is a static token in this node's configuration" : "meshnode users list shows all"
        return APIError(404, code: "user_not_found", "there is no user \(name.prefix(LocalUser.maxNameBytes)) here: \(hint)")
    }

    // MARK: Links and keys

    /// How a person is to get in.
    private struct WayIn: Decodable {
        var name: String?
        var key: Bool?
        var expiresInSeconds: Double?
        var logOut: Bool?

        static let maxBodyBytes = 4096
        static let defaultLinkSeconds: UInt64 = 7 * 86_400
    }

    /// Reads the request, and checks that this node offers that way in.
    ///
    /// - Parameter field: the one that the route has besides `key` and `expiresInSeconds`.
    private func wayIn(of call: HTTPCall, accepting field: String) async throws(APIError) -> WayIn {
        let body = try await call.body(limit: WayIn.maxBodyBytes)
        let allowed = [field, "key", "expiresInSeconds"]
        guard let names = (try? WireJSON.parse(body))?.pairs?.compactMap(\.key.text), names.allSatisfy(allowed.contains),
            let request = JSONCoding.decode(WayIn.self, body)
        else { throw APIError(400, code: "invalid_json", "expected a JSON object with \(allowed.joined(separator: ", "))") }
        _ = try Schema.linkSecondsRange.seconds(request.expiresInSeconds, of: "expiresInSeconds")
        if request.key == true, access.keys.settings.maximumDays == 0 {
            throw APIError(409, code: "keys_disabled", "this site does not issue API keys: its keys.maximumDays is 0")
        }
        if request.key != true, !api.servesUserPage.current {
            throw APIError(409, code: "page_disabled", "a link leads to the users' page, which is off here: ask for a key")
        }
        return request
    }

    /// Responds with a new link or key.
    private func letIn(_ user: LocalUser, _ request: WayIn, _ call: HTTPCall) async throws(APIError) {
        let (now, seconds) = (wallSeconds(), request.expiresInSeconds.map { UInt64($0) })
        var link: String?
        var key: String?
        var warnings = obstacles(for: user)
        let expiresAt: UInt64
        let away: [String]
        if request.key == true {
            let made = try await createKey(
                CreateKeyRequest(name: user.name, expiresInSeconds: seconds), for: user.identity, token: user.token)
            let created = made.value
            away = made.away
            warnings += access.keys.lifetimeWarnings(of: created.key, asked: seconds, nowSeconds: created.key.createdAt)
            key = created.text
            expiresAt = created.key.expiresAt
            audit.record(
                .operator, actor: call.actor, subject: "key \(created.key.id)",
                detail: "made for \(user.name), until \(Timestamp.text(seconds: expiresAt))")
        } else {
            expiresAt = now + (seconds ?? WayIn.defaultLinkSeconds)
            let made = try await api.changeExclusively(user.linkClaim) { () throws(APIError) in
                try await users.makeLink(for: user, expiresAt: expiresAt)
            }
            away = made.away
            // Browsers send no fragment, so the secret reaches neither a chat program's preview nor a proxy's log.
            link = "\(api.url)\(NodeAPI.userPagePath)#link=\(made.value)"
            audit.record(
                .operator, actor: call.actor, subject: "user \(user.name)",
                detail: "link made, until \(Timestamp.text(seconds: expiresAt))")
        }
        var invitation = UserInvitation(name: user.name, expiresAt: expiresAt, api: api.url)
        invitation.link = link
        invitation.key = key
        invitation.certificate = api.root(for: WebAddress(api.url)?.host)
        invitation.warnings = warnings
        await call.respond(Replicated(invitation, away: away), status: 201)
    }

    // MARK: Rules

    /// What keeps a user from the models, although they can log in.
    private func obstacles(for user: LocalUser) -> [String] {
        let caller = Caller(user: RequestUser(user.identity), role: .user)
        let (blocks, now) = (meshState.blocks.current, wallSeconds())
        if let block = blocks?.user(user.identity, nowSeconds: now) ?? blocks?.key(nil, of: user.identity, nowSeconds: now) {
            return ["the name \(user.name) is blocked: lift that with meshnode unblock \(block.id)"]
        }
        var needs = RequestNeeds(model: "")
        needs.user = caller.user
        needs.nowSeconds = now
        let routes = meshState.view.routes.values
        guard !routes.isEmpty, !routes.contains(where: { api.mayUse($0, needs, caller) }) else { return [] }
        return ["the access rules let \(user.name) use no model: add the name to their users (see \(ManualPage.access))"]
    }

    /// Whether a rule of this node, or of any site's model, lists the name.
    private func isNamedByRules(_ name: String) -> Bool {
        let here = UserIdentity(staticToken: name, localUserID: "")
        let elsewhere = UserIdentity(staticToken: "\(name)@\(meshState.me.site)", localUserID: "")
        let published = meshState.view.routes.values.flatMap(\.candidates).flatMap(\.variant.access).map(\.rule)
        return (access.rules.current + published).contains { $0.names(here) || $0.names(elsewhere) }
    }
}

extension Schema {
    fileprivate static let linkSecondsRange: ClosedRange<UInt64> = 1...31_536_000

    fileprivate static let wayIn: [(String, Schema)] = [
        ("key", .optional(.boolean)), ("expiresInSeconds", .optional(.maybe(.seconds(linkSecondsRange)))),
    ]
}
