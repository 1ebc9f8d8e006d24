import APITypes
import Base
import OperatingSystem
import Transport
import Trust

/// Sends the embedded files of the console and of the users' page.
extension HTTPCall {
    /// Allows only same-origin content and keeps text from becoming markup by mistake.
    private static let contentPolicy: StaticString = """
        default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
        form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'
        """

    private static let contentTypes: [String: StaticString] = [
        ".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml",
    ]

    package func sendPage(_ text: UnsafePointer<CChar>) async { await send(text, as: "text/html; charset=utf-8") }

    /// Sends the script, style or image that the route's parameter names.
    package func sendPageFile(_ find: (String) -> UnsafePointer<CChar>?) async throws(APIError) {
        let name = route?.argument(in: path) ?? ""
        guard let contentType = Self.contentTypes.first(where: { name.hasSuffix($0.key) })?.value, let text = find(name)
        else {
            throw APIError(404, code: "unknown_file", "this page has no file \(name.prefix(64))")
        }
        await send(text, as: contentType)
    }

    /// Sends a file that the browser may cache but must revalidate, since the next response may come from another version.
    private func send(_ text: UnsafePointer<CChar>, as contentType: StaticString) async {
        let bytes = Array(String(cString: text).utf8)
        let tag = "\"\(Digest.hex(Digest.sha256(bytes)).prefix(32))\""
        let isUnchanged = exchange.text(named: "if-none-match")?.contains(tag) ?? false
        await exchange.respond(status: isUnchanged ? 304 : 200, contentType: contentType, body: isUnchanged ? [] : bytes) {
            $0.field("ETag", tag)
            $0.field("Cache-Control", "no-cache")
            // `/` is a page only for browsers.
            if self.exchange.path == "/" { $0.field("Vary", "Accept") }
            $0.field("Content-Security-Policy", Self.contentPolicy)
            $0.field("X-Content-Type-Options", "nosniff")
            $0.field("Referrer-Policy", "no-referrer")
            self.fields($0)
        }
    }
}

extension NodeAPI {
    /// The route of the users' page, which also answers a browser's request for `/`.
    package static let userPagePath = "/page"

    /// Throws unless the operator offers the users' page.
    package func requireUserPage() throws(APIError) {
        guard servesUserPage.current else {
            throw APIError(404, code: "page_disabled", "this node's operator has switched the users' page off")
        }
    }

    /// The response to a login at the users' page.
    package func sendSession(for caller: Caller, _ call: HTTPCall) async throws(APIError) {
        guard let keys else { throw APIError(404, code: "keys_disabled", "this node has no API keys") }
        let session = try await keys.openSession(for: caller, nowSeconds: wallSeconds())
        await shareChanges()
        await call.respond(SessionResponse(token: session.token, expiresAt: session.expiresAt), status: 201)
    }
}

/// The access token of the users' page.
package struct SessionResponse: Codable {
    var token: String
    @Time var expiresAt: String

    package init(token: String, expiresAt: UInt64) {
        self.token = token
        self.expiresAt = Timestamp.text(seconds: expiresAt)
    }
}
