import API
import APITypes
import Base
import Configuration
import Console
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import UserPageSettings

/// The page for users at the node's address. It reads `/v1/*` like any client; here is what only it needs.
package struct UserPageCapability: Capability {
    package let node: NodeContext
    private let settings: Snapshot<PageConfiguration>

    package init(_ node: NodeContext) {
        self.node = node
        settings = Snapshot(node.environment.configuration.page)
        api.servesUserPage.replace(with: settings.current.isEnabled)
    }

    package func prepareReload(_ next: NodeConfiguration) -> () -> Void {
        {
            settings.replace(with: next.page)
            api.servesUserPage.replace(with: next.page.isEnabled)
        }
    }

    package func register(in registry: inout Registry) {
        registry.route(
            "page", .get, NodeAPI.userPagePath, role: nil, handler: servePage,
            .init(
                .page, "The users' page", text: "A request for `/` that accepts `text/html` gets it too.",
                responses: [.init(type: "text/html", schema: .text)]))
        registry.route(
            "pageFile", .get, "/page/files/{file}", role: nil, handler: serveFile,
            .init(
                .page, "The page's static files",
                responses: ["text/css", "text/javascript", "image/svg+xml"].map { .init(type: $0, schema: .text) }))
        registry.route(
            "pageSite", .get, "/page/site", role: nil, handler: showSite,
            .init(
                .page, "What the page shows before a login", text: "`models` is null without `page.publicStatus`.",
                response: .of(PublicSite.self)))
        registry.route(
            "pageCertificate", .get, OfferedRoot.path, role: nil, handler: sendCertificate,
            .init(
                .page, "Get the root certificate for the host name in the URL",
                text: "Only a node that issues its own certificate has one. That root is valid for no other server.",
                responses: [.init(type: "application/x-pem-file", schema: .text)]))
        registry.route(
            "pageSession", .post, "/page/session", role: .user, handler: openSession,
            .init(
                .page, "Exchange a static token, login token or API key for the page's access token",
                text: "The access token has the role `user`, and ends after an hour or with the node's process.",
                response: .of(SessionResponse.self),
                status: 201))
        registry.route(
            "pageSession", .delete, "/page/session", role: .user, handler: closeSession,
            .init(.page, "Revoke the page's access token that this request carries", response: ["deleted": .boolean]))
        registry.route(
            "pageLink", .post, "/page/link", role: nil, handler: logInWithLink,
            .init(
                .page, "Exchange the secret of a login link from `users add` for the page's access token",
                text: "The link works once. The access token lasts for a year, or until its user logs out or is removed.",
                body: .init(schema: ["secret": .text], example: #"{"secret":"SECRET"}"#),
                response: .of(SessionResponse.self), status: 201
            ))
        registerSetup(in: &registry)
    }

    private func servePage(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        await call.sendPage(console_user_page)
    }

    private func serveFile(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        try await call.sendPageFile { console_file($0) }
    }

    // MARK: Before a login

    private func showSite(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        let page = settings.current
        let site = PublicSite(
            site: meshState.me.site, title: page.title ?? "Language models at \(meshState.me.site)", about: page.about,
            contact: page.contact, recommendedModel: page.recommendedModel.map { api.routes(of: $0)?.id ?? $0 },
            maxTableRows: api.maxTableRows.current,
            logins: api.webLogins.map { PublicSite.Login(name: $0.name, title: $0.title) }, certificate: root(for: call),
            models: page.hasPublicStatus ? publicStatus : nil)
        await call.respond(site)
    }

    /// The root for the name by which a client has come. One on loopback gets that of the advertised name.
    private func root(for call: HTTPCall) -> OfferedRoot? {
        let address = call.exchange.host.flatMap { WebAddress("https://\($0)") }
        return api.root(for: (address?.isLoopback == false ? address : WebAddress(api.url))?.host)
    }

    private func sendCertificate(_ call: HTTPCall) async throws(APIError) {
        guard let root = root(for: call) else {
            let names = api.roots.current.flatMap(\.names)
            let reason = names.isEmpty ? "it does not certify itself" : "its names are \(names.joined(separator: ", "))"
            let advice = names.isEmpty ? "" : "; \(OfferedRoot.otherNameAdvice)"
            throw APIError(404, code: "no_certificate", "this node has no root for this name: \(reason)\(advice)")
        }
        await call.exchange.respond(status: 200, contentType: "application/x-pem-file", body: root.pem) {
            $0.field("Content-Disposition", "attachment; filename=\"\(root.fileName)\"")
            $0.field("Cache-Control", "no-store")
            call.fields($0)
        }
    }

    /// Lists the models' states. A model with an access rule of its own is left out, since even its name may be confidential.
    private var publicStatus: [PublicSite.Model] {
        let view = meshState.view
        return view.models.compactMap { id in
            let candidates = (view.routes[id]?.candidates ?? []).filter { !$0.variant.access.contains(where: \.isOfModel) }
            guard !candidates.isEmpty else { return nil }
            let sites = candidates.bySite.map { site, candidates in
                let maintenance = view.mesh.maintenance(ofAll: candidates.map(\.node))
                return PublicSite.Site(
                    site: site, state: candidates.bestState, maintenance: maintenance.map(AnnouncedMaintenance.init))
            }
            return PublicSite.Model(id: id, state: candidates.bestState, sites: sites)
        }
    }

    // MARK: Sessions

    /// The request's token, if it is one of the page's own.
    private func sessionToken(of call: HTTPCall) -> String? {
        guard let range = api.bearerToken(call.client), api.keys?.isSessionToken(call.bytes(range)) == true else {
            return nil
        }
        return String(decoding: call.bytes(range), as: UTF8.self)
    }

    private func openSession(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        guard let caller = call.caller, sessionToken(of: call) == nil else {
            throw APIError(
                403, type: "permission_error", code: "login_needed", "the page's token cannot be renewed: log in again")
        }
        try await api.sendSession(for: caller, call)
    }

    private struct LinkRequest: Decodable {
        var secret: String

        static let maxBodyBytes = 1024
    }

    private static let linkEnded = APIError(
        403, type: "permission_error", code: "link_ended",
        "This link has been used, has expired or is incomplete. Ask for a new one: the operator makes it with meshnode users link."
    )

    private func logInWithLink(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        guard let request = JSONCoding.decode(LinkRequest.self, try await call.body(limit: LinkRequest.maxBodyBytes)) else {
            throw .invalidParameter("secret", "secret takes what follows #link= in the link")
        }
        // Another replica may have made the link, or used it, while it could not reach this one.
        await api.catchUp()
        guard let users = api.keys?.users, let user = users.user(withLink: request.secret, nowSeconds: wallSeconds()) else {
            throw Self.linkEnded
        }
        let used = try await api.changeExclusively(user.linkClaim) { () throws(APIError) in
            try await users.logIn(withLink: request.secret, nowSeconds: wallSeconds())
        }
        guard let login = used.value else { throw Self.linkEnded }
        let address = api.clientAddress(call.exchange)?.host ?? "unknown"
        audit.record(
            .operator, actor: login.user.name, subject: "user \(login.user.name)", detail: "link used, from \(address)")
        await call.respond(SessionResponse(token: login.token, expiresAt: login.expiresAt), status: 201)
    }

    private func closeSession(_ call: HTTPCall) async throws(APIError) {
        guard let token = sessionToken(of: call) else {
            throw APIError(
                400, code: "not_a_page_token",
                "only a token from /page/session, /page/link or /login/token can be ended here")
        }
        try await api.keys?.closeSession(token: token)
        try await api.keys?.users?.logOut(token: token)
        await api.shareChanges()
        await call.json(#"{"deleted":true}"#)
    }
}

extension NamedRule {
    /// Whether the rule is a model's own, not its site's. Gossip tells them apart only by name.
    fileprivate var isOfModel: Bool { name.hasPrefix("model ") }
}

/// What the page shows before a login.
private struct PublicSite: Codable {
    struct Login: Codable {
        var name: String
        var title: String
    }

    struct Model: Codable {
        var id: String
        var state: ModelState
        var sites: [Site]
    }

    struct Site: Codable {
        var site: String
        var state: ModelState
        @Omitted var maintenance: AnnouncedMaintenance?
    }

    @Time var at = Timestamp.now
    var site: String
    var title: String
    var about: String?
    var contact: String?
    var recommendedModel: String?
    var maxTableRows: Int?
    var logins: [Login]
    var certificate: OfferedRoot?
    var models: [Model]?
}
