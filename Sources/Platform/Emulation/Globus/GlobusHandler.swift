import Base
import CLinux
import Glibc
import Transport

/// The worker and settings of a running emulation, shared by all requests.
struct EmulationContext: Sendable {
    var settings: GlobusEmulationSettings
    var worker: Worker
    /// Monotonic nanoseconds.
    var startedAt: UInt64
    /// The file descriptor that receives the functions' output.
    var output: Int32
}

/// Reads requests, injects faults, responds, and logs each request.
final class GlobusHandler: HTTPHandler {
    /// The value of the `Server` header in every response.
    static let name = "meshnode-globus-emulation"
    /// Maximum body size in bytes. It is generous so that an oversized submission gets Compute's own error.
    private static let maxBodyBytes = 96 << 20

    private let emulation: EmulationContext

    init(_ emulation: EmulationContext) { self.emulation = emulation }

    func refused(_ error: TransportError, from address: SocketAddress?) {}

    func handle(_ exchange: HTTPExchange) async {
        let server = GlobusServer.of(exchange.worker, emulation)
        let streams = exchange.worker.attachment(InFlightStreams.self) { InFlightStreams() }
        let stream = exchange.stream
        streams.add(stream)
        defer { streams.remove(stream) }
        guard let request = await read(exchange) else {
            exchange.closesAfter = true
            return await send(.compute(413, "TASK_PAYLOAD_TOO_LARGE", "the body is too large or did not arrive"), exchange)
        }
        if request.segments.first == "emulation" { return await send(server.control(request), exchange) }
        let (route, isKnown) = GlobusRoute.find(request.method, request.segments)
        guard let route else {
            return await send(
                isKnown
                    ? .compute(405, "METHOD_NOT_ALLOWED", "The method is not allowed for the requested URL.")
                    : .compute(404, "NOT_FOUND", "The requested URL was not found."), exchange)
        }
        await serve(route, request, exchange, server)
    }

    private func serve(
        _ route: GlobusRoute, _ request: GlobusRequest, _ exchange: HTTPExchange, _ server: GlobusServer
    ) async {
        let (client, token) = server.client(request, route)
        let endpoint = request.segments.count > 3 && request.segments[1] == "endpoints" ? request.segments[2] : nil
        var entry = RequestLog.Entry(
            time: request.time, route: route.rawValue, client: client, token: token, endpoint: endpoint, status: 0, tasks: 0,
            isFault: true)
        if server.faults.down.contains(route.service) {
            server.log.add(entry)
            return exchange.stream.close()
        }
        var request = request
        let fault = server.faults.take(route, client: client, endpoint: endpoint)
        if let fault, fault.delaySeconds > 0 {
            await Alarm(loop: exchange.worker.loop).sleep(nanoseconds: UInt64(fault.delaySeconds * 1e9))
            (request.time, request.now) = server.compute.clock()
        }
        entry.isFault = fault != nil
        if fault?.disconnect == .before {
            server.log.add(entry)
            return exchange.stream.close()
        }
        var response: GlobusResponse
        if let fault, let status = fault.status {
            response = .compute(status, "EMULATED_FAULT", "injected fault")
            if let body = fault.body { response = GlobusResponse(status, body) }
            response.retryAfter = fault.retryAfterSeconds
        } else {
            response = server.respond(to: route, request, count: &entry.tasks)
        }
        if fault?.disconnect == .after {
            server.log.add(entry)
            return exchange.stream.close()
        }
        entry.status = response.status
        server.log.add(entry)
        await send(response, exchange)
    }

    private func send(_ response: GlobusResponse, _ exchange: HTTPExchange) async {
        await exchange.respond(status: response.status, contentType: response.contentType, body: response.body) {
            $0.field("Server", Self.name)
            if let seconds = response.retryAfter { $0.field("Retry-After", seconds) }
            if let location = response.location { $0.field("Location", location) }
            if response.status == 401 { $0.field("WWW-Authenticate", "Bearer") }
        }
    }

    /// Reads the whole request; nil if its body is too large or does not arrive.
    private func read(_ exchange: HTTPExchange) async -> GlobusRequest? {
        var body: [UInt8] = []
        do throws(HTTPSyntaxError) {
            let range = try await exchange.readBody(limit: Self.maxBodyBytes)
            body = Array(exchange.headBytes[range])
        } catch { return nil }
        let (method, query) = exchange.withHead { head, bytes in
            let target = bytes[head.target]
            let mark = target.firstIndex(of: UInt8(ascii: "?")).map { target.index(after: $0) } ?? target.endIndex
            return (String(decoding: bytes[head.methodRange], as: UTF8.self), Form.read(target[mark...]))
        }
        let path = exchange.path
        return GlobusRequest(
            method: method, path: path,
            segments: path.split(separator: "/", omittingEmptySubsequences: false).dropFirst().map(String.init),
            query: query, authorization: exchange.text(.authorization), accept: exchange.text(.accept), body: body,
            now: Double(mesh_realtime_ns()) / 1e9, time: Double(mesh_monotonic_ns() &- emulation.startedAt) / 1e9)
    }
}

/// A route of the emulated services; the raw value is its name in faults and in the log.
enum GlobusRoute: String, CaseIterable {
    case introspect, token, revoke, authorize, userinfo
    case scopes
    case createScope = "create_scope"
    case updateScope = "update_scope"
    case createClient = "create_client"
    case groups
    case version, endpoint, status
    case allowedFunctions = "allowed_functions"
    case register, function
    case deleteFunction = "delete_function"
    case submit
    case batchStatus = "batch_status"
    case task, taskgroup

