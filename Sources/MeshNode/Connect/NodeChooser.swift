import API
import CLinux
import Transport

/// Knows the federation's nodes and which is nearest. It checks them only while there are requests. Stays on its loop.
final class NodeChooser {
    private(set) var federation: KnownFederation
    private(set) var nodes: [EntryNode] = []
    /// The number of running requests.
    var requests = 0
    private let connector: Connector
    private let context: WorkerContext
    private var current: EntryNode?
    private var watch: Ticker?
    /// Seconds by the calendar's clock, which runs on while the machine is suspended.
    private var usedAt = 0
    private var surveyedAt = 0
    private lazy var tls = try? Backends.context(caFile: Environment.value("MESHNODE_CA"))

    static let nodesLimit = 256
    private static let surveySeconds = 30
    private static let watchNanoseconds: UInt64 = 2_000_000_000

    init(_ connector: Connector, _ context: WorkerContext) {
        self.connector = connector
        self.context = context
        federation = connector.federation
        adopt(federation.nodes)
    }

    // MARK: Choosing

    /// The best node for which `isAllowed` holds. If none is known to answer, all are asked anew.
    func choose(where isAllowed: (EntryNode) -> Bool) async -> EntryNode? {
        wake()
        if let node = ranked.first(where: isAllowed) { return node }
        for node in nodes where isAllowed(node) { check(node) }
        await wait { ranked.contains(where: isAllowed) }
        return ranked.first(where: isAllowed)
    }

    /// Measures all nodes, and waits for the slow ones only while no other answers.
    func survey() async {
        wake()
        for node in nodes { check(node) }
        let soon = context.loop.now + 1_000_000_000
        await wait { context.loop.now > soon && !ranked.isEmpty }
    }

    /// The usable nodes, the best first. The one in use stays until another is clearly nearer.
    var ranked: [EntryNode] {
        func rank(_ node: EntryNode) -> (Int, Double) {
            let seconds = node.roundTripSeconds ?? .infinity
            return (
                node.refusesUntil > context.loop.now ? 2 : node.state == .draining ? 1 : 0,
                node === current ? seconds * 0.8 - 0.005 : seconds
            )
        }
        return nodes.filter { exclusion(of: $0) == nil }.sorted { rank($0) < rank($1) }
    }

    func isHome(_ node: EntryNode) -> Bool { node.listed.site == federation.homeSite }

    /// Why a node is not used.
    func exclusion(of node: EntryNode) -> String? {
        if node.problem != nil || isHome(node) { return node.problem }
        if federation.hasDataRules { return "the data rules of \(federation.homeSite) may not hold there" }
        return connector.tokens.given == nil || node.knowsToken == true ? nil : "it does not know this token"
    }

    func answered(_ node: EntryNode) {
        if node !== current { connector.log.info("using \(node.name) at \(node.url)") }
        current = node
    }

    func failed(_ node: EntryNode, _ reason: String) {
        node.state = .away(reason)
        node.forgetConnections()
        // The network may be another one now.
        surveyedAt = 0
    }

    // MARK: Watching

    private func wait(until isDone: () -> Bool) async {
        let alarm = Alarm(loop: context.loop)
        let deadline = context.loop.now + 4 * EntryNode.checkNanoseconds
        while !isDone(), nodes.contains(where: \.isBeingChecked), context.loop.now < deadline {
            await alarm.sleep(nanoseconds: 5_000_000)
        }
    }

    private func wake() {
        let now = Int(mesh_realtime_ns() / 1_000_000_000)
        if abs(now - usedAt) > 2 * Self.surveySeconds { for node in nodes { node.forgetConnections() } }
        usedAt = now
        if abs(now - surveyedAt) > Self.surveySeconds {
            surveyedAt = now
            for node in nodes { check(node) }
        }
        guard watch == nil else { return }
        watch = Ticker(loop: context.loop, every: Self.watchNanoseconds) { [unowned self] in
            for node in nodes where node === current || !node.running.isEmpty { check(node) }
            if requests == 0 { watch = nil }
            return requests > 0
        }
    }

    private func check(_ node: EntryNode) {
        guard !node.isBeingChecked else { return }
        node.isBeingChecked = true
        let (connector, url) = (connector, node.url)
        connector.worker.spawn { context in await connector.chooser(on: context).runCheck(url) }
    }

