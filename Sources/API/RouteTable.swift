import Glibc
import Routing
import Transport

/// The properties of a route that determine a request's error format, trace and log lines.
package struct RouteKind: Sendable {
    var dialect = Dialect.openAI
    /// The kind of inference that the route runs; nil if it runs none.
    package var inference: InferenceRoute?
}

extension RouteKind {
    package init(_ route: InferenceRoute) { self.init(dialect: route.dialect, inference: route) }
}

extension InferenceRoute {
    /// The `route` label in metrics.
    var metricLabel: String { "\(self)" }
}

/// One path of the API port, with its allowed methods.
package final class Route: Sendable {
    package typealias Handler = @Sendable (HTTPCall) async throws(APIError) -> Void

    struct Operation: Sendable {
        let method: HTTPMethod
        /// The method's handler; nil forwards the request to a model unchanged.
        let handler: Handler?
        let description: @Sendable () -> OperationDescription
    }

    let name: String
    /// The path template, as in `/openapi.json`: `/v1/files/{id}/content`.
    let template: String
    /// The template before its parameter, the parameter's name, and what follows it: `/v1/files/`, `id`, `/content`.
    let path: String
    let parameter: String?
    let tail: String
    /// The lowest role that may call the route; nil if it needs no token.
    let role: Role?
    let kind: RouteKind
    let operations: [Operation]

    init(_ name: String, _ template: String, role: Role?, kind: RouteKind, operations: [Operation] = []) {
        let parts = template.split(maxSplits: 2, omittingEmptySubsequences: false) { $0 == "{" || $0 == "}" }.map(
            String.init)
        (path, parameter, tail) = parts.count == 3 ? (parts[0], parts[1], parts[2]) : (template, nil, "")
        (self.name, self.template, self.role, self.kind, self.operations) = (name, template, role, kind, operations)
    }

    func adding(_ operation: Operation) -> Route {
        Route(name, template, role: role, kind: kind, operations: operations + [operation])
    }

    /// Whether the route is served only on the operator port, if one is configured.
    var isForOperators: Bool { path == "/metrics" || path.hasPrefix("/mesh/") }

    /// The value of the path parameter in a request's path, percent-decoded.
    func argument(in requestPath: String) -> String {
        let argument = requestPath.utf8.dropFirst(path.utf8.count).dropLast(tail.utf8.count)
        return decodePercent(argument) ?? String(decoding: argument, as: UTF8.self)
    }

    /// GET routes answer HEAD too.
    func operation(_ method: HTTPMethod) -> Operation? {
        let wanted = method == .head ? .get : method
        return operations.first { $0.method == wanted }
    }

    /// The value of the `Allow` header.
    var allowedMethods: String {
        [HTTPMethod.get, .head, .post, .delete].filter { operation($0) != nil }.map { "\($0)".uppercased() }
            .joined(separator: ", ")
    }

    fileprivate func matches(_ bytes: UnsafeRawBufferPointer) -> Bool {
        let fixedCount = path.utf8.count + tail.utf8.count
        guard parameter == nil ? bytes.count == fixedCount : bytes.count > fixedCount, let start = bytes.baseAddress else {
            return false
        }
        func hasText(_ text: String, at offset: Int) -> Bool {
            var text = text
            return text.withUTF8 { text in text.baseAddress.map { memcmp(start + offset, $0, text.count) == 0 } ?? true }
        }
        return hasText(path, at: 0) && (parameter == nil || hasText(tail, at: bytes.count - tail.utf8.count))
    }
}

/// Finds the route of a path. The order of registration does not matter: the most specific route wins.
package struct RouteTable: Sendable {
    /// Fixed paths come first, starting with inference because it is the busiest; then longer prefixes, then longer suffixes.
    package let routes: [Route]

    init(_ routes: [Route]) {
        func rank(_ route: Route) -> (Int, Int, Int) {
            guard route.parameter != nil else { return (0, route.kind.inference == nil ? 1 : 0, 0) }
            return (1, -route.path.utf8.count, -route.tail.utf8.count)
        }
        self.routes = routes.sorted { rank($0) < rank($1) }
    }

    package func find(_ path: UnsafeRawBufferPointer) -> Route? { routes.first { $0.matches(path) } }

    private func find(_ path: String) -> Route? {
        var path = path
        return path.withUTF8 { find(UnsafeRawBufferPointer($0)) }
    }

    /// Finds the intended route and canonical path for a path with an extra slash, or with `/v1` missing or doubled. Azure's `/openai` prefix is
    /// ignored. Only user routes are corrected, because a proxy in front of the node may block the others by path.
    package func correct(_ path: String) -> (route: Route, path: String)? {
        var parts = path.split(separator: "/")[...]
        if parts.first == "openai" { parts.removeFirst() }
        while parts.first == "v1" { parts.removeFirst() }
        let rest = parts.joined(separator: "/")
        for start in ["/v1/", "/", "/openai/"] {
            if let route = find(start + rest), route.role == .user { return (route, start + rest) }
        }
        return nil
    }
}
