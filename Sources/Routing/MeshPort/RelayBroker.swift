import Base
import CLinux
import Gossip
import Synchronization
import Transport

/// The state of a relay node, shared by all event loops: idle reverse connections by node, and the number of active splices.
public final class RelayBroker: Sendable {
    public let settings: RelayNodeSettings
    private let idleConnections = Locked<[NodeID: [ReverseConnection]]>([:])
    /// When each node's reverse connection was last handed to a caller, in monotonic nanoseconds.
    private let taken = Locked<[NodeID: UInt64]>([:])
    /// Number of active splices, by caller.
    private let splices = Locked<[NodeID: Int]>([:])
    private let totalSplices = Atomic<Int>(0)
    private let bytes = Atomic<Int>(0)
    private let refusals = Atomic<Int>(0)

    public init(_ settings: RelayNodeSettings = RelayNodeSettings()) { self.settings = settings }

    /// Registers a reverse connection. Returns false if a limit is reached.
    func register(_ link: ReverseConnection) -> Bool {
        let isAccepted = idleConnections.withLock { table in
            let all = table.values.reduce(0) { $0 + $1.count }
            guard all < settings.maxIdleConnections, table[link.node]?.count ?? 0 < settings.parkedPerNode else {
                return false
            }
            table[link.node, default: []].append(link)
            return true
        }
        if !isAccepted { refusals.increment() }
        return isAccepted
    }

    func remove(_ link: ReverseConnection) {
        idleConnections.withLock { table in
            table[link.node]?.removeAll { $0 === link }
            if table[link.node]?.isEmpty ?? false { table[link.node] = nil }
        }
    }

    /// Takes one of the reverse connections of `node` as a raw socket. Returns nil if no live one is left.
    public func take(_ node: NodeID) async -> OwnedSocket? {
        while let link = next(of: node) {
            if let socket = await link.claim() {
                recordTaken(node)
                return socket
            }
        }
        return nil
    }

    /// Like `take`, but if the node's last connection was just taken, waits for it to open another. When one of its other relays dies, all
    /// callers arrive here at once.
    public func takeOrWait(_ node: NodeID, on loop: Loop, isWanted: () -> Bool) async -> OwnedSocket? {
        let limit = loop.now &+ Self.refillTimeout
        let alarm = Alarm(loop: loop)
        while true {
            if let socket = await take(node) { return socket }
            guard wasTaken(node, since: loop.now &- 2 * Self.refillTimeout), loop.now < limit, isWanted() else { return nil }
            await alarm.sleep(nanoseconds: Self.pollInterval)
        }
    }

    /// Time that a distant node needs to open reverse connections for a burst of callers (three round trips each), in nanoseconds.
    private static let refillTimeout: UInt64 = 3_000_000_000
    private static let pollInterval: UInt64 = 10_000_000

    private func recordTaken(_ node: NodeID) {
        let now = mesh_monotonic_ns()
        taken.withLock { table in
            if table.count >= settings.maxIdleConnections {
                table = table.filter { $0.value &+ 2 * Self.refillTimeout > now }
            }
            table[node] = now
        }
    }

    private func wasTaken(_ node: NodeID, since: UInt64) -> Bool { taken.withLock { $0[node] ?? 0 } > since }

    /// Removes the newest connection, which is the most likely to be alive.
    private func next(of node: NodeID) -> ReverseConnection? {
        idleConnections.withLock { table in
            let link = table[node]?.popLast()
            if table[node]?.isEmpty ?? false { table[node] = nil }
            return link
        }
    }

    /// Registers a splice. Returns false if a limit is reached.
    func beginSplice(for caller: NodeID) -> Bool {
        let isAccepted = splices.withLock { table in
            let count = table[caller] ?? 0
            guard count < settings.splicesPerCaller, table.values.reduce(0, +) < settings.splices else { return false }
            table[caller] = count + 1
            return true
        }
        if isAccepted { totalSplices.increment() } else { refusals.increment() }
        return isAccepted
    }

    func endSplice(for caller: NodeID) {
        splices.withLock { table in
            let left = (table[caller] ?? 1) - 1
            table[caller] = left > 0 ? left : nil
        }
    }

    func recordRelayed(_ count: Int) { bytes.add(count, ordering: .relaxed) }
    func refuse() { refusals.increment() }

