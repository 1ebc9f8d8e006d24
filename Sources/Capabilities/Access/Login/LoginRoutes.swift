import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import Trust

extension AccessCapability {
    /// A ticket stays at the replica that has issued it, so that it works only once.
    private struct TicketClaim: Codable {
        /// The answer is empty, or has the ticket's user.
        static let question = ReplicaQuestion<TicketClaim, [UserIdentity]>("ticket")

        let ticket: String
        let browser: String
    }

    func registerLogin(in registry: inout Registry) {
        registry.replicas.answer(TicketClaim.question) { claim, _ in [redeemHere(claim)].compactMap(\.self) }
        registry.route(
            "login", .get, "/login", role: nil, handler: startLogin,
            .init(
                .login, "Redirect to the identity provider, or list the providers if there are several",
                query: [.init(name: "issuer", text: "the provider's name")],
                responses: [.init(status: 302, type: "text/plain", schema: .text)] + .pages))
        registry.route(
            "loginCallback", .get, "/login/callback", role: nil, handler: finishLogin,
            .init(
                .login, "Receive the identity provider's redirect after a login",
                query: ["state", "code", "error", "error_description"].map { .init(name: $0, text: "see RFC 6749") }
                    + [.init(name: "issuer", text: "the provider's name; none for Globus")],
                responses: .pages + [.init(status: 302, type: "text/plain", schema: .text)]))
        registry.route(
            "loginPage", .get, "/login/page", role: nil, handler: startPageLogin,
            .init(
                .login, "Redirect to the identity provider, for a login at the users' page",
                query: [.init(name: "issuer", text: "the provider's name", isRequired: true)],
                responses: [
                    .init(status: 302, type: "text/plain", schema: .text),
                    .init(status: 503, type: "text/html", schema: .text),
                ]))
        registry.route(
            "loginToken", .post, "/login/token", role: nil, handler: makeSessionResponse,
            .init(
                .login, "Exchange a login's ticket for the page's access token", body: .init(schema: ["ticket": .text]),
                response: .of(SessionResponse.self), status: 201))
        registry.route(
            "loginKey", .post, "/login/key", role: nil, handler: makeKeyByForm,
            .init(
                .login, "Create a key from the login page's form",
                body: .init(
                    type: "application/x-www-form-urlencoded",
                    schema: ["ticket": .text, "name": .text, "days": .optional(.text)]),
                responses: .pages))
    }

    /// Maximum size of the key creation form.
    private static let maxFormBytes = 8192

    private func webLogins() throws(APIError) -> [OfferedLogin] {
        guard !api.webLogins.isEmpty, api.keys != nil else {
            throw APIError(404, code: "no_login_page", "this node has no login page; use `meshnode login`")
        }
        return api.webLogins
    }

    /// `GET /login`: sends the browser to the identity provider, or asks which one.
    func startLogin(_ call: HTTPCall) async throws(APIError) {
        let offered = try webLogins()
        let wanted = call.exchange.query("issuer") ?? (offered.count == 1 ? offered[0].name : nil)
        guard let login = offered.first(where: { $0.name == wanted }) else {
            let page = LoginPage.choice(offered.map { ($0.name, $0.title) }, site: meshState.me.site)
            return await show(call, wanted == nil ? 200 : 400, page)
        }
        await redirect(call, to: login, for: .keyForm)
    }

    /// `GET /login/page`: starts a login that ends at the users' page.
    func startPageLogin(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        let offered = try webLogins()
        guard let login = offered.first(where: { $0.name == call.exchange.query("issuer") }) else {
            throw .invalidParameter("issuer", "issuer takes one of \(offered.map(\.name).joined(separator: ", "))")
        }
        await redirect(call, to: login, for: .userPage)
    }

    private func redirect(_ call: HTTPCall, to login: OfferedLogin, for destination: LoginStates.Destination) async {
        let pending = logins.begin(issuer: login.name, for: destination, nowSeconds: wallSeconds())
        let challenge = Base64.encodeURL(Digest.sha256(Array(pending.verifier.utf8)))
        let url: String
        do throws(AuthenticationRefusal) {
            url = try await login.flow.authorizationURL(state: pending.state, challenge: challenge)
        } catch {
            return await show(
                call, error.status, LoginPage.failed(error.message, retry: destination == .userPage ? "../" : "login"))
        }
        let secrets = LoginStates.adding(pending.browser, to: cookie(call.exchange, for: destination))
        let cookie = cookieText(secrets, for: destination)
        await redirect(call, url, body: "continue at \(url)\n", cookie: cookie)
    }

