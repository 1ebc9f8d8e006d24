import CLinux
import Configuration
import Gossip
import Host
import Selection
import Transport
import Trust

/// Maintains the links with other federations: polls their gateways for their offers, and reloads their roots when the files change.
actor FederationLinks {
    nonisolated let loop: Loop
    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    /// The state of one link.
    private struct State {
        let configured: LinkConfiguration
        var roots: [UInt8] = []
        var nodes: [LinkedNode] = []
        var lastContactAt: UInt64?
        /// Index of the gateway that last responded.
        var gateway = 0
        var isPolling = false
    }

    private var states: [State]
    private let trust: MeshTrust
    private let links: MeshLinks
    private let mesh: MeshShell
    private let log: Logger
    private lazy var pool = ConnectionPool(loop: loop)
    private lazy var alarm = Alarm(loop: loop)
    private var published: [LinkedNode] = []

    /// The polling interval, and how long a response stays valid.
    private static let pollIntervalSeconds = 3.0
    private static let maxAgeNanoseconds: UInt64 = 20_000_000_000
    private static let timeoutSeconds = 5.0
    private static let maxRootsBytes = 1 << 20

    init(_ configured: [LinkConfiguration], trust: MeshTrust, links: MeshLinks, mesh: MeshShell, log: Logger, loop: Loop) {
        states = configured.map { State(configured: $0) }
        self.trust = trust
        self.links = links
        self.mesh = mesh
        self.log = log
        self.loop = loop
    }

    nonisolated func start() {
        Task(executorPreference: loop) { await self.run() }
    }

    private func run() async {
        guard !states.isEmpty else { return }
        while true {
            readRoots()
            // Poll each federation separately, so that slow gateways of one do not bring down the link with another.
            for index in states.indices where !states[index].configured.gateways.isEmpty && !states[index].isPolling {
                states[index].isPolling = true
                Task(executorPreference: loop) { await self.pollAndPublish(index) }
            }
            await publishNodes()
            await alarm.sleep(nanoseconds: UInt64(Self.pollIntervalSeconds * 1e9))
        }
    }

    /// Reloads changed root files. When another federation changes its roots, this site's operator installs the new ones.
    private func readRoots() {
        var changed = false
        for index in states.indices {
            let file = states[index].configured.caFile
            do throws(TrustError) {
                let bytes = try PublicFile.read(file, maximumBytes: Self.maxRootsBytes)
                guard bytes != states[index].roots else { continue }
                _ = try Certificate.load(pemFile: file)
                states[index].roots = bytes
                changed = true
            } catch {
                log.warnThrottled(
                    "link roots \(file)", "the link with \(states[index].configured.link.federation) does not work: \(error)"
                )
            }
        }
        guard changed else { return }
        var bundles: [String: TrustBundle] = [:]
        for state in states where !state.roots.isEmpty {
            guard let roots = try? Certificate.load(pemFile: state.configured.caFile) else { continue }
            bundles[state.configured.link.federation] = TrustBundle(serial: 0, roots: roots)
        }
        trust.gate.link(bundles)
    }

    private func pollAndPublish(_ index: Int) async {
        await pollGateways(index)
        states[index].isPolling = false
        await publishNodes()
    }

    /// Polls the gateway that last responded, then the others.
    private func pollGateways(_ index: Int) async {
        let configured = states[index].configured
        let federation = configured.link.federation
        guard !states[index].roots.isEmpty else { return }
        for step in configured.gateways.indices {
            let gateway = (states[index].gateway + step) % configured.gateways.count
            let address = configured.gateways[gateway].description
            do throws(TransportError) {
                guard let upstream = links.upstream(at: address) else { continue }
                let response = try await pool.request(
                    upstream, method: "POST", target: LinkList.path.description, body: [], limit: LinkList.maxBytes,
                    deadline: mesh_monotonic_ns() &+ UInt64(Self.timeoutSeconds * 1e9)
                ) { (stream) throws(TransportError) in
                    guard (stream.peerIdentity as? NodeID)?.federation == federation else {
                        throw TransportError(.tls, "no node of \(federation) answers there")
                    }
                }
                guard response.status == 200, let list = LinkList.decode(response.body, of: federation) else {
                    throw TransportError(
                        .protocolViolation, "it answered \(response.status), without a valid list of its offers")
                }
                if states[index].lastContactAt == nil { log.info("linked with \(federation) by \(address)") }
                states[index].gateway = gateway
                states[index].lastContactAt = mesh_monotonic_ns()
                states[index].nodes = configured.link.taken(list, now: mesh_monotonic_ns())
                return
            } catch {
                log.warnThrottled(
                    "link \(address)", "the gateway \(address) of \(federation) does not answer: \(error.message)")
            }
        }
    }

    /// Publishes the linked nodes to routing, dropping those of links that have been silent too long.
    private func publishNodes() async {
        let now = mesh_monotonic_ns()
        for index in states.indices {
            guard let lastContactAt = states[index].lastContactAt, now - lastContactAt > Self.maxAgeNanoseconds else {
                continue
            }
            log.warning("the link with \(states[index].configured.link.federation) is down: no gateway answers")
            states[index].lastContactAt = nil
            states[index].nodes = []
        }
        let nodes = states.flatMap(\.nodes)
        guard nodes != published else { return }
        published = nodes
        await mesh.setLinked(nodes)
    }
}
