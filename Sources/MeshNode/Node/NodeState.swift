import Base
import API
import CLinux
import Gossip
import Routing
import Transport

/// What the API asks of the program: readiness, drain, and the numbers that gossip counts.
final class NodeState: NodeControl {
    private let mesh: MeshShell
    private let keeper: TrustKeeper
    private let logger: Logger
    private let unheard: Locked<Set<Int>>
    private let expectsOthers: Bool
    private let startedAt = mesh_monotonic_ns()
    private let globus: GlobusSite?
    private let router: Router
    private let workers: [Worker]
    private let links: LinkMetrics
    let state: StateMetrics
    private let process = ProcessMetrics()
    private let traces: TraceExporter?
    private let accounts: AccountKeeper
    private let reconciler: AccountReconciler

    /// - Parameters:
    ///   - serversToHear: inference servers and endpoints that must have been looked at once.
    ///   - expectsOthers: whether addresses of other nodes are known.
    ///   - state: what the node writes down, and where.
    init(
        mesh: MeshShell, router: Router, workers: [Worker], keeper: TrustKeeper, log: Logger, serversToHear: Int,
        expectsOthers: Bool, globus: GlobusSite?, links: LinkMetrics, state: StateMetrics, accounts: AccountKeeper,
        reconciler: AccountReconciler, traces: TraceExporter?
    ) {
        self.traces = traces
        self.state = state
        self.accounts = accounts
        self.reconciler = reconciler
        self.router = router
        self.workers = workers
        self.globus = globus
        self.links = links
        self.mesh = mesh
        self.keeper = keeper
        logger = log
        unheard = Locked(Set(0..<serversToHear))
        self.expectsOthers = expectsOthers
    }

    func heard(_ server: Int) { unheard.withLock { _ = $0.remove(server) } }

    var notReady: String? {
        if let revoked = keeper.ownRevocation { return "this node was revoked: \(revoked)" }
        let left = unheard.withLock { $0.count }
        if left > 0 { return "\(left) inference servers were not looked at yet" }
        return awaitsFirstView ? "no other node has answered yet" : nil
    }

    /// The longest wait for other nodes: when none answers, this one serves what it has.
    static let settlingNanoseconds: UInt64 = 5_000_000_000

    /// Whether each own server was looked at, or the node has run for so many nanoseconds.
    func knowsOwnModels(within limit: UInt64) -> Bool {
        unheard.withLock { $0.isEmpty } || mesh_monotonic_ns() &- startedAt > limit
    }

    var awaitsFirstView: Bool {
        guard expectsOthers, mesh_monotonic_ns() &- startedAt < Self.settlingNanoseconds else { return false }
        return awaitsOthers || router.view.mesh.nodes.contains { $0.state == .alive && $0.catalog == nil }
    }

    var awaitsOthers: Bool {
        expectsOthers && !router.view.mesh.nodes.contains { $0.id != router.me && $0.catalog != nil }
    }

    func setDraining(_ draining: Bool) async { await mesh.setDraining(draining) }
    /// Ends what meets a block: requests first, so that each can be told, then the connections with blocked peers.
    func blocksChanged() async {
        let router = router
        for worker in workers {
            Task {
                await worker.run { await router.enforceBlocks(on: $0) }
                guard let blocks = router.blocks.current else { return }
                let now = mesh_realtime_ns() / 1_000_000_000
                let error = TransportError(.revoked, "the peer is blocked by this node's operator")
                await worker.endConnections(error) { peer in
                    (peer as? NodeID).map { blocks.peer($0, nowSeconds: now) != nil } ?? false
                }
            }
        }
        await mesh.publishCatalog()
    }

    func log(_ level: LogLevel, _ message: String) { logger.log(level, message) }

    var logLevel: LogLevel {
        get { logger.level }
        set { logger.level = newValue }
    }

    func addMetrics(to page: inout MetricsPage) async {
        process.add(to: &page)
        page.gauge("meshnode_ready", "1 while this node is ready for requests.", notReady == nil ? 1 : 0)
        await mesh.metrics.add(to: &page)
        state.add(to: &page)
        links.add(to: &page)
        await keeper.addMetrics(to: &page)
        globus?.addMetrics(to: &page)
        accounts.addMetrics(to: &page)
        reconciler.addMetrics(to: &page)
        traces?.addMetrics(to: &page)
    }
}