    private func redirect(_ call: HTTPCall, _ url: String, body: String = "", cookie: String? = nil) async {
        await call.exchange.respond(status: 302, contentType: "text/plain; charset=utf-8", body: body) {
            $0.field("Location", url)
            if let cookie { $0.field("Set-Cookie", cookie) }
            $0.field("Cache-Control", "no-store")
            $0.field("Referrer-Policy", "no-referrer")
            call.fields($0)
        }
    }

    /// Says why a login failed, with a link back to where it began.
    private func fail(_ call: HTTPCall, _ status: Int, _ message: String, for destination: LoginStates.Destination) async {
        await show(call, status, LoginPage.failed(message, retry: destination == .userPage ? "../" : "../login"))
    }

    /// `GET /login/callback`: the browser returns with a code or an error.
    func finishLogin(_ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        let issuer = exchange.query("issuer") ?? LoginStates.globus
        let state = exchange.query("state") ?? ""
        let destination = LoginStates.Destination(ofState: state)
        guard let flow = try webLogins().first(where: { $0.name == issuer })?.flow,
            let browser = cookie(exchange, for: destination),
            let verifier = logins.redeem(state, browser: browser, issuer: issuer, nowSeconds: wallSeconds())
        else {
            return await fail(call, 400, "This login was not started in this browser, or has expired.", for: destination)
        }
        if let problem = exchange.query("error") {
            let errorDescription = exchange.query("error_description") ?? problem
            return await fail(call, 403, "The identity provider reported: \(errorDescription.prefix(300))", for: destination)
        }
        guard let code = exchange.query("code"), !code.isEmpty, code.utf8.count <= 4096 else {
            return await fail(call, 400, "The identity provider sent no code.", for: destination)
        }
        switch await flow.identify(code: code, verifier: verifier) {
        case .refused(let refusal):
            await fail(call, refusal.status == 401 ? 403 : refusal.status, refusal.message, for: destination)
        case .unavailable(_, let message): await fail(call, 503, message, for: destination)
        case .active(let identity):
            let nowSeconds = wallSeconds()
            api.keys?.recordIdentity(identity, nowSeconds: nowSeconds)
            let ticket = logins.issueTicket(identity, browser: logins.browserSecret(of: state), nowSeconds: nowSeconds)
            // The address is relative because of path prefixes. Browsers send a fragment to no server.
            if destination == .userPage { return await redirect(call, "../#ticket=\(ticket)") }
            await show(
                call, 200,
                LoginPage.form(
                    user: identity.username, site: meshState.me.site, ticket: ticket,
                    maximumDays: api.keys?.settings.maximumDays ?? 1))
        }
    }

    private func redeemHere(_ claim: TicketClaim) -> UserIdentity? {
        logins.redeemTicket(claim.ticket, browser: claim.browser, nowSeconds: wallSeconds())
    }

    private func redeem(_ claim: TicketClaim) async -> UserIdentity? {
        if let identity = redeemHere(claim) { return identity }
        return await api.askReplicas(TicketClaim.question, claim).answers.flatMap(\.answer).first
    }

    /// `POST /login/token`: exchanges the ticket of a login for the page's access token. The ticket must match the browser's cookie.
    func makeSessionResponse(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        let browser = cookie(call.exchange, for: .userPage)
        let body = try? WireJSON.parse(try await call.body(limit: Self.maxFormBytes))
        guard let browser, let ticket = body?["ticket"]?.text,
            let identity = await redeem(TicketClaim(ticket: ticket, browser: browser))
        else {
            throw APIError(
                400, code: "invalid_ticket", "this login was not started in this browser, or has expired: log in again")
        }
        let caller = Caller(user: RequestUser(identity), role: .user)
        try api.checkBlocks(caller)
        try await api.sendSession(for: caller, call)
    }

