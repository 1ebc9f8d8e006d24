import CLinux
import Glibc

/// A worker's state. It is confined to the worker's loop and needs no locks.
public final class WorkerContext {
    public let loop: Loop
    /// This worker's number, from 0.
    public let index: Int
    public let pool: ConnectionPool
    let dateHeader: DateHeaderCache
    /// Unlike the context, other threads may use it.
    public fileprivate(set) weak var worker: Worker?
    /// Per-worker objects of higher layers, keyed by type. There are only a few, so a linear search beats a dictionary.
    private var attachments: [(type: ObjectIdentifier, object: AnyObject)] = []

    init(loop: Loop, index: Int) {
        self.loop = loop
        self.index = index
        pool = ConnectionPool(loop: loop)
        dateHeader = DateHeaderCache()
    }

    /// Starts `body` on this worker and does not wait for it.
    public func spawn(_ body: @escaping @Sendable (WorkerContext) async -> Void) { worker?.spawn(body) }

    /// This worker's instance of a type, created on first use.
    public func attachment<Value: AnyObject>(_ type: Value.Type, _ make: () -> Value) -> Value {
        let key = ObjectIdentifier(type)
        for entry in attachments where entry.type == key { return unsafeDowncast(entry.object, to: Value.self) }
        let value = make()
        attachments.append((key, value))
        return value
    }
}

/// An event loop with its thread and connections.
public actor Worker {
    public nonisolated let loop: Loop
    public nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }
    let context: WorkerContext
    private var acceptors: [(acceptor: Acceptor, service: HTTPService)] = []
    private var connections: [ObjectIdentifier: HTTPServerConnection] = [:]
    /// The connections that are not established yet, by service.
    private var handshakes: [ObjectIdentifier: HandshakeQueue] = [:]
    private var draining = false
    private var sparedService: HTTPService?

    public init(index: Int) throws(TransportError) {
        let loop = try Loop()
        self.loop = loop
        // Nothing else can access the context before the loop runs.
        nonisolated(unsafe) let context = WorkerContext(loop: loop, index: index)
        self.context = context
        context.worker = self
    }

    /// Runs the loop on its own thread until `stop`. Returns false if no thread could be created.
    @discardableResult
    public nonisolated func start() -> Bool {
        let loop = loop
        return startThread(name: "loop") { loop.run() }
    }

    public nonisolated func stop() { loop.stop() }

    /// Runs `body` on this worker with its context.
    ///
    /// Without the loop as its executor preference, a task may be suspended between checking for an event and waiting for it, and miss the event.
    public func run<Result: Sendable>(_ body: @Sendable (WorkerContext) async -> Result) async -> Result {
        await withTaskExecutorPreference(loop) { await body(context) }
    }

    /// Starts `body` on this worker and does not wait for it.
    public nonisolated func spawn(_ body: @escaping @Sendable (WorkerContext) async -> Void) {
        Task(executorPreference: loop) { await self.run(body) }
    }

    /// Accepts connections from a socket and serves HTTP on each.
    public func serve(_ socket: ListeningSocket, _ service: HTTPService) {
        if draining { return }
        let descriptor = socket.shared ? fcntl(socket.descriptors[0], F_DUPFD_CLOEXEC, 0) : socket.descriptors[context.index]
        let queue = handshakes(of: service)
        let acceptor = Acceptor(descriptor: descriptor, isShared: socket.shared, loop: loop, queue: queue) { connection in
            self.assumeIsolated { $0.accepted(connection, service) }
        }
        acceptors.append((acceptor, service))
        acceptor.start()
    }

    private func accepted(_ descriptor: Int32, _ service: HTTPService) {
        let address = SocketAddress.of(descriptor, remote: true)
        guard makeRoom(for: descriptor, from: address, service), let slot = service.admitConnection(from: address) else {
            Glibc.close(descriptor)
            return
        }
        let arrival = HandshakeQueue.Arrival(descriptor: descriptor, deadline: loop.now &+ service.timeouts.head) {
            isAdmitted in
            guard isAdmitted else { return service.shed(descriptor, slot) }
            Task(executorPreference: self.loop) { await self.serveConnection(descriptor, slot, service) }
        }
        handshakes(of: service).add(arrival)
    }

    private func handshakes(of service: HTTPService) -> HandshakeQueue {
        if let known = handshakes[ObjectIdentifier(service)] { return known }
        let created = HandshakeQueue(loop: loop, isPlain: service.secured.current.tls == nil)
        handshakes[ObjectIdentifier(service)] = created
        return created
    }

    /// Connections that are accepted, and not served yet.
    private var arrivalCount: Int { handshakes.values.reduce(0) { $0 + $1.arrivalCount } }

    /// When descriptors are scarce, closes the longest-idle client connections. If there are none, only loopback clients are admitted.
    ///
    /// Closing one per new connection is not enough: the next client gets the freed low descriptor and is not seen as scarce, so the total would
    /// grow with every second client.
    private func makeRoom(for descriptor: Int32, from address: SocketAddress?, _ service: HTTPService) -> Bool {
        guard Descriptors.isScarce(descriptor) else { return true }
        service.onShortage()
        let idle = connections.values.filter { $0.idleSince != .max }.sorted { $0.idleSince < $1.idleSince }
        let closed = idle.prefix(min(max(Descriptors.limit / 32, 2), (idle.count + 1) / 2)).count { $0.closeIfIdle() }
        return (closed > 0 || address?.isLoopback == true) && Descriptors.allowsIncoming(descriptor)
    }

    private func serveConnection(_ descriptor: Int32, _ slot: HTTPService.Slot, _ service: HTTPService) async {
        defer { service.connectionEnded(slot) }
        guard let stream = Stream(descriptor: descriptor, loop: loop) else { return }
        await serveConnection(over: stream, service)
    }

    /// Serves HTTP on a connection that did not arrive through a listener, regardless of which side dialed. Returns immediately.
    public nonisolated func serve(over socket: OwnedSocket, _ service: HTTPService) {
        Task(executorPreference: loop) { await self.take(socket, service) }
    }

    private func take(_ socket: OwnedSocket, _ service: HTTPService) async {
        guard let slot = service.admitConnection() else { return }
        defer { service.connectionEnded(slot) }
        guard let stream = socket.stream(on: loop) else { return }
        await serveConnection(over: stream, service)
    }

    private func serveConnection(over stream: Stream, _ service: HTTPService) async {
        let connection = HTTPServerConnection(stream: stream, service: service, worker: context)
        connections[ObjectIdentifier(connection)] = connection
        connection.isDraining = draining && service !== sparedService
        await connection.run(handshakes: handshakes(of: service))
        connections[ObjectIdentifier(connection)] = nil
    }

    /// Stops listening and closes idle connections. In-flight requests finish, then their connections close.
    ///
    /// - Parameter spared: a service that goes on as before.
    /// - Returns: whether idle connections may still deliver one more request (`HTTPServerTimeouts.drainGrace`).
    @discardableResult
    public func drain(sparing spared: HTTPService? = nil) -> Bool {
        draining = true
        sparedService = spared
        for (acceptor, service) in acceptors where service !== spared { acceptor.close() }
        acceptors.removeAll { $0.service !== spared }
        return connections.values.filter { $0.service !== spared }.reduce(arrivalCount > 0) { $1.drain() || $0 }
    }

    /// Closes every inbound and outbound connection on this loop whose peer is no longer trusted. Pending operations fail immediately with
    /// `error`, and idle connections are not reused.
    ///
    /// - Parameter peer: selects peers by their authenticated identity (`Stream.peerIdentity`).
    /// - Returns: the number of connections closed.
    @discardableResult
    public func endConnections(_ error: TransportError, where peer: @Sendable (any Sendable) -> Bool) -> Int {
        loop.endConnections(error, where: peer)
    }

    /// Closes every inbound and outbound connection on this loop for which either side's certificate has expired. Pending operations fail with
    /// `.expired`. Call it periodically.
    ///
    /// - Parameter now: seconds since 1970.
    /// - Returns: the number of connections closed.
    @discardableResult
    public func endExpiredConnections(now: Int64) -> Int {
        loop.endExpired(
            TransportError(.expired, "the certificate that this connection was made with has expired"), now: now)
    }

    /// Calls `body` with the requests that are being handled on this worker's connections.
    public func withOpenExchanges<Result: Sendable>(_ body: @Sendable ([HTTPExchange]) -> Result) -> Result {
        body(connections.values.compactMap(\.openExchange))
    }

    /// Connections that still serve a request.
    public var openConnections: Int { connections.count + arrivalCount }
}