    /// Current and cumulative counts, for metrics and `doctor`.
    public struct Figures: Sendable {
        /// Number of idle reverse connections by node, sorted.
        public var idleConnections: [(node: NodeID, count: Int)]
        public var splices: Int
        public var totalSplices: Int
        public var bytes: Int
        public var refusals: Int
    }

    public func figures() -> Figures {
        let idleConnections = idleConnections.withLock { $0.map { (node: $0.key, count: $0.value.count) } }.sorted {
            $0.node < $1.node
        }
        return Figures(
            idleConnections: idleConnections, splices: splices.withLock { $0.values.reduce(0, +) },
            totalSplices: totalSplices.load(ordering: .relaxed),
            bytes: bytes.load(ordering: .relaxed), refusals: refusals.load(ordering: .relaxed))
    }
}

/// Limits and timeouts of a relay node.
public struct RelayNodeSettings: Sendable, Equatable {
    /// Maximum number of idle reverse connections from one outbound-only node.
    public var parkedPerNode: Int
    /// Maximum number of idle reverse connections from all nodes.
    public var maxIdleConnections: Int
    /// Maximum number of concurrent splices.
    public var splices: Int
    /// Maximum number of concurrent splices for one caller.
    public var splicesPerCaller: Int
    /// Idle timeout of a splice, in nanoseconds.
    public var idle: UInt64
    /// Keep-alive interval of an idle reverse connection, in nanoseconds.
    public var keepAlive: UInt64

    public init(
        parkedPerNode: Int = 16, maxIdleConnections: Int = 4096, splices: Int = 1024, splicesPerCaller: Int = 256,
        idle: UInt64 = 300_000_000_000,
        keepAlive: UInt64 = 20_000_000_000
    ) {
        self.parkedPerNode = parkedPerNode
        self.maxIdleConnections = maxIdleConnections
        self.splices = splices
        self.splicesPerCaller = splicesPerCaller
        self.idle = idle
        self.keepAlive = keepAlive
    }
}

/// An idle connection that an outbound-only node holds open to this relay until a caller claims it.
final class ReverseConnection: Sendable {
    let node: NodeID
    private let state: Locked<State> = Locked(.idle)

    private enum State {
        /// The owning task is between two waits.
        case idle
        case waiting(OneShotWaiter)
        case claimed(UnsafeContinuation<OwnedSocket?, Never>)
        case closed
    }

    init(node: NodeID) { self.node = node }

    // MARK: For the owning task, on the connection's event loop

    /// Starts waiting with `wakeUp`. Returns false if the connection is already claimed.
    func beginWait(with wakeUp: OneShotWaiter) -> Bool {
        state.withLock {
            guard case .claimed = $0 else {
                $0 = .waiting(wakeUp)
                return true
            }
            return false
        }
    }

    /// Ends a wait that timed out. Returns false if a claim arrived at the last moment.
    func stopWaiting() -> Bool {
        state.withLock {
            guard case .claimed = $0 else {
                $0 = .idle
                return true
            }
            return false
        }
    }

    /// Finishes the connection and hands the socket, or nil, to the caller that claimed it.
    func end(_ socket: OwnedSocket?) {
        let waiter: UnsafeContinuation<OwnedSocket?, Never>? = state.withLock { state in
            defer { state = .closed }
            if case .claimed(let waiter) = state { return waiter }
            return nil
        }
        waiter?.resume(returning: socket)
    }

    // MARK: For a caller, on any loop

    /// Claims the connection and returns its raw socket, or nil if it is gone.
    func claim() async -> OwnedSocket? {
        await withUnsafeContinuation { waiter in
            let (isAccepted, wakeUp) = begin(waiter)
            wakeUp?.grant()
            if !isAccepted { waiter.resume(returning: nil) }
        }
    }

    private func begin(_ waiter: UnsafeContinuation<OwnedSocket?, Never>) -> (Bool, OneShotWaiter?) {
        state.withLock {
            switch $0 {
            case .idle:
                $0 = .claimed(waiter)
                return (true, nil)
            case .waiting(let wakeUp):
                $0 = .claimed(waiter)
                return (true, wakeUp)
            case .claimed, .closed: return (false, nil)
            }
        }
    }
}

