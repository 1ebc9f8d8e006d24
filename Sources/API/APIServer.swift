import APITypes
import Base
import Configuration
import Dialects
import Glibc
import LocalModels
import OperatingSystem
import Routing
import ServerProfiles
import Synchronization
import Transport

/// The API port: finds a request's route, checks the caller's role, and calls the route's handler.
package final class APIServer: HTTPHandler {
    private let api: NodeAPI
    private let table: RouteTable
    private let metrics: RequestMetrics

    /// Serves the registry's routes and `/openapi.json`, and hands the finished registry to `api`.
    package init(_ api: NodeAPI, _ registry: Registry) {
        var registry = registry
        let document = OpenAPIDocument.Cache(api: api)
        registry.route(
            "openAPI", .get, "/openapi.json", role: nil, handler: document.send,
            .init(.node, "This description (OpenAPI 3.1)", response: ["openapi": .text]))
        self.api = api
        table = RouteTable(registry.routes)
        metrics = RequestMetrics(table.routes, api: api)
        registry.metrics.insert(metrics.add, at: 0)
        api.registry.replace(with: registry)
    }

    package func refused(_ error: TransportError, from address: SocketAddress?) {
        let outcome = error.wasRejected ? "refused" : "failed"
        api.log.info("API connection from \(address?.description ?? "unknown") \(outcome): \(error.message)")
    }

    @inline(__always)
    package func handle(_ exchange: HTTPExchange) async { await handle(exchange, isForUsers: false) }

    /// - Parameter isForUsers: whether the request arrived on a port that does not serve the operator routes.
    @inline(__always)
    fileprivate func handle(_ exchange: HTTPExchange, isForUsers: Bool) async {
        api.inFlight.add(1, ordering: .relaxed)
        if let route = exchange.withPath({ table.find($0) }), route.parameter == nil, let inference = route.kind.inference {
            await infer(exchange, route, inference)
        } else {
            await dispatch(exchange, isForUsers: isForUsers)
        }
        api.inFlight.subtract(1, ordering: .relaxed)
    }

    /// Serves the busiest routes. Apart from `dispatch`, because a call that reaches no handler cannot escape and needs no allocation.
    @inline(never)
    private func infer(_ exchange: HTTPExchange, _ route: Route, _ inference: InferenceRoute) async {
        let call = HTTPCall(exchange, entry: api.entry)
        do throws(APIError) {
            if try await admit(call, at: route, isForUsers: false) != nil { try await api.handleUnchanged(call, inference) }
        } catch {
            await api.reject(call, error)
        }
        count(call)
    }

    @inline(never)
    private func dispatch(_ exchange: HTTPExchange, isForUsers: Bool) async {
        let call = HTTPCall(exchange, entry: api.entry)
        do throws(APIError) {
            let operation = try await admit(call, at: nil, isForUsers: isForUsers)
            if let handler = operation?.handler {
                try await handler(call)
            } else if operation != nil, let inference = call.kind.inference {
                try await api.handleUnchanged(call, inference)
            }
        } catch {
            await reject(call, error)
        }
        count(call)
    }

    /// Sends an error. A client that takes this node for an inference server gets it in the form that it can show.
    @inline(never)
    private func reject(_ call: HTTPCall, _ error: APIError) async {
        let exchange = call.exchange
        guard error.code == "unknown_route",
            let answer = ServerKinds.answerToOwnClient(path: exchange.path, userAgent: exchange.text(.userAgent) ?? "")
        else { return await api.reject(call, error) }
        await call.sink.respond(status: answer.status, contentType: "application/json", body: answer.json) {
            call.fields($0)
        }
    }

    /// Checks a request's origin, route and caller.
    ///
    /// - Parameter known: the request's route, if it was already found.
    /// - Returns: nil for a CORS preflight, which has been answered.
    @inline(__always)
    private func admit(_ call: HTTPCall, at known: Route?, isForUsers: Bool) async throws(APIError) -> Route.Operation? {
        let exchange = call.exchange
        if exchange.request.head.first(.origin) != nil, try await answerIfPreflight(call) { return nil }
        let route = if let known { known } else { try route(of: call) }
        let operation = try enter(call, route, isForUsers: isForUsers)
        if let role = route.role { try await api.authorize(call, role, route.path) }
        if exchange.request.head.first(.contentEncoding) != nil { try refuseCompressed(exchange) }
        if exchange.request.head.hasStrayMeshField { try checkMeshHeaders(exchange) }
        return operation
    }

    /// Checks the origin of a browser's request.
    @inline(never)
    private func answerIfPreflight(_ call: HTTPCall) async throws(APIError) -> Bool {
        guard let origin = call.exchange.text(.origin) else { return false }
        call.allowedOrigin = api.policy.current.crossOrigin.allowed(origin)
        guard call.exchange.request.head.method == .options else { return false }
        try await api.answerPreflight(call, from: origin)
        return true
    }

    /// Records a request that has been answered.
    @inline(never)
    private func count(_ call: HTTPCall) {
        let inference = call.canonicalRoute ?? call.kind.inference
        if let inference { api.ended(call, inference, isSecure: call.exchange.stream.isSecure) }
        metrics.count(inference, call.route, status: call.exchange.status)
    }

    /// Checks that this port serves a route, and that the route allows the request's method.
    @inline(never)
    private func enter(_ call: HTTPCall, _ route: Route, isForUsers: Bool) throws(APIError) -> Route.Operation {
        if isForUsers, route.kind.inference == nil, route.isForOperators {
            throw APIError(404, code: "unknown_route", "\(route.path) is served on this node's admin port (`listen.admin`)")
        }
        (call.route, call.kind) = (route, route.kind)
        guard let operation = route.operation(call.exchange.request.head.method) else {
            if let refusal = APIError(webSocketOffer: call.exchange) { throw refusal }
            throw APIError(
                405, code: "method_not_allowed", "\(route.template) takes \(route.allowedMethods) only",
                allow: route.allowedMethods)
        }
        if route.kind.inference != nil { api.beginTrace(call) }
        return operation
    }

    @inline(never)
    private func route(of call: HTTPCall) throws(APIError) -> Route {
        let found = call.exchange.withPath { path in
            table.find(path).map {
                (route: $0, isExact: $0.parameter == nil || $0.role != .user || !Self.hasStraySlash(path))
            }
        }
        if let found, found.isExact { return found.route }
        let path = call.exchange.path
        if let (route, corrected) = table.correct(path) {
            call.path = corrected
            return route
        }
        if let found { return found.route }
        if path == "/", asksForPage(call.exchange), let page = table.find(NodeAPI.userPagePath) { return page }
        let hint = nearest(path, among: table.routes.filter { $0.parameter == nil }.map(\.path))
        throw APIError(
            404, code: "unknown_route", "no route \(path.prefix(200))\(hint.map { "; did you mean \($0)?" } ?? "")")
    }

    /// Whether a browser is navigating. For programs, `/` is no route.
    private func asksForPage(_ exchange: HTTPExchange) -> Bool {
        api.servesUserPage.current && [.get, .head].contains(exchange.request.head.method)
            && exchange.text(named: "accept")?.contains("text/html") == true
    }

    /// Object names may contain slashes, but not a trailing or doubled one.
    private static func hasStraySlash(_ path: UnsafeRawBufferPointer) -> Bool {
        let slash = UInt8(ascii: "/")
        return path.last == slash || zip(path, path.dropFirst()).contains { $0 == slash && $1 == slash }
    }

    @inline(never)
    private func checkMeshHeaders(_ exchange: HTTPExchange) throws(APIError) {
        try MeshHeaders.check(exchange.request, forwarded: api.settings.forwardedHeaders)
    }

    @inline(never)
    private func refuseCompressed(_ exchange: HTTPExchange) throws(APIError) {
        let codings = exchange.texts(.contentEncoding).joined(separator: ", ")
        guard !codings.isEmpty, codings.lowercased() != "identity" else { return }
        throw APIError(
            415, code: "unsupported_content_encoding", parameter: "Content-Encoding",
            "the body is compressed (\(codings.prefix(100))), which is not supported: send it uncompressed, without Content-Encoding"
        )
    }
}

