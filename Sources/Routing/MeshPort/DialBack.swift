import Base
import CLinux
import Gossip
import Transport

/// Dials back a node that asks whether it is reachable from here.
///
/// The requester cannot choose the target freely, or this node could be used to scan its own network. The target is the mesh address in the
/// requester's signed record, or else the source address of its connection with the port that it names. Since the requester writes that record,
/// it learns only whether it answered there itself. Every other outcome gets the same result after the same delay.
public final class DialBack: Sendable {
    /// The outcome. The raw value is sent on the wire.
    public enum Result: String, Sendable, Codable, CaseIterable {
        /// The requester answered and authenticated with its certificate.
        case reached
        /// The requester was not reached.
        case refused
    }

    public struct Limits: Sendable {
        /// Maximum dials per minute, for one node and in total.
        public var perNode = 6
        public var perMinute = 60
        /// Timeout of one dial, in nanoseconds.
        public var timeout: UInt64 = 5_000_000_000
        public init() {}
    }

    private let secured: TLSSource
    private let dialPath: @Sendable (String) -> DialPath
    private let limits: Limits
    private let counts = Locked(DialCounts())

    private struct DialCounts {
        /// When the counts reset, in monotonic nanoseconds.
        var until: UInt64 = 0
        var total = 0
        var byNode: [NodeID: Int] = [:]
    }

    /// - Parameters:
    ///   - secured: the TLS configuration for outgoing links.
    ///   - dialPath: returns how to reach a host, directly or through a proxy.
    public init(
        securedBy secured: TLSSource, dialPath: @escaping @Sendable (String) -> DialPath = { _ in .direct },
        limits: Limits = Limits()
    ) {
        self.secured = secured
        self.dialPath = dialPath
        self.limits = limits
    }

    /// Whether the rate limits allow another dial for a node now. If so, counts it.
    func admits(_ node: NodeID, now: UInt64) -> Bool {
        counts.withLock { counts in
            if now >= counts.until { counts = DialCounts(until: now &+ 60_000_000_000) }
            guard counts.total < limits.perMinute, counts.byNode[node, default: 0] < limits.perNode else { return false }
            counts.total += 1
            counts.byNode[node, default: 0] += 1
            return true
        }
    }

    /// The address to dial, or nil if neither the record nor the connection gives one.
    ///
    /// - Parameters:
    ///   - record: the mesh URL in the node's signed record.
    ///   - source: the source address of its connection.
    ///   - port: the port that it claims to listen on.
    static func target(record: String?, source: SocketAddress?, port: Int?) -> HostAndPort? {
        if let record {
            let bare = record.hasPrefix("https://") ? String(record.dropFirst(8)) : record
            return HostAndPort(bare.hasSuffix("/") ? String(bare.dropLast()) : bare)
        }
        guard let source, let port, let number = UInt16(exactly: port), number > 0 else { return nil }
        return HostAndPort(host: source.host, port: number)
    }

    /// Performs a TLS handshake with `target` and checks the peer's identity.
    func dial(_ target: HostAndPort, expecting node: NodeID, _ worker: WorkerContext) async -> Result {
        let respondAt = mesh_monotonic_ns() &+ limits.timeout &+ Self.reserve
        if await reaches(node, at: target, worker.pool) { return .reached }
        let now = mesh_monotonic_ns()
        if now < respondAt { await Alarm(loop: worker.loop).sleep(nanoseconds: respondAt - now) }
        return .refused
    }

    /// Margin after the timeout by which every attempt has ended, in nanoseconds.
    private static let reserve: UInt64 = 250_000_000

    private func reaches(_ node: NodeID, at target: HostAndPort, _ pool: ConnectionPool) async -> Bool {
        var settings = Upstream.Settings()
        settings.connectTimeout = limits.timeout
        let upstream = Upstream(target: target, securedBy: secured, settings: settings, dialPath: dialPath(target.host))
        do throws(TransportError) {
            let connection = try await pool.acquire(
                upstream, fresh: true, deadline: mesh_monotonic_ns() &+ limits.timeout)
            defer { connection.stream.close() }
            return connection.stream.peerIdentity as? NodeID == node
        } catch { return false }
    }
}

extension MeshPort {
    private struct DialBackRequest: Decodable { var port: Int? }

    /// The response: `result`, `dialled` (the address), `at` (this node's clock, in milliseconds since 1970) and optionally `software`.
    public struct DialBackResponse: Codable, Sendable, Equatable {
        public var result: DialBack.Result
        public var dialled: String
        public var at: UInt64
        public var software: String?
    }

    func serveDialBack(_ exchange: HTTPExchange, _ peer: NodeID) async {
        guard let dialBack else {
            return await sendError(exchange, 404, "unknown_route", "this node does not support dial-back")
        }
        let request: DialBackRequest
        do throws(HTTPSyntaxError) {
            let range = try await exchange.readBody(limit: 256)
            guard let body = JSONCoding.decode(DialBackRequest.self, exchange.headBytes[range])
            else {
                return await sendError(exchange, 400, "bad_body", "invalid body: expected a JSON object with a port")
            }
            request = body
        } catch { return await sendError(exchange, error.status, "bad_body", error.reason) }
        let known = state.view.mesh[peer].flatMap { $0.state == .left ? nil : $0.identity?.mesh }
        guard let target = DialBack.target(record: known, source: exchange.stream.remoteAddress, port: request.port) else {
            return await sendError(exchange, 400, "bad_body", "no port to dial in your node record or in the request")
        }
        guard dialBack.admits(peer, now: mesh_monotonic_ns()) else {
            return await sendError(exchange, 429, "too_many", "too many dial-back requests: try again in a minute")
        }
        let result = await dialBack.dial(target, expecting: peer, exchange.worker)
        let response = DialBackResponse(
            result: result, dialled: target.description, at: mesh_realtime_ns() / 1_000_000,
            software: state.view.mesh[state.me]?.identity?.software)
        guard let body = JSONCoding.encode(response) else {
            return await sendError(exchange, 500, "internal", "cannot encode the response")
        }
        await exchange.respond(status: 200, contentType: "application/json", body: body)
    }
}
