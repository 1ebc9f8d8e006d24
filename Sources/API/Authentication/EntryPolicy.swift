import APITypes
import Configuration
import Dialects
import Gossip
import Transport

/// The rules for accepting requests at this node. The operator can change them at run time.
package struct EntryPolicy: Sendable {
    /// Rules for every request that enters at this node, whichever site serves it.
    package var rules: [NamedRule]
    /// The projects that requests are charged to; nil if there are none.
    package var projects: ProjectList?
    /// Maps FIRST's cluster names to site names.
    package var clusters: [String: String]
    /// The origins that may call from a browser.
    package var crossOrigin: CrossOriginPolicy
    /// The members of each group of models.
    package var modelGroups: [String: [String]] = [:]
    package var groupDefaults: [String: RequestDefaults] = [:]

    package init(
        rules: [NamedRule] = [], projects: ProjectList? = nil, clusters: [String: String] = [:],
        crossOrigin: CrossOriginPolicy = CrossOriginPolicy()
    ) {
        self.rules = rules
        self.projects = projects
        self.clusters = clusters
        self.crossOrigin = crossOrigin
    }
}

extension HTTPCall {
    /// Writes the CORS headers that let the calling page read the response and all its headers.
    func writeAllowedOrigin(to sink: any ResponseSink) {
        guard let allowedOrigin else { return }
        sink.field("Access-Control-Allow-Origin", allowedOrigin)
        sink.field("Access-Control-Expose-Headers", "*")
        if allowedOrigin != "*" { sink.field("Vary", "Origin") }
    }
}

extension NodeAPI {
    /// Responds to a CORS preflight. Accepts any path, so that the page itself receives the error for a wrong one.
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
            $0.field("Access-Control-Max-Age", CrossOriginPolicy.maxAgeSeconds)
            call.fields($0)
        }
    }
}
