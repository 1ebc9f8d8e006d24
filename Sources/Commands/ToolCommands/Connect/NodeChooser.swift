import APITypes
import Base
import ClientCommands
import Configuration
import OperatingSystem
import Transport

/// Tracks the federation's nodes and picks the nearest. Probes them only while there are requests. Confined to its event loop.
final class NodeChooser {
    private(set) var federation: KnownFederation
    private(set) var nodes: [EntryNode] = []
    var inFlightCount = 0
    private let connector: Connector
    private let context: WorkerContext
    private var current: EntryNode?
    private var probeTicker: Ticker?
    /// Times in wall-clock seconds, because that clock keeps running while the machine is suspended.
    private var usedAt = 0
    private var probedAllAt = 0
    private lazy var tls = try? TLSContext.client(caFile: Environment.value("MESHNODE_CA"))

    static let maxNodes = 256
    private static let probeAllSeconds = 30
    private static let probeIntervalNanoseconds: UInt64 = 2_000_000_000

    init(_ connector: Connector, _ context: WorkerContext) {
        self.connector = connector
        self.context = context
        federation = connector.federation
        adopt(federation.nodes)
    }

    // MARK: Choosing

    /// Returns the best node that satisfies `isAllowed`. If none is known to be reachable, probes them all again.
    func choose(where isAllowed: (EntryNode) -> Bool) async -> EntryNode? {
        noteActivity()
        if let node = ranked.first(where: isAllowed) { return node }
        for node in nodes where isAllowed(node) { startProbe(node) }
        await wait { ranked.contains(where: isAllowed) }
        return ranked.first(where: isAllowed)
    }

    /// Probes all nodes, and waits for slow ones only as long as no other has responded.
    func probeAll() async {
        noteActivity()
        for node in nodes { startProbe(node) }
        let graceEnd = context.loop.now + 1_000_000_000
        await wait { context.loop.now > graceEnd && !ranked.isEmpty }
    }

    /// The usable nodes, best first. The current node stays first until another is clearly nearer.
    var ranked: [EntryNode] {
        func rank(_ node: EntryNode) -> (Int, Double) {
            let seconds = node.roundTripSeconds ?? .infinity
            return (
                node.rejectsUserUntil > context.loop.now ? 2 : node.state == .draining ? 1 : 0,
                node === current ? seconds * 0.8 - 0.005 : seconds
            )
        }
        return nodes.filter { exclusion(of: $0) == nil }.sorted { rank($0) < rank($1) }
    }

    func isHome(_ node: EntryNode) -> Bool { node.listed.site == federation.homeSite }

    /// Why a node is not used.
    func exclusion(of node: EntryNode) -> String? {
        if node.problem != nil || isHome(node) { return node.problem }
        if federation.hasDataRules { return "the data rules of \(federation.homeSite) may not apply there" }
        if connector.tokens.explicitToken == nil || node.knowsToken == true { return nil }
        return "it does not know this token, or the token is not random enough to ask"
    }

    func recordSuccess(_ node: EntryNode) {
        if node !== current { connector.log.info("using \(node.name) at \(node.url)") }
        current = node
        node.hasAcceptedToken = true
    }

    func recordFailure(_ node: EntryNode, _ reason: String) {
        node.state = .unavailable(reason)
        node.discardConnections()
        // The network may have changed, so probe all nodes again.
        probedAllAt = 0
    }

    // MARK: Probing

    private func wait(until isDone: () -> Bool) async {
        let alarm = Alarm(loop: context.loop)
        let deadline = context.loop.now + 4 * EntryNode.probeTimeoutNanoseconds
        while !isDone(), nodes.contains(where: \.isBeingProbed), context.loop.now < deadline {
            await alarm.sleep(nanoseconds: 5_000_000)
        }
    }

    private func noteActivity() {
        let now = Int(wallSeconds())
        if abs(now - usedAt) > 2 * Self.probeAllSeconds { for node in nodes { node.discardConnections() } }
        usedAt = now
        if abs(now - probedAllAt) > Self.probeAllSeconds {
            probedAllAt = now
            for node in nodes { startProbe(node) }
        }
        guard probeTicker == nil else { return }
        probeTicker = Ticker(loop: context.loop, every: Self.probeIntervalNanoseconds) { [unowned self] in
            for node in nodes where node === current || !node.inFlight.isEmpty { startProbe(node) }
            if inFlightCount == 0 { probeTicker = nil }
            return inFlightCount > 0
        }
    }

