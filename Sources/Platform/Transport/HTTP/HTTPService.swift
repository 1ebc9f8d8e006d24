import Base
import Glibc
import Synchronization

/// Timeouts for clients, in nanoseconds.
public struct HTTPServerTimeouts: Sendable {
    /// From the first byte of a head to its last.
    public var head: UInt64 = 15_000_000_000
    /// Between two chunks of a body.
    public var body: UInt64 = 60_000_000_000
    /// Between requests on one connection.
    public var idle: UInt64 = 75_000_000_000
    /// While a client accepts no response data.
    public var write: UInt64 = 60_000_000_000
    /// How long an idle connection waits for one more request after draining starts, since the client may already have sent it. If 0, idle
    /// connections close immediately.
    public var drainGrace: UInt64 = 0
    public init() {}
}

/// What a listener with TLS does with clients that speak plain HTTP.
public struct PlainHTTPPolicy: Sendable {
    /// Whether a client at this address is served all the same.
    let isServed: @Sendable (SocketAddress) -> Bool
    /// Answers the first request of any other client, whose connection is then closed.
    let refusal: any HTTPHandler

    public init(isServed: @escaping @Sendable (SocketAddress) -> Bool, refusal: any HTTPHandler) {
        self.isServed = isServed
        self.refusal = refusal
    }
}

/// One listener's settings and handler, shared by all workers.
public final class HTTPService: Sendable {
    public let handler: any HTTPHandler
    /// The TLS configuration for new connections. Existing connections are unaffected by changes.
    public let secured: TLSSource
    /// Without one, plain HTTP at a port with TLS is a failed handshake.
    let plainHTTP: PlainHTTPPolicy?
    public let limits: HTTPLimits
    public let timeouts: HTTPServerTimeouts
    /// Maximum open connections. Lowering it does not close existing ones.
    let maximumConnections: Limit
    /// Whether an address may front many clients. Only such addresses and loopback may use more than a quarter of `maximumConnections`.
    let isShared: @Sendable (SocketAddress) -> Bool
    /// The node's waiting requests. They have their own fair limit, so an address may have as many connections beyond its quarter.
    private let waitingCount: @Sendable () -> Int
    /// The node-wide memory budget for buffered bodies, shared between listeners.
    public let memory: MemoryBudget
    /// Which addresses may connect; nil: all.
    let admits: (@Sendable (SocketAddress) -> Bool)?
    /// Called for each connection that arrives while file descriptors are scarce.
    let onShortage: @Sendable () -> Void
    /// Called for each connection that is closed because of a limit.
    private let onRefusal: @Sendable () -> Void
    /// Called for each connection that is closed unserved, because its client left or its time ran out while the loop was overloaded.
    private let onShed: @Sendable () -> Void
    private let connections = Atomic<Int>(0)
    /// Number of open connections per source network.
    private let networks = Locked<[UInt64: Int]>([:])

    public init(
        handler: any HTTPHandler, securedBy source: TLSSource = TLSSource(nil), plainHTTP: PlainHTTPPolicy? = nil,
        limits: HTTPLimits = HTTPLimits(),
        timeouts: HTTPServerTimeouts = HTTPServerTimeouts(), maximumConnections: Limit = Limit(10_000),
        memory: MemoryBudget = MemoryBudget(bytes: 512 << 20), admits: (@Sendable (SocketAddress) -> Bool)? = nil,
        isShared: @escaping @Sendable (SocketAddress) -> Bool = { _ in false },
        waitingCount: @escaping @Sendable () -> Int = { 0 },
        onShortage: @escaping @Sendable () -> Void = {}, onRefusal: @escaping @Sendable () -> Void = {},
        onShed: @escaping @Sendable () -> Void = {}
    ) {
        self.waitingCount = waitingCount
        self.onShed = onShed
        self.onRefusal = onRefusal
        self.onShortage = onShortage
        self.isShared = isShared
        self.handler = handler
        secured = source
        self.plainHTTP = plainHTTP
        self.admits = admits
        self.limits = limits
        self.timeouts = timeouts
        self.maximumConnections = maximumConnections
        self.memory = memory
    }

    /// An admitted connection's slot in the connection limits.
    struct Slot: Sendable {
        /// The source network that the connection counts toward; nil if it is exempt.
        fileprivate var network: UInt64?
    }

    /// - Parameter address: nil for a connection that did not arrive through a listener.
    /// - Returns: nil if a limit is reached; the connection is then closed immediately.
    func admitConnection(from address: SocketAddress? = nil) -> Slot? {
        let maxConnections = maximumConnections.value
        guard connections.add(1, ordering: .relaxed).newValue <= maxConnections else { return refuseConnection() }
        guard let address, !address.isLoopback, !isShared(address) else { return Slot() }
        let network = address.network
        let maxOfNetwork = max(1, maxConnections / 4) + waitingCount()
        let isWithinLimit = networks.withLock { networks in
            let count = networks[network, default: 0] + 1
            guard count <= maxOfNetwork else { return false }
            networks[network] = count
            return true
        }
        return isWithinLimit ? Slot(network: network) : refuseConnection()
    }

    private func refuseConnection() -> Slot? {
        connections.subtract(1, ordering: .relaxed)
        onRefusal()
        return nil
    }

    func shed(_ descriptor: Int32, _ slot: Slot) {
        close(descriptor)
        connectionEnded(slot)
        onShed()
    }

    func connectionEnded(_ slot: Slot) {
        connections.subtract(1, ordering: .relaxed)
        guard let network = slot.network else { return }
        networks.withLock { networks in
            let count = networks[network, default: 0] - 1
            networks[network] = count > 0 ? count : nil
        }
    }

    /// Whether connections are closed after their response. Idle ones and waiting requests together must leave room for new clients.
    var isCrowded: Bool {
        let maxIdle = maximumConnections.value * 2 / 5
        return openConnections > maxIdle && openConnections - waitingCount() > maxIdle
    }

    public var openConnections: Int { connections.load(ordering: .relaxed) }
}