/// The two routes of a relay node. An outbound-only node opens reverse connections here, and a caller has one of them spliced to its own. Both
/// sides shut down TLS with the relay cleanly and handshake with each other, so the relay cannot read their traffic.
extension MeshPort {
    /// Holds a peer's reverse connection until a caller claims it.
    func register(_ exchange: HTTPExchange, _ peer: NodeID) async {
        guard let broker else { return await rejectRelayRequest(exchange, 404, "not_a_carrier") }
        let link = ReverseConnection(node: peer)
        guard broker.register(link) else { return await rejectRelayRequest(exchange, 429, "too_many_parked") }
        exchange.prepareToSwitch()
        exchange.stream.setTCPUserTimeout(milliseconds: Self.silenceMilliseconds)
        defer { broker.remove(link) }
        guard await waitForClaim(link, exchange, broker.settings.keepAlive) else {
            // Nothing is lost, because the peer reconnects.
            link.end(nil)
            return exchange.stream.close()
        }
        do throws(TransportError) {
            let deadline = exchange.worker.loop.now &+ Dialer.tlsShutdownNanoseconds
            link.end(try await exchange.switchToRaw(deadline: deadline))
        } catch { link.end(nil) }
    }

    /// Waits for a caller while sending keep-alives. Returns false if the peer disconnects.
    private func waitForClaim(_ link: ReverseConnection, _ exchange: HTTPExchange, _ keepAlive: UInt64) async -> Bool {
        while true {
            do throws(TransportError) {
                try await exchange.sendInterim()
            } catch { return false }
            let wakeUp = OneShotWaiter()
            guard link.beginWait(with: wakeUp) else { return true }
            switch await wakeUp.wait(for: exchange.cancellation, deadline: exchange.worker.loop.now &+ keepAlive) {
            case .granted: return true
            case .clientGone: return false
            case .timedOut: guard link.stopWaiting() else { return true }
            }
        }
    }

    /// The peer counts as dead if sent data stays unacknowledged for this long.
    private static let silenceMilliseconds: Int32 = 30_000

    /// Splices a caller's connection to its target node.
    func relay(_ exchange: HTTPExchange, _ peer: NodeID) async {
        guard let broker else { return await rejectRelayRequest(exchange, 404, "not_a_carrier") }
        guard let target = exchange.text(named: "meshnode-target").flatMap(NodeID.init(text:)) else {
            return await rejectRelayRequest(exchange, 400, "no_target")
        }
        guard broker.beginSplice(for: peer) else { return await rejectRelayRequest(exchange, 503, "too_many_splices") }
        defer { broker.endSplice(for: peer) }
        exchange.prepareToSwitch()
        let loop = exchange.worker.loop
        guard let other = await broker.takeOrWait(target, on: loop, isWanted: { !exchange.clientIsGone }) else {
            broker.refuse()
            return await rejectRelayRequest(exchange, 503, "not_parked_here")
        }
        do throws(TransportError) {
            let callerSocket = try await exchange.switchToRaw(deadline: loop.now &+ Dialer.tlsShutdownNanoseconds)
            let splice = Splice(callerSocket, other, on: loop, idleLimit: broker.settings.idle) { broker.recordRelayed($0) }
            _ = await splice?.run()
        } catch {}
    }

    private func rejectRelayRequest(_ exchange: HTTPExchange, _ status: Int, _ code: String) async {
        let body = #"{"error":{"message":"\#(code)","type":"server_error","param":null,"code":"\#(code)"}}"#
        await exchange.respond(status: status, contentType: "application/json", body: body) {
            $0.field("Meshnode-Refused", code)
        }
    }
}

extension NodeID {
    /// Parses `site/node`. Returns nil for anything else.
    init?(text: String) {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count == 2, parts.allSatisfy({ Self.isLabel($0.utf8) }) else { return nil }
        self.init(site: String(parts[0]), node: String(parts[1]))
    }

    private static func isLabel(_ bytes: Substring.UTF8View) -> Bool {
        (1...63).contains(bytes.count) && bytes.first != 45 && bytes.last != 45
            && bytes.allSatisfy { (97...122).contains($0) || (48...57).contains($0) || $0 == 45 }
    }
}