/// The API port of a node with a separate operator port. It serves all but the operator routes.
package struct UsersPort: HTTPHandler {
    package let server: APIServer

    package init(server: APIServer) {
        self.server = server
    }

    @inline(__always)
    package func handle(_ exchange: HTTPExchange) async { await server.handle(exchange, isForUsers: true) }

    package func refused(_ error: TransportError, from address: SocketAddress?) { server.refused(error, from: address) }
}

/// Counts requests by route and status class since startup. Each request costs one relaxed atomic addition.
private struct RequestMetrics: Sendable {
    private static let classes = 6

    private let api: NodeAPI
    /// The label of each row: the inference routes in the order of their raw values, the other routes, and `unknown`.
    private let names: [String]
    private let rows: [String: Int]
    private let counts: [SharedCounter]

    init(_ routes: [Route], api: NodeAPI) {
        self.api = api
        let others = Set(routes.filter { $0.kind.inference == nil }.map(\.name)).sorted()
        names = InferenceRoute.allCases.map(\.metricLabel) + others + ["unknown"]
        rows = Dictionary(zip(names, names.indices)) { first, _ in first }
        counts = (0..<names.count * Self.classes).map { _ in SharedCounter() }
    }

    func count(_ inference: InferenceRoute?, _ route: @autoclosure () -> Route?, status: Int) {
        let row = inference.map { Int($0.rawValue) } ?? route().flatMap { rows[$0.name] } ?? names.count - 1
        counts[row * Self.classes + min(max(status / 100, 0), Self.classes - 1)].add()
    }

    func add(to page: inout MetricsPage) {
        page.family(.counter, "meshnode_requests_total", "Requests answered, by route and status class.") { series in
            for (index, count) in counts.map(\.value).enumerated() where count > 0 {
                let (row, column) = index.quotientAndRemainder(dividingBy: Self.classes)
                series.add(["route": names[row], "status": column == 0 ? "none" : "\(column)xx"], count)
            }
        }
        page.gauge("meshnode_requests_in_flight", "Requests being served.", api.inFlightCount)
        page.gauge(
            "meshnode_requests_waiting", "Requests that wait: in a queue here or elsewhere, for a quota or a start.",
            api.waiting.count)
        page.gauge("meshnode_requests_waiting_limit", "Requests that may wait at once.", api.waiting.capacity)
    }
}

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
    package func argument(in requestPath: String) -> String {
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

    fileprivate func find(_ path: String) -> Route? {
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