    private func startProbe(_ node: EntryNode) {
        guard !node.isBeingProbed else { return }
        node.isBeingProbed = true
        let (connector, url) = (connector, node.url)
        connector.worker.spawn { context in await connector.chooser(on: context).probe(url) }
    }

    private func probe(_ url: String) async {
        guard let node = nodes.first(where: { $0.url == url }) else { return }
        defer { node.isBeingProbed = false }
        let challenge =
            node.knowsToken != nil || isHome(node)
            ? nil : connector.tokens.provableToken.map { TokenChallenge(token: $0, api: url) }
        var mayRetry = node.problem == nil
        while true {
            do throws(TransportError) {
                let (discovery, isReady) = try await node.discover(challenge, by: context.pool)
                guard discovery.federation == federation.name, discovery.site == node.listed.site else {
                    node.state = .unavailable("another site's node answers there")
                    return
                }
                if let challenge { node.knowsToken = discovery.proof == challenge.proof }
                node.state = isReady && !discovery.draining && !discovery.cutOff ? .ready : .draining
                if isReady { updateNodes(discovery, from: node) }
                return
            } catch {
                node.discardConnections()
                if exchange(&mayRetry, with: false) { continue }
                node.state = .unavailable(error.message)
                // A node that is shutting down refuses connections but still finishes its requests.
                if !error.message.hasSuffix("refused") { node.failSilentRequests(error.message) }
                return
            }
        }
    }

    // MARK: The list of nodes

    /// Updates the node list. The home site is trusted. Other sites can add nodes only while the home site is unreachable, and never nodes of the
    /// home site.
    private func updateNodes(_ discovery: NodeDiscovery, from source: EntryNode) {
        let before = federation
        let listed = Array(discovery.nodes.prefix(Self.maxNodes))
        if isHome(source) {
            federation.hasDataRules = discovery.dataRules
            let retained = nodes.filter {
                $0.url == federation.homeURL || $0.problem == nil || $0.isBeingProbed || !$0.inFlight.isEmpty
            }
            adopt(retained.map(\.listed) + listed)
        } else if !nodes.contains(where: { isHome($0) && $0.problem == nil }) {
            adopt(federation.nodes + listed.filter { $0.site != federation.homeSite })
        }
        for node in nodes where !before.nodes.contains(node.listed) { startProbe(node) }
        if federation != before { connector.save(federation) }
    }

    private func adopt(_ all: [NodeDiscovery.Node]) {
        guard let home = WebAddress(federation.homeURL) else { return }
        var addresses: Set<String> = []
        let adopted = all.compactMap { listed -> EntryNode? in
            // A remote node's loopback address would reach something else on this machine, and tokens must not cross a network unencrypted unless
            // the user chose that.
            guard let address = WebAddress(listed.api), home.isLoopback || !address.isLoopback,
                address.scheme == "https" || (home.scheme == "http" && home.isLoopback == address.isLoopback),
                addresses.count < Self.maxNodes, addresses.insert(listed.api).inserted
            else { return nil }
            if let known = nodes.first(where: { $0.url == listed.api }) { return known }
            guard address.scheme == "http" || tls != nil else { return nil }
            return EntryNode(
                listed, address, tls: address.scheme == "https" ? tls : nil, dialPath: Self.dialPath(to: address))
        }
        nodes = adopted.sorted { $0.url < $1.url }
        federation.nodes = nodes.map(\.listed)
    }

    /// Chooses a direct or proxied connection from `HTTPS_PROXY` and `NO_PROXY`, like the other commands.
    private static func dialPath(to address: WebAddress) -> DialPath {
        func variable(_ name: String) -> String? { Environment.value(name) ?? Environment.value(name.lowercased()) }
        guard address.scheme == "https", variable("NO_PROXY") != "*",
            let text = variable("HTTPS_PROXY") ?? variable("ALL_PROXY"),
            case let parts = text.trimmingPrefix("http://").split(separator: "@"),
            let proxy = WebAddress("http://\(parts.last ?? "")")
        else { return .direct }
        let login = parts.dropLast().flatMap { $0.split(separator: ":", maxSplits: 1) }.compactMap { decodePercent($0.utf8) }
        let bypass = (variable("NO_PROXY") ?? "").split { $0 == "," || $0 == " " }.flatMap { ["\($0)", ".\($0)"] }
        return HTTPProxy(
            address: HostAndPort(host: proxy.host, port: proxy.port),
            credentials: login.count == 2 ? HTTPProxy.Credentials(user: login[0], password: login[1]) : nil,
            bypass: HTTPProxy.Bypass.loopback + bypass.compactMap(HTTPProxy.Bypass.init)
        ).dialPath(to: address.host)
    }
}

