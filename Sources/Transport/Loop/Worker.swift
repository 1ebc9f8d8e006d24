import Glibc
import Synchronization

/// What lives on one loop: plain variables, no locks. Never leaves its worker.
public final class WorkerContext {
    public let loop: Loop
    /// This worker's number, from 0.
    public let index: Int
    public let pool: ConnectionPool
    let dateLine: DateLine
    fileprivate weak var worker: Worker?
    /// What modules above keep for each worker, by their own key.
    /// A handful: looking through them is faster than a dictionary.
    private var attachments: [(type: ObjectIdentifier, object: AnyObject)] = []

    init(loop: Loop, index: Int) {
        self.loop = loop
        self.index = index
        pool = ConnectionPool(loop: loop)
        dateLine = DateLine()
    }

    /// Starts `body` on this worker and does not wait for it.
    public func spawn(_ body: @escaping @Sendable (WorkerContext) async -> Void) { worker?.spawn(body) }

    /// This worker's own object of a type, made at its first use.
    public func attachment<Value: AnyObject>(_ type: Value.Type, _ make: () -> Value) -> Value {
        let key = ObjectIdentifier(type)
        for entry in attachments where entry.type == key { return unsafeDowncast(entry.object, to: Value.self) }
        let made = make()
        attachments.append((key, made))
        return made
    }
}

/// One loop with its thread, and the connections on it.
public actor Worker {
    public nonisolated let loop: Loop
    public nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }
    let context: WorkerContext
    private var acceptors: [Acceptor] = []
    private var connections: [ObjectIdentifier: HTTPServerConnection] = [:]
    private var draining = false

    public init(index: Int) throws(TransportError) {
        let loop = try Loop()
        self.loop = loop
        // Nothing else has the context before the loop runs.
        nonisolated(unsafe) let context = WorkerContext(loop: loop, index: index)
        self.context = context
        context.worker = self
    }

    /// Runs the loop on a thread of its own until `stop`; false if the system has no thread left.
    @discardableResult
    public nonisolated func start() -> Bool {
        let loop = loop
        return startThread(name: "loop") { loop.run() }
    }

    public nonisolated func stop() { loop.stop() }

    /// Runs `body` on this worker, with its own state.
    public func run<Result: Sendable>(_ body: @Sendable (WorkerContext) async -> Result) async -> Result {
        await body(context)
    }

    /// Starts `body` on this worker and does not wait for it.
    public nonisolated func spawn(_ body: @escaping @Sendable (WorkerContext) async -> Void) {
        Task(executorPreference: loop) { await self.run(body) }
    }

    /// Takes connections from a socket and serves HTTP on each.
    public func serve(_ socket: ListeningSocket, _ service: HTTPService) {
        if draining { return }
        let own = socket.shared ? fcntl(socket.descriptors[0], F_DUPFD_CLOEXEC, 0) : socket.descriptors[context.index]
        let acceptor = Acceptor(descriptor: own, isShared: socket.shared, loop: loop) { descriptor in
            self.assumeIsolated { $0.accepted(descriptor, service) }
        }
        acceptors.append(acceptor)
        acceptor.start()
    }

    private func accepted(_ descriptor: Int32, _ service: HTTPService) {
        let address = SocketAddress.of(descriptor, remote: true)
        guard makeRoom(for: descriptor, from: address, service), let place = service.admitConnection(from: address) else {
            Glibc.close(descriptor)
            return
        }
        Task(executorPreference: loop) { await self.converse(descriptor, place, service) }
    }

    /// Where descriptors are scarce, closes the clients that have been idle longest. Without any, only this machine's own are let in.
    ///
    /// One for one would not do: the next client gets the low number that became free, and so every second one would add to the total.
    private func makeRoom(for descriptor: Int32, from address: SocketAddress?, _ service: HTTPService) -> Bool {
        guard Descriptors.isScarce(descriptor) else { return true }
        service.onShortage()
        let idle = connections.values.filter { $0.idleSince != .max }.sorted { $0.idleSince < $1.idleSince }
        let closed = idle.prefix(min(max(Descriptors.limit / 32, 2), (idle.count + 1) / 2)).count { $0.closeIfIdle() }
        return (closed > 0 || address?.isLoopback == true) && Descriptors.allowsIncoming(descriptor)
    }

    private func converse(_ descriptor: Int32, _ place: HTTPService.Place, _ service: HTTPService) async {
        defer { service.connectionEnded(place) }
        guard let stream = Stream(descriptor: descriptor, loop: loop) else { return }
        await converse(over: stream, service)
    }

    /// Serves HTTP over a connection that came by another way than a listener, whoever dialled it; returns at once.
    public nonisolated func serve(over socket: OwnedSocket, _ service: HTTPService) {
        Task(executorPreference: loop) { await self.take(socket, service) }
    }

    private func take(_ socket: OwnedSocket, _ service: HTTPService) async {
        guard let place = service.admitConnection() else { return }
        defer { service.connectionEnded(place) }
        guard let stream = socket.stream(on: loop) else { return }
        await converse(over: stream, service)
    }

    /// Dials `address` and serves HTTP over that connection: for a site that can only connect outwards. Returns when it ends.
    ///
    /// - Parameter tls: the dialler's role in TLS, shaken before `service`'s own, which should then have none.
    public func serve(
        dialling address: SocketAddress, tls: TLSContext? = nil, serverName: String? = nil, deadline: UInt64,
        _ service: HTTPService
    ) async throws(TransportError) {
        let stream = try await connect(loop, to: address, deadline: deadline)
        if let tls {
            do throws(TransportError) {
                try await stream.startTLS(tls, serverName: serverName, deadline: deadline)
            } catch {
                stream.close()
                throw error
            }
        }
        await converse(over: stream, service)
    }

    private func converse(over stream: Stream, _ service: HTTPService) async {
        let connection = HTTPServerConnection(stream: stream, service: service, worker: context)
        connections[ObjectIdentifier(connection)] = connection
        connection.isDraining = draining
        await connection.run()
        connections[ObjectIdentifier(connection)] = nil
    }

    /// Stops listening, closes idle connections, and lets requests under way end; each then closes its connection.
    ///
    /// - Returns: whether idle ones may still bring one more request (`HTTPServerTimeouts.farewell`).
    @discardableResult
    public func drain() -> Bool {
        draining = true
        let hadWaiting = acceptors.reduce(false) { $1.close() || $0 }
        acceptors.removeAll()
        return connections.values.reduce(hadWaiting) { $1.drain() || $0 }
    }

    /// Ends every connection, taken or made on this loop, with a peer that is no longer trusted: what waits on it fails with
    /// `error` at once, and no idle one is used again.
    ///
    /// - Parameter peer: given who a peer proved to be (`Stream.peerIdentity`), whether it is meant.
    /// - Returns: how many were ended.
    @discardableResult
    public func endConnections(_ error: TransportError, where peer: @Sendable (any Sendable) -> Bool) -> Int {
        loop.endConnections(error, where: peer)
    }

    /// Ends every connection, taken or made on this loop, of which one side's certificate is past its end: what waits on it
    /// fails with `.expired`. To be called now and then.
    ///
    /// - Parameter now: seconds since 1970.
    /// - Returns: how many were ended.
    @discardableResult
    public func endExpiredConnections(now: Int64) -> Int {
        loop.endExpired(
            TransportError(.expired, "the certificate that this connection was made with has ended"), now: now)
    }

    /// Connections that still serve a request.
    public var openConnections: Int { connections.count }
}
