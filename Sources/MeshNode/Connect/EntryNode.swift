import API
import Transport

/// A node that `meshnode connect` may send requests to. Stays on its loop.
final class EntryNode {
    enum State: Equatable {
        case ready
        /// It answers, but is used only if no other does.
        case draining
        case away(String)
    }

    let url: String
    let address: WebAddress
    let listed: NodeDiscovery.Node
    private(set) var upstream: Upstream
    var state = State.away("not asked yet")
    var roundTripSeconds: Double?
    /// Monotonic nanoseconds.
    var refusesUntil: UInt64 = 0
    var isBeingChecked = false
    /// Whether it has proved that it knows the given token; nil: it was not asked.
    var knowsToken: Bool?
    /// The connections of running requests, and when each last brought something.
    var running: [ObjectIdentifier: (stream: Stream, heardAt: UInt64)] = [:]

    static let checkNanoseconds: UInt64 = 3_000_000_000

    init(_ listed: NodeDiscovery.Node, _ address: WebAddress, tls: TLSContext?, way: Way) {
        self.listed = listed
        self.address = address
        url = listed.api
        var settings = Upstream.Settings()
        settings.connectTimeout = Self.checkNanoseconds
        settings.idleConnections = 16
        upstream = Upstream(
            target: HostPort(host: address.host, port: UInt16(address.port)), tls: tls, settings: settings, way: way)
    }

    var name: String { "\(listed.site)/\(listed.node)" }
    var problem: String? { if case .away(let why) = state { why } else { nil } }

    /// Stops using the connections that are kept: they may belong to a network that this machine has left.
    func forgetConnections() {
        upstream = Upstream(
            target: upstream.target, securedBy: upstream.secured, settings: upstream.settings, way: upstream.way)
    }

    /// Asks who it is and measures the way there. No token is sent.
    func ask(_ challenge: TokenChallenge?, by pool: ConnectionPool) async throws(TransportError) -> (
        NodeDiscovery, isReady: Bool
    ) {
        let body = try await get(NodeDiscovery.path + (challenge.map { "?challenge=\($0.question)" } ?? ""), by: pool).body
        guard let found = try? NodeDiscovery.read(body, from: url) else {
            throw TransportError(
                .protocolViolation, "something else answers there: does this network want a login in a browser?")
        }
        var (shortest, isReady) = (UInt64.max, false)
        for _ in 0..<2 {
            let began = pool.loop.now
            isReady = try await get("/readyz", by: pool).status != 503
            shortest = min(shortest, pool.loop.now - began)
        }
        roundTripSeconds = Double(shortest) / 1e9
        return (found, isReady)
    }

    func get(_ path: String, token: String? = nil, by pool: ConnectionPool)
        async throws(TransportError) -> HTTPAnswer
    {
        try await pool.request(
            upstream, target: address.path + path, fields: token.map { [("Authorization", "Bearer \($0)")] } ?? [],
            limit: NodeDiscovery.answerBytes, deadline: pool.loop.now + Self.checkNanoseconds,
            checkPeer: { fresh in
                endSilentRequests("this machine's address has changed") {
                    $0.remoteAddress == fresh.remoteAddress && $0.localAddress?.bytes != fresh.localAddress?.bytes
                }
            })
    }

    /// TCP would take minutes to give these up.
    func endSilentRequests(_ reason: String, where isLost: (Stream) -> Bool = { _ in true }) {
        for (stream, heardAt) in running.values where stream.now - heardAt > Self.checkNanoseconds && isLost(stream) {
            stream.fail(TransportError(.connectionLost, reason))
        }
    }
}
