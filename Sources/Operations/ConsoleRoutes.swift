import API
import Console
import Transport
import Trust

/// Serves the console's static files. The page asks for a token and uses it to read `/mesh/*`.
extension OperationsCapability {
    func registerConsole(in registry: inout Registry) {
        registry.route(
            "console", .get, "/mesh/console", role: nil, handler: serveConsole,
            .init(
                .node, "The console, a page that reads `/mesh/*` with a viewer's token",
                responses: [.init(type: "text/html", schema: .text)]))
        registry.route(
            "consoleFile", .get, "/mesh/console/{file}", role: nil, handler: serveConsoleFile,
            .init(
                .node, "The console's static files",
                responses: ["text/css", "text/javascript", "image/svg+xml"].map { .init(type: $0, schema: .text) }))
    }

    /// Allows only same-origin content and keeps text from becoming markup by mistake.
    private static let contentPolicy: StaticString = """
        default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
        form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'
        """

    private static let contentTypes: [String: StaticString] = [
        ".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml",
    ]

    /// `GET /mesh/console`.
    func serveConsole(_ call: HTTPCall) async { await send(console_page, as: "text/html; charset=utf-8", call) }

    /// `GET /mesh/console/{file}`.
    func serveConsoleFile(_ call: HTTPCall) async throws(APIError) {
        let name = String(call.path.dropFirst("/mesh/console/".count))
        guard let text = console_file(name),
            let contentType = Self.contentTypes.first(where: { name.hasSuffix($0.key) })?.value
        else {
            throw APIError(404, code: "unknown_file", "the console has no file \(name.prefix(64))")
        }
        await send(text, as: contentType, call)
    }

    /// Sends a file that the browser may cache but must revalidate, since the next response may come from another version.
    private func send(_ text: UnsafePointer<CChar>, as contentType: StaticString, _ call: HTTPCall) async {
        let bytes = Array(String(cString: text).utf8)
        let tag = "\"\(Digest.hex(Digest.sha256(bytes)).prefix(32))\""
        let isUnchanged = call.exchange.text(named: "if-none-match")?.contains(tag) ?? false
        await call.exchange.respond(
            status: isUnchanged ? 304 : 200, contentType: contentType, body: isUnchanged ? [] : bytes
        ) {
            $0.field("ETag", tag)
            $0.field("Cache-Control", "no-cache")
            $0.field("Content-Security-Policy", Self.contentPolicy)
            $0.field("X-Content-Type-Options", "nosniff")
            $0.field("Referrer-Policy", "no-referrer")
            call.fields($0)
        }
    }
}
