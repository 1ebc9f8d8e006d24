import Base
import Synchronization

/// What answers requests. Called on the worker of the connection; must respond on every path.
public protocol HTTPHandler: Sendable {
    func handle(_ exchange: HTTPExchange) async
    /// A connection could not be made into HTTP: a failed TLS handshake, refused peer. For the log.
    func refused(_ error: TransportError, from address: SocketAddress?)
}

/// How long a client may take; nanoseconds.
public struct HTTPServerTimeouts: Sendable {
    /// From the first byte of a head to its last.
    public var head: UInt64 = 15_000_000_000
    /// Between two pieces of a body.
    public var body: UInt64 = 60_000_000_000
    /// Between requests on one connection.
    public var idle: UInt64 = 75_000_000_000
    /// That a client takes no data of an answer.
    public var write: UInt64 = 60_000_000_000
    /// For one more request on an idle connection once the worker drains: a client may have sent it already. 0: idle ones end at once.
    public var farewell: UInt64 = 0
    public init() {}
}

/// One listener's settings and handler, shared by all workers.
public final class HTTPService: Sendable {
    public let handler: any HTTPHandler
    /// How new connections are secured; those that exist go on as they are.
    public let secured: TLSSource
    public let limits: HTTPLimits
    public let timeouts: HTTPServerTimeouts
    /// Connections open at once; those above a lowered limit stay until they end by themselves.
    let maximumConnections: Limit
    /// Addresses behind which many may be: they alone can have more than a quarter of `maximumConnections`. This machine's can always.
    let isShared: @Sendable (SocketAddress) -> Bool
    /// Bytes of bodies held, node-wide; shared between listeners.
    public let bodyBudget: BodyBudget
    /// Which addresses may connect; nil: all.
    let admits: (@Sendable (SocketAddress) -> Bool)?
    /// Called for each connection that comes while file descriptors are scarce.
    let onShortage: @Sendable () -> Void
    private let connections = Atomic<Int>(0)
    private let refusedConnections = Atomic<Int>(0)
    /// Connections open by the network that they come from.
    private let networks = Locked<[UInt64: Int]>([:])

    public init(
        handler: any HTTPHandler, securedBy source: TLSSource = TLSSource(nil), limits: HTTPLimits = HTTPLimits(),
        timeouts: HTTPServerTimeouts = HTTPServerTimeouts(), maximumConnections: Limit = Limit(10_000),
        bodyBudget: BodyBudget = BodyBudget(bytes: 512 << 20), admits: (@Sendable (SocketAddress) -> Bool)? = nil,
        isShared: @escaping @Sendable (SocketAddress) -> Bool = { _ in false },
        onShortage: @escaping @Sendable () -> Void = {}
    ) {
        self.onShortage = onShortage
        self.isShared = isShared
        self.handler = handler
        secured = source
        self.admits = admits
        self.limits = limits
        self.timeouts = timeouts
        self.maximumConnections = maximumConnections
        self.bodyBudget = bodyBudget
    }

    /// A connection's place among those that are open.
    struct Place: Sendable {
        /// Whose connections are counted together; nil: they are not.
        fileprivate var network: UInt64?
    }

    /// - Parameter address: nil for a connection that did not come by a listener.
    /// - Returns: nil past a limit: the connection is then closed at once.
    func admitConnection(from address: SocketAddress? = nil) -> Place? {
        let most = maximumConnections.value
        guard connections.add(1, ordering: .relaxed).newValue <= most else { return refuseConnection() }
        guard let address, !address.isLoopback, !isShared(address) else { return Place() }
        let network = address.network
        let isWithin = networks.withLock { networks in
            let count = networks[network, default: 0] + 1
            guard count <= max(1, most / 4) else { return false }
            networks[network] = count
            return true
        }
        return isWithin ? Place(network: network) : refuseConnection()
    }

    private func refuseConnection() -> Place? {
        connections.subtract(1, ordering: .relaxed)
        refusedConnections.add(1, ordering: .relaxed)
        return nil
    }

    func connectionEnded(_ place: Place) {
        connections.subtract(1, ordering: .relaxed)
        guard let network = place.network else { return }
        networks.withLock { networks in
            let count = networks[network, default: 0] - 1
            networks[network] = count > 0 ? count : nil
        }
    }

    public var openConnections: Int { connections.load(ordering: .relaxed) }
    /// Connections closed because there were too many.
    public var overLimit: Int { refusedConnections.load(ordering: .relaxed) }
}

/// A limit that may be changed while it is kept.
public final class Limit: Sendable {
    private let held: Atomic<Int>

    public init(_ value: Int) { held = Atomic(value) }

    public var value: Int {
        get { held.load(ordering: .relaxed) }
        set { held.store(newValue, ordering: .relaxed) }
    }
}

/// The memory that all held request bodies may take together.
public final class BodyBudget: Sendable {
    /// What is held above a lowered limit stays until it is given back.
    public let limit: Limit
    private let held = Atomic<Int>(0)

    public init(bytes: Int) { limit = Limit(bytes) }

    public var bytes: Int { limit.value }

    public func take(_ count: Int) -> Bool {
        if held.add(count, ordering: .relaxed).newValue <= bytes { return true }
        held.subtract(count, ordering: .relaxed)
        return false
    }

    public func give(_ count: Int) { held.subtract(count, ordering: .relaxed) }
    public var inUse: Int { held.load(ordering: .relaxed) }
}
