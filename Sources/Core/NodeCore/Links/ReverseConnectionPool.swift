import Base
import Gossip
import Routing
import Transport

/// Runs on an outbound-only node. Keeps several reverse connections open to each relay, serves the mesh port over those that callers claim, and
/// replaces them immediately.
package final class ReverseConnectionPool: Sendable {
    package struct Settings: Sendable {
        /// Number of idle reverse connections per relay.
        package var perRelay = 4
        /// Keep-alive interval of a relay, in nanoseconds. A connection is dropped after three silent intervals.
        package var keepAlive: UInt64 = 20_000_000_000
        package init() {}
    }

    private let me: NodeID
    private let relays: [Upstream]
    private let settings: Settings
    private let workers: [Worker]
    private let service: HTTPService
    private let changed: @Sendable ([NodeID]) async -> Void
    private let log: @Sendable (String) -> Void
    private let relayStates: Locked<[RelayState]>

    private struct RelayState {
        var node: NodeID?
        var idleConnections = 0
        /// When the last connection was claimed or lost, in monotonic nanoseconds. 0 if there never was one.
        var emptySince: UInt64 = 0
    }

    /// A relay is no longer announced after this long without a reverse connection. All of them may be claimed for a moment.
    private static let graceNanoseconds: UInt64 = 3_000_000_000
    private static let backoff = Backoff<UInt64>(first: 250_000_000, limit: 15_000_000_000)
    private static let connectNanoseconds: UInt64 = 10_000_000_000

    /// - Parameters:
    ///   - carriers: the mesh ports of the relays.
    ///   - service: the mesh port's service, which performs the TLS handshake with relayed callers.
    ///   - changed: called with the sorted list of usable relays whenever it changes.
    ///   - log: called with the reason why a relay cannot be used.
    package init(
        me: NodeID, relays: [Upstream], settings: Settings, workers: [Worker], service: HTTPService,
        changed: @escaping @Sendable ([NodeID]) async -> Void, log: @escaping @Sendable (String) -> Void
    ) {
        self.me = me
        self.relays = relays
        self.settings = settings
        self.workers = workers
        self.service = service
        self.changed = changed
        self.log = log
        relayStates = Locked(relays.map { _ in RelayState() })
    }

    package func start() {
        for relay in relays.indices {
            for slot in 0..<settings.perRelay {
                let worker = workers[(relay + slot) % workers.count]
                worker.spawn { context in await self.maintainConnection(relay, context, worker) }
            }
        }
        workers[0].spawn { context in await self.announceRelays(context) }
    }

    // MARK: Maintaining reverse connections

    private func maintainConnection(_ relay: Int, _ context: WorkerContext, _ worker: Worker) async {
        let alarm = Alarm(loop: context.loop)
        var backoff = Self.backoff
        var quickCalls = 0
        while true {
            let isRegistered = Flag()
            let startedAt = context.loop.now
            do throws(TransportError) {
                let stream = try await register(at: relay, context, isRegistered)
                recordState(relay, isRegistered, isIdle: false, now: context.loop.now)
                backoff.reset()
                if let socket = stream.release() { worker.serve(over: socket, service) } else { stream.close() }
                // Throttle, because a relay that hands out bogus calls would cause endless handshakes.
                quickCalls = context.loop.now &- startedAt < Self.quickNanoseconds ? quickCalls + 1 : 0
                if quickCalls >= Self.maxConsecutiveQuickCalls { await alarm.sleep(nanoseconds: backoff.first) }
            } catch {
                let wasRegistered = isRegistered.isUp
                recordState(relay, isRegistered, isIdle: false, now: context.loop.now)
                if wasRegistered { backoff.reset() }
                log("carrier \(relays[relay].target): \(error.message)")
                await alarm.sleep(nanoseconds: UInt64(Double(backoff.next()) * Double.random(in: 0.5...1.5)))
            }
        }
    }

    /// The loop pauses after `maxConsecutiveQuickCalls` consecutive connections were claimed within this time.
    private static let quickNanoseconds: UInt64 = 200_000_000
    private static let maxConsecutiveQuickCalls = 64

    /// Whether one connection is counted as established.
    private final class Flag { var isUp = false }

    /// Opens a reverse connection and waits until a caller claims it.
    private func register(
        at relay: Int, _ context: WorkerContext, _ flag: Flag
    ) async throws(TransportError) -> Stream {
        let me = me
        var node: NodeID?
        return try await context.pool.dialer.switched(
            over: relays[relay], target: MeshWire.reverseConnectionPath.description,
            interimTimeout: settings.keepAlive * 3,
            deadline: context.loop.now &+ Self.connectNanoseconds,
            checkPeer: { (stream) throws(TransportError) in
                node = stream.peerIdentity as? NodeID
                guard node != nil, node != me, node?.federation == nil else {
                    throw TransportError(.tls, "the peer is not another node of this federation")
                }
            },
            interim: { stream in
                if let node, !flag.isUp { self.recordState(relay, flag, isIdle: true, node: node, now: stream.now) }
            })
    }

    private func recordState(_ relay: Int, _ flag: Flag, isIdle: Bool, node: NodeID? = nil, now: UInt64) {
        guard flag.isUp != isIdle else { return }
        flag.isUp = isIdle
        relayStates.withLock {
            $0[relay].idleConnections += isIdle ? 1 : -1
            if let node { $0[relay].node = node }
            if $0[relay].idleConnections == 0 { $0[relay].emptySince = now }
        }
    }

    // MARK: Announcing relays

    private func announceRelays(_ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        var announced: [NodeID] = []
        while true {
            let now = current(now: context.loop.now)
            if now != announced {
                announced = now
                await changed(now)
            }
            await alarm.sleep(nanoseconds: announced.count < relays.count ? 50_000_000 : 500_000_000)
        }
    }

    private func current(now: UInt64) -> [NodeID] {
        let known = relayStates.withLock { relayStates in
            relayStates.compactMap { state in
                let isUsable =
                    state.idleConnections > 0 || (state.emptySince > 0 && now &- state.emptySince < Self.graceNanoseconds)
                return isUsable ? state.node : nil
            }
        }
        return Array(Set(known).sorted().prefix(Identity.maximumRelays))
    }

    /// The current number of idle reverse connections per relay, for metrics and `doctor`.
    package func figures() -> [(relay: HostAndPort, node: NodeID?, idleConnections: Int)] {
        relayStates.withLock { relayStates in zip(relays, relayStates).map { ($0.target, $1.node, $1.idleConnections) } }
    }
}
