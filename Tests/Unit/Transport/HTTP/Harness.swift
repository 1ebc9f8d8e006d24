import Base
import Glibc
import Synchronization
import Testing

@testable import Transport

/// What a test's server does with a request.
struct Handler: HTTPHandler {
    let body: @Sendable (HTTPExchange) async -> Void
    var refusals = Recorder()

    func handle(_ exchange: HTTPExchange) async { await body(exchange) }
    func refused(_ error: TransportError, from address: SocketAddress?) { refusals.add(error.message) }
}

/// Collects strings from any thread.
final class Recorder: Sendable {
    private let texts = Locked<[String]>([])
    func add(_ text: String) { texts.withLock { $0.append(text) } }
    var all: [String] { texts.withLock { $0 } }
}

/// A thread-safe counter.
final class Counter: Sendable {
    private let value = Atomic<Int>(0)
    @discardableResult func increment() -> Int { value.add(1, ordering: .sequentiallyConsistent).newValue }
    var count: Int { value.load(ordering: .sequentiallyConsistent) }
}

/// Two workers, a server on both, and a third worker for clients.
struct Servers {
    let workers: [Worker]
    let client: Worker
    let address: SocketAddress
    let service: HTTPService

    static func start(
        tls: TLSContext? = nil, timeouts: HTTPServerTimeouts = HTTPServerTimeouts(), refusals: Recorder = Recorder(),
        _ body: @escaping @Sendable (HTTPExchange) async -> Void
    ) async throws -> Servers {
        let workers = [try Worker(index: 0), try Worker(index: 1)]
        let client = try Worker(index: 0)
        let socket = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 2)
        let service = HTTPService(
            handler: Handler(body: body, refusals: refusals), securedBy: TLSSource(tls), timeouts: timeouts)
        for worker in workers {
            worker.start()
            await worker.serve(socket, service)
        }
        client.start()
        return Servers(workers: workers, client: client, address: socket.address, service: service)
    }

    func upstream(_ edit: (inout Upstream.Settings) -> Void = { _ in }, tls: TLSContext? = nil, name: String? = nil)
        -> Upstream
    {
        var settings = Upstream.Settings()
        edit(&settings)
        return Upstream(
            target: HostAndPort(host: address.host, port: address.port), tls: tls, serverName: name, settings: settings)
    }

    func stop() {
        for worker in workers + [client] { worker.stop() }
    }
}

/// A deadline that only a hanging test reaches.
func generousDeadline(_ context: WorkerContext) -> UInt64 { context.loop.now + 30_000_000_000 }

/// The status and body of a response, or the error's code.
func fetch(
    _ context: WorkerContext, _ upstream: Upstream, method: StaticString = "GET", _ target: String = "/", body: String = "",
    deadline: UInt64? = nil
) async -> String {
    do throws(TransportError) {
        let response = try await context.pool.request(
            upstream, method: method, target: target, body: Array(body.utf8), limit: 1 << 24,
            deadline: deadline ?? generousDeadline(context))
        return "\(response.status) \(String(decoding: response.body, as: UTF8.self))"
    } catch { return "\(error.code)" }
}

/// A bound port that nobody listens on. No other test can get it while this object lives.
final class ClosedPort {
    private let descriptor: Int32
    let number: UInt16

    init() throws {
        let descriptor = openSocket(AF_INET)
        try #require(descriptor >= 0)
        self.descriptor = descriptor
        let isBound = SocketAddress(bytes: [127, 0, 0, 1], port: 0).withSockaddr { Glibc.bind(descriptor, $0, $1) } == 0
        number = SocketAddress.of(descriptor, remote: false)?.port ?? 0
        try #require(isBound && number > 0)
    }

    deinit { close(descriptor) }
}

/// Waits on a worker until a condition holds. The test fails if it never does.
func waitOn(_ context: WorkerContext, until condition: () -> Bool, sourceLocation: SourceLocation = #_sourceLocation) async {
    let alarm = Alarm(loop: context.loop)
    let deadline = generousDeadline(context)
    while !condition(), context.loop.now < deadline { await alarm.sleep(nanoseconds: 1_000_000) }
    let holds = condition()
    #expect(holds, sourceLocation: sourceLocation)
}
