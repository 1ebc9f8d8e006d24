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
                response: .site))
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
                response: .pageSession,
                status: 201))
        registry.route(
            "pageSession", .delete, "/page/session", role: .user, handler: closeSession,
            .init(.page, "Revoke the page's access token that this request carries", response: ["deleted": .boolean]))
        registry.route(
            "pageLink", .post, "/page/link", role: nil, handler: logInWithLink,
            .init(
                .page, "Exchange the secret of a login link from `users add` for the page's access token",
                text: "The link works once. The access token lasts for a year, or until its user logs out or is removed.",
                body: .init(schema: ["secret": .text], example: #"{"secret":"SECRET"}"#), response: .pageSession, status: 201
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
        await call.json(
            JSONWriter.object { root in
                root.field("at", Timestamp.now)
                root.field("site", meshState.me.site)
                root.field("title", page.title ?? "Language models at \(meshState.me.site)")
                root.field("about", page.about)
                root.field("contact", page.contact)
                root.field("recommendedModel", page.recommendedModel.map { api.routes(of: $0)?.id ?? $0 })
                root.field("maxTableRows", api.maxTableRows.current)
                root.objects("logins", api.webLogins) { item, login in
                    item.field("name", login.name)
                    item.field("title", login.title)
                }
                root.field(certificate: self.root(for: call))
                root.key("models")
                if page.hasPublicStatus { root.array(writePublicStatus) } else { root.value(json: "null") }
            })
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
    private func writePublicStatus(_ list: inout JSONWriter) {
        let view = meshState.view
        for id in view.models {
            let candidates = (view.routes[id]?.candidates ?? []).filter { !$0.variant.access.contains(where: \.isOfModel) }
            guard !candidates.isEmpty else { continue }
            list.object { model in
                model.field("id", id)
                model.field("state", candidates.bestState.rawValue)
                model.objects("sites", candidates.bySite) { api.describeSite($1.site, $1.candidates, &$0) }
            }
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

    private func logInWithLink(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        guard let request = JSONCoding.decode(LinkRequest.self, try await call.body(limit: LinkRequest.maxBodyBytes)) else {
            throw .invalidParameter("secret", "secret takes what follows #link= in the link")
        }
        // Another replica may have made the link, or used it, while it could not reach this one.
        await api.catchUp()
        guard let login = try await api.keys?.users?.logIn(withLink: request.secret, nowSeconds: wallSeconds()) else {
            throw APIError(
                403, type: "permission_error", code: "link_ended",
                "This link has been used, has expired or is incomplete. Ask for a new one: the operator makes it with meshnode users link."
            )
        }
        let address = api.clientAddress(call.exchange)?.host ?? "unknown"
        audit.record(
            .operator, actor: login.user.name, subject: "user \(login.user.name)", detail: "link used, from \(address)")
        await api.shareChanges()
        await call.json(
            JSONWriter.object {
                $0.field("token", login.token)
                $0.field("expiresAt", Timestamp.text(seconds: login.expiresAt))
            }, status: 201)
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

extension Schema {
    fileprivate static let site: Schema = [
        "at": .time, "site": .text, "title": .text, "about": .maybe(.text), "contact": .maybe(.text),
        "maxTableRows": .maybe(.integer), "recommendedModel": .maybe(.text),
        "logins": [["name": .text, "title": .text]], "certificate": certificate,
        "models": .maybe([
            ["id": .text, "state": modelState, "sites": [["site": .text, "state": modelState, "maintenance": maintenance]]]
        ]),
    ]
}
