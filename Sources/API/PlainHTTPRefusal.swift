import APITypes
import Transport

/// Answers plain HTTP at the API's TLS port: browsers are sent to the same page with HTTPS, and programs get an error that names the URL.
package struct PlainHTTPRefusal: HTTPHandler {
    private let api: NodeAPI

    package init(_ api: NodeAPI) { self.api = api }

    package func handle(_ exchange: HTTPExchange) async {
        let origin = exchange.host.map { "https://\($0)" } ?? api.url
        let hasToken = exchange.text(.authorization) != nil || exchange.text(.xAPIKey) != nil
        let advice = hasToken ? ". Your key has crossed the network in the clear: consider replacing it" : ""
        let error = APIError(400, code: "https_required", "this port speaks HTTPS: use \(origin)\(advice)")
        // A program that followed a redirect would go on sending its key in the clear.
        let isBrowser =
            !hasToken && exchange.request.head.method == .get && exchange.text(.accept)?.contains("text/html") == true
        let path =
            exchange.path.utf8.allSatisfy { (0x21...0x7E).contains($0) } && exchange.path.hasPrefix("/")
            ? exchange.path : "/"
        await exchange.respond(status: isBrowser ? 307 : error.status, contentType: "application/json", body: error.body) {
            if isBrowser { $0.field("Location", origin + path) }
        }
    }

    package func refused(_ error: TransportError, from address: SocketAddress?) {}
}

extension HTTPExchange {
    /// The `Host` header, with its port; nil if it is missing or malformed.
    package var host: String? {
        guard let host = text(named: "host"), (1...262).contains(host.utf8.count) else { return nil }
        return host.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || ".-:[]".contains($0)) } ? host : nil
    }
}
