import Base
import Gossip
import Routing
import Selection
import Transport

/// Keeps a worker's connections to other nodes warm, so that no request waits for a handshake. It dials in advance, sends keep-alive pings, and
/// reconnects in the background after a failure or a certificate renewal.
package struct LinkWarmer: Sendable {
    private let meshState: MeshState
    private let keepWarmPolicy: ConnectionPool.KeepWarmPolicy
    private let workerCount: Int
    private let log: @Sendable (String) -> Void

    /// Maximum interval between two checks of all links.
    private static let roundNanoseconds: UInt64 = 1_000_000_000
    /// Timeout for the maintenance of one link.
    private static let maintenanceNanoseconds: UInt64 = 15_000_000_000
    /// Maximum backoff of a failing link, in nanoseconds.
    private static let backoff = Backoff<UInt64>(first: 1_000_000_000, limit: 30_000_000_000)
    /// How many spare connections to one node are dialed at once.
    private static let maxSpareDials = 8

    package init(
        meshState: MeshState, keepWarmPolicy: ConnectionPool.KeepWarmPolicy, workerCount: Int,
        log: @escaping @Sendable (String) -> Void
    ) {
        self.workerCount = workerCount
        self.meshState = meshState
        self.keepWarmPolicy = keepWarmPolicy
        self.log = log
    }

    package func start(on worker: Worker) {
        worker.spawn { context in await self.run(context, worker) }
    }

    /// The state of a worker's links.
    private final class State {
        var links: [ObjectIdentifier: Entry] = [:]
        /// How many links may be dialed at once. Handshakes cost processor time: if all nodes dial all others, all time out.
        var window = 4
    }

    private final class Entry {
        var isBusy = false
        var isUp = false
        var spareDials = 0
        var failures = 0
        var notBefore: UInt64 = 0
        var sparesNotBefore: UInt64 = 0
    }

    private func run(_ context: WorkerContext, _ worker: Worker) async {
        let alarm = Alarm(loop: context.loop)
        let state = context.attachment(State.self) { State() }
        while true {
            let view = meshState.view
            let links = view.links
            let spares = SpareConnections(links, nodes: view.mesh.nodes.count, workers: workerCount, now: context.loop.now)
            let known = Set(links.map { ObjectIdentifier($0.upstream) })
            state.links = state.links.filter { known.contains($0.key) || $0.value.isBusy || $0.value.spareDials > 0 }
            var dialling = state.links.values.count { $0.isBusy && !$0.isUp }
            // Links that keep failing must not hold up the others.
            for link in links.sorted(by: { entry(of: $0, state).failures < entry(of: $1, state).failures }) {
                let entry = entry(of: link, state)
                guard !entry.isBusy, entry.notBefore <= context.loop.now, !isBlocked(link.node) else { continue }
                guard entry.isUp || dialling < state.window else { continue }
                if !entry.isUp { dialling += 1 }
                entry.isBusy = true
                let policy = policy(spares: spares.perWorker(for: link))
                worker.spawn { context in await self.maintain(link, policy, context) }
                // A relay has few reverse connections ready, and requests must find one.
                let limit = link.upstream.isRelayed ? 1 : Self.maxSpareDials
                let dials = min(context.pool.missingSpares(link.upstream, policy), limit - entry.spareDials)
                for _ in 0..<dials where entry.isUp && entry.sparesNotBefore <= context.loop.now {
                    entry.spareDials += 1
                    worker.spawn { context in await self.addSpares(link, policy, context) }
                }
            }
            await alarm.sleep(nanoseconds: min(Self.roundNanoseconds, max(keepWarmPolicy.pingAfter / 4, 20_000_000)))
        }
    }

    private func policy(spares: Int) -> ConnectionPool.KeepWarmPolicy {
        var policy = keepWarmPolicy
        policy.spareConnections = spares
        return policy
    }

    private func isBlocked(_ node: NodeID) -> Bool {
        meshState.blocks.current?.peer(node, nowSeconds: wallSeconds()) != nil
    }

    private func entry(of link: MeshLink, _ state: State) -> Entry {
        if let known = state.links[ObjectIdentifier(link.upstream)] { return known }
        let created = Entry()
        state.links[ObjectIdentifier(link.upstream)] = created
        return created
    }

    private func addSpares(_ link: MeshLink, _ policy: ConnectionPool.KeepWarmPolicy, _ context: WorkerContext) async {
        let entry = entry(of: link, context.attachment(State.self) { State() })
        defer { entry.spareDials -= 1 }
        let deadline = context.loop.now &+ link.upstream.settings.connectTimeout &+ Self.maintenanceNanoseconds
        do throws(TransportError) {
            try await context.pool.addSpares(link.upstream, policy, deadline: deadline) {
                (connection) throws(TransportError) in
                try await Self.ping(connection, link.node, deadline: deadline)
            }
        } catch {
            // The node or a carrier may be at its limit.
            entry.sparesNotBefore = context.loop.now &+ Self.backoff.limit
            log("no spare connection to \(link.node): \(error.message)")
        }
    }

    private func maintain(_ link: MeshLink, _ policy: ConnectionPool.KeepWarmPolicy, _ context: WorkerContext) async {
        let state = context.attachment(State.self) { State() }
        let entry = entry(of: link, state)
        let startedAt = context.loop.now
        defer { entry.isBusy = false }
        let deadline = context.loop.now &+ Self.maintenanceNanoseconds
        do throws(TransportError) {
            try await context.pool.keepWarm(link.upstream, policy, deadline: deadline) {
                (connection) throws(TransportError) in
                try await Self.ping(connection, link.node, deadline: deadline)
            }
            if !entry.isUp, context.loop.now &- startedAt < Self.roundNanoseconds {
                state.window = min(state.window + 1, 32)
            }
            (entry.failures, entry.isUp) = (0, true)
        } catch {
            if error.code == .timedOut || error.code == .handshakeCut { state.window = max(state.window / 2, 2) }
            (entry.failures, entry.isUp) = (entry.failures + 1, false)
            let pause = Self.backoff.pause(afterFailures: entry.failures)
            entry.notBefore = context.loop.now &+ pause / 100 * .random(in: 50...100)
            log("no link to \(link.node): \(error.message)")
        }
    }

    /// Sends a minimal request to check that the expected node is connected and responds.
    private static func ping(
        _ connection: HTTPClientConnection, _ node: NodeID, deadline: UInt64
    ) async throws(TransportError) {
        try connection.stream.checkPeer(is: node)
        let sentAt = connection.stream.now
        connection.expect(.transport)
        connection.startRequest("POST", MeshWire.pingPath.description)
        connection.field("Content-Length", 0)
        connection.endFields()
        try await connection.stream.flush()
        let limit = min(deadline, connection.stream.now &+ 5_000_000_000)
        let status = try await connection.readHead(deadline: limit)
        while try await connection.nextBodyPart(deadline: limit) != nil {}
        guard status == 204 else { throw TransportError(.protocolViolation, "it answered \(status)") }
        connection.upstream.link.recordRoundTrip(nanoseconds: connection.stream.now &- sentAt)
    }
}
