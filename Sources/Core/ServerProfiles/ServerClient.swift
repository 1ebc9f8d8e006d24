import Base
import Gossip
import Transport

/// A request that a node makes of a server for itself, and not for a user.
package struct ServerRequest: Sendable {
    /// Maximum size of the response to a poll.
    package static let maxPollBytes = 16 << 20

    /// Below the server's base URL, without its `/v1`.
    package let path: String
    /// Nil for a GET.
    package let body: [UInt8]?
    package var contentType = "application/json"
    /// In nanoseconds; nil for that of the client.
    package var timeout: UInt64?
    package var maxResponseBytes = maxPollBytes
    package var sendsKey = true

    package init(_ path: String, body: [UInt8]? = nil, timeout: UInt64? = nil) {
        self.path = path
        self.body = body
        self.timeout = timeout
    }

    /// A POST that only names a model.
    init(_ path: String, model: String, timeout: UInt64? = nil) {
        self.init(path, body: WireValue.members(["model": .string(model)]).json, timeout: timeout)
    }
}

/// Where the routes of a server are.
package struct ServerPaths: Sendable {
    /// What precedes its own routes, such as `/health`.
    package let base: String
    /// What takes the place of `/v1`.
    package let api: String
    package let query: SecretQuery?

    /// - Parameter isExact: whether OpenAI's routes follow `base` without `/v1`.
    package init(base: String, isExact: Bool, query: SecretQuery? = nil) {
        self.base = base
        self.query = query
        api = isExact ? base : base + "/v1"
    }

    /// The whole path of a route such as `/v1/models`.
    package func path(_ route: String) -> String {
        route.hasPrefix("/v1/") ? api + route.dropFirst("/v1".count) : base + route
    }

    /// What a request for a route names: its path, and the address's query.
    package func target(_ route: String) -> String { query?.appended(to: path(route)) ?? path(route) }
}

/// A profile's way to its server.
package protocol ServerClient {
    func send(_ request: ServerRequest) async throws(TransportError) -> BufferedHTTPResponse
    /// Tells the site's operators something about the server.
    func log(_ message: String)
}

extension ServerClient {
    func get(_ path: String) async throws(TransportError) -> BufferedHTTPResponse { try await send(ServerRequest(path)) }

    /// The JSON that the server has at a path, if any.
    func json(_ path: String) async throws(TransportError) -> WireValue? {
        let response = try await get(path)
        return await offLoop(.parsing(response.body.count)) { response.json }
    }

    /// Sends a GET that a busy server may answer late. Returns nil on timeout, which does not mean that the server is down.
    func getUnlessTimedOut(_ path: String) async throws(TransportError) -> BufferedHTTPResponse? {
        do throws(TransportError) { return try await get(path) } catch {
            guard error.code == .timedOut else { throw error }
            return nil
        }
    }

    /// Returns nil if the server closes the connection, as some do for a route that they lack.
    func sendUnlessClosed(_ request: ServerRequest) async throws(TransportError) -> BufferedHTTPResponse? {
        do throws(TransportError) { return try await send(request) } catch {
            guard error.code == .endOfStream || error.code == .connectionLost else { throw error }
            return nil
        }
    }

    /// Whether a route works for a model; nil if that is not known.
    ///
    /// - Parameter incomplete: a request that the server rejects before it runs anything.
    func supports(_ incomplete: ServerRequest) async throws(TransportError) -> Bool? {
        guard let response = try await sendUnlessClosed(incomplete) else { return nil }
        let text = String(decoding: response.body.prefix(2000), as: UTF8.self)
        switch response.status {
        // A 404 about the model means that the route exists.
        case 404: return text.contains("does not exist")
        case 405, 501: return false
        case 400, 422: return !text.contains("does not support")
        default: return nil
        }
    }

    /// Nil unless the response is a refusal of this node's certificate, which is then logged.
    func reading(ofCertificateRefusal response: BufferedHTTPResponse) -> ServerReading? {
        guard let refusal = CertificateRefusal(status: response.status, body: response.body) else { return nil }
        log("the server \(refusal.description): check backend.clientCertificate")
        return ServerReading(unlistedState: .failed, reason: "its server \(refusal.description)")
    }
}

extension BufferedHTTPResponse {
    /// Nil unless it is a success with JSON.
    var json: WireValue? { status == 200 ? try? WireJSON.parse(body) : nil }
}

extension WireValue {
    /// Servers write 0 for a size that they do not know.
    var positiveInteger: Int? { integer.flatMap { $0 > 0 ? $0 : nil } }
}