    /// `auth`, `groups` or `compute`.
    var service: String {
        switch self {
        case .introspect, .token, .revoke, .authorize, .userinfo, .scopes, .createScope, .updateScope, .createClient: "auth"
        case .groups: "groups"
        default: "compute"
        }
    }

    /// Returns the route for a method and path, and whether the path exists for any method.
    static func find(_ method: String, _ segments: [String]) -> (route: GlobusRoute?, isKnownPath: Bool) {
        var isKnown = false
        for (candidate, pattern, route) in table where matches(segments, pattern) {
            isKnown = true
            if candidate == method { return (route, true) }
        }
        return (nil, isKnown)
    }

    private static func matches(_ segments: [String], _ pattern: [String]) -> Bool {
        segments.count == pattern.count && zip(segments, pattern).allSatisfy { $0 == $1 || ($1 == "*" && !$0.isEmpty) }
    }

    private static let table: [(String, [String], GlobusRoute)] = [
        ("POST", ["v2", "oauth2", "token", "introspect"], .introspect),
        ("POST", ["v2", "oauth2", "token"], .token),
        ("POST", ["v2", "oauth2", "token", "revoke"], .revoke),
        ("GET", ["v2", "oauth2", "authorize"], .authorize),
        ("GET", ["v2", "oauth2", "userinfo"], .userinfo),
        ("POST", ["v2", "oauth2", "userinfo"], .userinfo),
        ("GET", ["v2", "api", "scopes"], .scopes),
        ("POST", ["v2", "api", "clients", "*", "scopes"], .createScope),
        ("PUT", ["v2", "api", "scopes", "*"], .updateScope),
        ("POST", ["v2", "api", "clients"], .createClient),
        ("GET", ["v2", "groups", "my_groups"], .groups),
        ("GET", ["v2", "version"], .version),
        ("GET", ["v2", "endpoints", "*"], .endpoint),
        ("GET", ["v2", "endpoints", "*", "status"], .status),
        ("GET", ["v3", "endpoints", "*", "allowed_functions"], .allowedFunctions),
        ("POST", ["v3", "functions"], .register),
        ("GET", ["v2", "functions", "*"], .function),
        ("DELETE", ["v2", "functions", "*"], .deleteFunction),
        ("POST", ["v3", "endpoints", "*", "submit"], .submit),
        ("POST", ["v2", "batch_status"], .batchStatus),
        ("GET", ["v2", "tasks", "*"], .task),
        ("GET", ["v2", "taskgroup", "*"], .taskgroup),
    ]
}

/// A complete response from the emulation.
struct GlobusResponse: Sendable {
    var status: Int
    var body: [UInt8]
    var contentType: StaticString = "application/json; charset=utf-8"
    var location: String?
    var retryAfter: Int?

    init(_ status: Int, _ value: WireValue) {
        self.status = status
        body = Array(value.pythonJSON.utf8)
    }

    init(_ status: Int, text: String, contentType: StaticString) {
        self.status = status
        body = Array(text.utf8)
        self.contentType = contentType
    }

    static func ok(_ value: WireValue) -> GlobusResponse { GlobusResponse(200, value) }

    /// An error in OAuth format (RFC 6749 §5.2).
    static func oauth(_ status: Int, _ error: String, _ description: String? = nil) -> GlobusResponse {
        guard let description else { return GlobusResponse(status, ["error": .string(error)]) }
        return GlobusResponse(status, ["error": .string(error), "error_description": .string(description)])
    }

    /// An error in Globus Compute format, with both the old and the new field names.
    static func compute(_ status: Int, _ code: String, _ message: String) -> GlobusResponse {
        GlobusResponse(
            status,
            [
                "status": "Failed", "code": .string(code), "message": .string(message), "reason": .string(message),
                "error_args": [], "http_status_code": WireValue(status),
            ])
    }

    static func redirect(to location: String) -> GlobusResponse {
        var response = GlobusResponse(302, text: "", contentType: "text/plain; charset=utf-8")
        response.location = location
        return response
    }
}

/// A fully read request.
struct GlobusRequest {
    var method: String
    /// The path without the query.
    var path: String
    var segments: [String]
    var query: [(String, String)]
    var authorization: String?
    var accept: String?
    var body: [UInt8]
    /// Seconds since 1970.
    var now: Double
    /// Seconds since the emulation's start.
    var time: Double

    func parameter(_ name: String) -> String? { query.first { $0.0 == name }?.1 }

    var bearer: String? {
        guard let authorization, authorization.lowercased().hasPrefix("bearer ") else { return nil }
        return String(authorization.dropFirst(7))
    }
}

/// `application/x-www-form-urlencoded`, in bodies and queries.
enum Form {
    static let maxFields = 64

    static func read(_ bytes: some Collection<UInt8>) -> [(String, String)] {
        var fields: [(String, String)] = []
        for pair in bytes.split(separator: UInt8(ascii: "&")).prefix(maxFields) {
            let parts = pair.split(separator: UInt8(ascii: "="), maxSplits: 1, omittingEmptySubsequences: false)
            guard let name = decodePercent(parts[0], plusIsSpace: true) else { continue }
            fields.append((name, parts.count == 2 ? decodePercent(parts[1], plusIsSpace: true) ?? "" : ""))
        }
        return fields
    }
}