    /// `POST /login/key`: creates the key that the form asks for. The form's ticket must match the browser's cookie, so that no other page can
    /// submit it.
    func makeKeyByForm(_ call: HTTPCall) async throws(APIError) {
        _ = try webLogins()
        let exchange = call.exchange
        let range: Range<Int>
        do throws(HTTPSyntaxError) {
            range = try await exchange.readBody(limit: Self.maxFormBytes)
        } catch { throw APIError(error) }
        let form = Self.form(Array(exchange.headBytes[range]))
        guard let browser = cookie(exchange, for: .keyForm), let ticket = form["ticket"],
            let identity = await redeem(TicketClaim(ticket: ticket, browser: browser))
        else {
            return await show(call, 400, LoginPage.failed("This form was already used, or has expired."))
        }
        do throws(APIError) {
            var request = CreateKeyRequest(name: form["name"] ?? "")
            if let days = form["days"].flatMap({ UInt64($0) }), (1...365).contains(days) {
                request.expiresInSeconds = days * 86_400
            }
            try request.check()
            let caller = Caller(user: RequestUser(identity), role: .user)
            var needs = RequestNeeds(model: "")
            try api.admit(caller, &needs)
            // This checks the role rules.
            let created = try await createKey(request, for: identity).value
            let expires = Timestamp.text(seconds: created.key.expiresAt)
            audit.record(
                .operator, actor: identity.auditName, subject: "key \(created.key.id)",
                detail: "made at the login page, until \(expires)")
            log.info("key \(created.key.id) created by \(identity.username) at the login page")
            await show(
                call, 200, LoginPage.created(key: created.text, apiURL: api.url, expires: expires))
        } catch { await show(call, error.status, LoginPage.failed(error.message)) }
    }

    private func show(_ call: HTTPCall, _ status: Int, _ html: String) async {
        let nonce = Digest.hex(Random.bytes(16))
        await call.exchange.respond(
            status: status, contentType: "text/html; charset=utf-8", body: LoginPage.withNonce(html, nonce)
        ) {
            $0.field(
                "Content-Security-Policy",
                "default-src 'none'; style-src 'nonce-\(nonce)'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
            )
            $0.field("X-Content-Type-Options", "nosniff")
            $0.field("Referrer-Policy", "no-referrer")
            $0.field("Cache-Control", "no-store")
            call.fields($0)
        }
    }

    /// The login cookie: hidden from scripts and not sent with cross-site POST requests.
    private func cookieText(_ value: String, for destination: LoginStates.Destination) -> String {
        let isSecure = api.url.hasPrefix("https://")
        // Without a path, a cookie is for its request's directory, below whatever prefix the browser sees (RFC 6265 §5.1.4).
        return
            "\(destination.cookie)=\(value); Max-Age=\(LoginStates.lifetimeSeconds); HttpOnly; SameSite=Lax\(isSecure ? "; Secure" : "")"
    }

    private func cookie(_ exchange: HTTPExchange, for destination: LoginStates.Destination) -> String? {
        for part in (exchange.text(.cookie) ?? "").split(separator: ";").prefix(64) {
            let pair = part.trimmed.split(separator: "=", maxSplits: 1)
            if pair.count == 2, pair[0] == destination.cookie { return String(pair[1]) }
        }
        return nil
    }

    /// A form's fields (`application/x-www-form-urlencoded`), the first of each name.
    static func form(_ body: [UInt8]) -> [String: String] {
        var fields: [String: String] = [:]
        for pair in body.split(separator: UInt8(ascii: "&")).prefix(32) {
            let parts = pair.split(separator: UInt8(ascii: "="), maxSplits: 1, omittingEmptySubsequences: false)
            guard let name = decodePercent(parts[0], plusIsSpace: true), parts.count == 2,
                let value = decodePercent(parts[1], plusIsSpace: true), fields[name] == nil
            else { continue }
            fields[name] = value
        }
        return fields
    }
}

extension [OperationDescription.Response] {
    /// HTML responses. Errors are pages too, since a person reads them.
    fileprivate static let pages = [200, 400, 403, 503].map { Element(status: $0, type: "text/html", schema: .text) }
}
