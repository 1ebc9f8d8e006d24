import Transport

/// Pages of which origins may call this node from a browser (CORS: the Fetch standard, §3.3).
///
/// Credentials of the browser's own, such as cookies, are never allowed: a page sends its token itself.
public struct CrossOriginPolicy: Sendable, Equatable {
    /// As browsers write them, such as `https://chat.example.org`; `*` stands for all.
    public var origins: [String]

    public init(origins: [String] = []) { self.origins = origins }

    /// How long a browser may keep the answer to a preflight request; the longest that Chromium takes.
    fileprivate static let keptSeconds = 7200

    /// What a page of an origin is told that may call; nil: it may not.
    func allowed(_ origin: String) -> String? { origins.contains("*") ? "*" : origins.contains(origin) ? origin : nil }
}

extension HTTPCall {
    /// Tells the browser whether the page that calls may read the answer, and all of its fields.
    func writeAllowedOrigin(to sink: any ResponseSink) {
        guard let allowedOrigin else { return }
        sink.field("Access-Control-Allow-Origin", allowedOrigin)
        sink.field("Access-Control-Expose-Headers", "*")
        if allowedOrigin != "*" { sink.field("Vary", "Origin") }
    }
}

extension NodeAPI {
    /// Answers what a browser asks before it sends a page's request: for any path, so that the page itself is told of a wrong one.
    @inline(never)
    func answerPreflight(_ call: HTTPCall, from origin: String) async throws(APIError) {
        guard call.allowedOrigin != nil else {
            throw APIError(
                403, type: "permission_error", code: "origin_not_allowed", parameter: "Origin",
                "pages of \(origin.prefix(200)) may not call this node from a browser; its operator can allow it: "
                    + "cors: { origins: [\"\(origin.prefix(200))\"] }")
        }
        let fields = call.exchange.texts(named: "access-control-request-headers").joined(separator: ", ")
        await call.exchange.respond(status: 204, contentType: "text/plain", body: "") {
            $0.field("Access-Control-Allow-Methods", "GET, POST, DELETE")
            if !fields.isEmpty { $0.field("Access-Control-Allow-Headers", fields) }
            $0.field("Access-Control-Max-Age", CrossOriginPolicy.keptSeconds)
            call.fields($0)
        }
    }
}