/// Runs `body` on a new detached thread.
///
/// - Returns: false if no thread could be created; `body` does not run then.
@discardableResult
public func startThread(name: String, stackBytes: Int = 1 << 20, _ body: @escaping @Sendable () -> Void) -> Bool {
    final class Box {
        let body: @Sendable () -> Void
        init(_ body: @escaping @Sendable () -> Void) { self.body = body }
    }
    var attributes = pthread_attr_t()
    pthread_attr_init(&attributes)
    pthread_attr_setstacksize(&attributes, stackBytes)
    pthread_attr_setdetachstate(&attributes, Int32(PTHREAD_CREATE_DETACHED))
    defer { pthread_attr_destroy(&attributes) }
    var thread = pthread_t()
    let box = Unmanaged.passRetained(Box(body))
    let started = pthread_create(
        &thread, &attributes,
        { raw in
            if let raw { Unmanaged<Box>.fromOpaque(raw).takeRetainedValue().body() }
            return nil
        }, box.toOpaque())
    if started != 0 { box.release() }
    return started == 0
}

/// Runs blocking work on its own thread; nil if no thread could be created.
public func onThread<Value: Sendable>(_ body: @escaping @Sendable () -> Value) async -> Value? {
    await withCheckedContinuation { continuation in
        if !startThread(name: "blocking", { continuation.resume(returning: body()) }) { continuation.resume(returning: nil) }
    }
}
