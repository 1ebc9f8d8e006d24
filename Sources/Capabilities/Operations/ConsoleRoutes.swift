import API
import APITypes
import Console
import Transport

/// Serves the console's static files. The page asks for a token and uses it to read `/mesh/*`.
extension OperationsCapability {
    func registerConsole(in registry: inout Registry) {
        registry.route(
            "console", .get, "/mesh/console", role: nil, handler: serveConsole,
            .init(
                .node, "The console, a page that reads `/mesh/*` with a viewer's credential",
                responses: [.init(type: "text/html", schema: .text)]))
        registry.route(
            "consoleFile", .get, "/mesh/console/{file}", role: nil, handler: serveConsoleFile,
            .init(
                .node, "The console's static files",
                responses: ["text/css", "text/javascript", "image/svg+xml"].map { .init(type: $0, schema: .text) }))
    }

    private func serveConsole(_ call: HTTPCall) async { await call.sendPage(console_page) }

    private func serveConsoleFile(_ call: HTTPCall) async throws(APIError) {
        try await call.sendPageFile { console_file($0) }
    }
}