    private func runCheck(_ url: String) async {
        guard let node = nodes.first(where: { $0.url == url }) else { return }
        defer { node.isBeingChecked = false }
        let challenge =
            node.knowsToken != nil || isHome(node) ? nil : connector.tokens.given.map { TokenChallenge(token: $0, api: url) }
        var mayRepeat = node.problem == nil
        while true {
            do throws(TransportError) {
                let (found, isReady) = try await node.ask(challenge, by: context.pool)
                guard found.federation == federation.name, found.site == node.listed.site else {
                    node.state = .away("another site's node answers there")
                    return
                }
                if let challenge { node.knowsToken = found.proof == challenge.proof }
                node.state = isReady && found.draining != true && found.cutOff != true ? .ready : .draining
                if isReady { learn(found, from: node) }
                return
            } catch {
                node.forgetConnections()
                if exchange(&mayRepeat, with: false) { continue }
                node.state = .away(error.message)
                // A node that stops refuses connections, and still finishes its requests.
                if !error.message.hasSuffix("refused") { node.endSilentRequests(error.message) }
                return
            }
        }
    }

    // MARK: The list of nodes

    /// The home site is believed. Another site only adds nodes while the home site is away, and none in the home site's name.
    private func learn(_ found: NodeDiscovery, from source: EntryNode) {
        let before = federation
        let listed = Array((found.nodes ?? []).prefix(Self.nodesLimit))
        if isHome(source) {
            federation.hasDataRules = found.dataRules ?? true
            let kept = nodes.filter {
                $0.url == federation.homeURL || $0.problem == nil || $0.isBeingChecked || !$0.running.isEmpty
            }
            adopt(kept.map(\.listed) + listed)
        } else if !nodes.contains(where: { isHome($0) && $0.problem == nil }) {
            adopt(federation.nodes + listed.filter { $0.site != federation.homeSite })
        }
        for node in nodes where !before.nodes.contains(node.listed) { check(node) }
        if federation != before { connector.remember(federation) }
    }

    private func adopt(_ all: [NodeDiscovery.Node]) {
        guard let home = WebAddress(federation.homeURL) else { return }
        var seen: Set<String> = []
        let adopted = all.compactMap { listed -> EntryNode? in
            // A remote node's loopback address is somebody else's here, and no token crosses a network in the clear unasked.
            guard let address = WebAddress(listed.api), home.isLoopback || !address.isLoopback,
                address.scheme == "https" || (home.scheme == "http" && home.isLoopback == address.isLoopback),
                seen.count < Self.nodesLimit, seen.insert(listed.api).inserted
            else { return nil }
            if let known = nodes.first(where: { $0.url == listed.api }) { return known }
            guard address.scheme == "http" || tls != nil else { return nil }
            return EntryNode(listed, address, tls: address.scheme == "https" ? tls : nil, way: Self.way(to: address))
        }
        nodes = adopted.sorted { $0.url < $1.url }
        federation.nodes = nodes.map(\.listed)
    }

    /// By `HTTPS_PROXY` and `NO_PROXY`, as the other commands go.
    private static func way(to address: WebAddress) -> Way {
        func variable(_ name: String) -> String? { Environment.value(name) ?? Environment.value(name.lowercased()) }
        guard address.scheme == "https", variable("NO_PROXY") != "*",
            let text = variable("HTTPS_PROXY") ?? variable("ALL_PROXY"),
            case let parts = text.trimmingPrefix("http://").split(separator: "@"),
            let proxy = WebAddress("http://\(parts.last ?? "")")
        else { return .direct }
        let login = parts.dropLast().flatMap { $0.split(separator: ":", maxSplits: 1) }.compactMap { decodePercent($0.utf8) }
        let bypass = (variable("NO_PROXY") ?? "").split { $0 == "," || $0 == " " }.flatMap { ["\($0)", ".\($0)"] }
        return HTTPProxy(
            address: HostPort(host: proxy.host, port: UInt16(proxy.port)),
            credentials: login.count == 2 ? HTTPProxy.Credentials(user: login[0], password: login[1]) : nil,
            bypass: HTTPProxy.Bypass.loopback + bypass.compactMap(HTTPProxy.Bypass.init)
        ).way(to: address.host)
    }
}