/// A node that `meshnode connect` may send requests to. Confined to its event loop.
final class EntryNode {
    enum State: Equatable {
        case ready
        /// The node responds, but is used only if no other does.
        case draining
        case unavailable(String)
    }

    let url: String
    let address: WebAddress
    let listed: NodeDiscovery.Node
    private(set) var upstream: Upstream
    var state = State.unavailable("not probed yet")
    var roundTripSeconds: Double?
    /// Until when the node is assumed to reject this user, in monotonic nanoseconds.
    var rejectsUserUntil: UInt64 = 0
    var hasAcceptedToken = false
    var isBeingProbed = false
    /// Whether the node has proved that it knows the given token, or nil if it has not been challenged.
    var knowsToken: Bool?
    /// The connections of in-flight requests, and when each last received data.
    var inFlight: [ObjectIdentifier: (stream: Stream, lastContactAt: UInt64)] = [:]

    static let probeTimeoutNanoseconds: UInt64 = 3_000_000_000

    init(_ listed: NodeDiscovery.Node, _ address: WebAddress, tls: TLSContext?, dialPath: DialPath) {
        self.listed = listed
        self.address = address
        url = listed.api
        var settings = Upstream.Settings()
        settings.connectTimeout = Self.probeTimeoutNanoseconds
        settings.idleConnections = 16
        upstream = Upstream(
            target: HostAndPort(host: address.host, port: address.port), tls: tls, settings: settings,
            dialPath: dialPath)
    }

    var name: String { "\(listed.site)/\(listed.node)" }
    var problem: String? { if case .unavailable(let reason) = state { reason } else { nil } }

    /// Discards pooled connections, which may belong to a network that this machine has left.
    func discardConnections() {
        upstream = Upstream(
            target: upstream.target, securedBy: upstream.secured, settings: upstream.settings, dialPath: upstream.dialPath)
    }

    /// Fetches the node's identity and measures the round-trip time. No token is sent.
    func discover(_ challenge: TokenChallenge?, by pool: ConnectionPool) async throws(TransportError) -> (
        NodeDiscovery, isReady: Bool
    ) {
        let body = try await get(NodeDiscovery.path + (challenge.map { "?challenge=\($0.question)" } ?? ""), by: pool).body
        guard let discovery = try? NodeDiscovery.read(body, from: url) else {
            throw TransportError(
                .protocolViolation, "something else answers there: does this network require a login in a browser?")
        }
        var (shortest, isReady) = (UInt64.max, false)
        for _ in 0..<2 {
            let startedAt = pool.loop.now
            isReady = try await get("/readyz", by: pool).status != 503
            shortest = min(shortest, pool.loop.now - startedAt)
        }
        roundTripSeconds = Double(shortest) / 1e9
        return (discovery, isReady)
    }

    func get(_ path: String, token: String? = nil, by pool: ConnectionPool)
        async throws(TransportError) -> BufferedHTTPResponse
    {
        try await pool.request(
            upstream, target: address.path + path, fields: token.map { [("Authorization", "Bearer \($0)")] } ?? [],
            limit: NodeDiscovery.maxDocumentBytes, deadline: pool.loop.now + Self.probeTimeoutNanoseconds,
            checkPeer: { fresh in
                failSilentRequests("this machine's address has changed") {
                    $0.remoteAddress == fresh.remoteAddress && $0.localAddress?.bytes != fresh.localAddress?.bytes
                }
            })
    }

    /// Fails in-flight requests that have stopped receiving data. TCP would take minutes to time out.
    func failSilentRequests(_ reason: String, where isLost: (Stream) -> Bool = { _ in true }) {
        for (stream, lastContactAt) in inFlight.values
        where stream.now - lastContactAt > Self.probeTimeoutNanoseconds && isLost(stream) {
            stream.fail(TransportError(.connectionLost, reason))
        }
    }
}
