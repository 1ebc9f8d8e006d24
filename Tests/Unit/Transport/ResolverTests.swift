import Base
import CLinux
import Dispatch
import Testing

@testable import Transport

@Suite struct ResolverTests {
    /// A name server that answers when it is released.
    private final class NameServer: Sendable {
        let queries = Locked<[String]>([])
        let arrived = DispatchSemaphore(value: 0)
        let release = DispatchSemaphore(value: 0)

        @Sendable func lookUp(_ host: String) -> [[UInt8]]? {
            queries.withLock { $0.append(host) }
            arrived.signal()
            release.wait()
            return [[127, 0, 0, 7]]
        }
    }

    private func resolve(_ host: String, _ resolver: Resolver, _ worker: Worker, milliseconds: UInt64) async -> String? {
        await worker.run { context in
            let (client, deadline) = (RequestCancellation(loop: context.loop), context.loop.now + milliseconds * 1_000_000)
            return try? await resolver.resolve(HostAndPort(host: host, port: 1), for: client, deadline: deadline).first?.host
        }
    }

    @Test func aSilentNameServerCostsFewThreadsAndOneLookUpForEachName() async throws {
        let (server, worker) = (NameServer(), try Worker(index: 0))
        worker.start()
        defer { worker.stop() }
        let resolver = Resolver(lookUp: server.lookUp)
        for number in 0..<40 { #expect(await resolve("host\(number % 20)", resolver, worker, milliseconds: 1) == nil) }
        _ = await onThread { for _ in 0..<Resolver.maxThreads { server.arrived.wait() } }
        #expect(server.queries.withLock { $0.count } == Resolver.maxThreads)
        for _ in 0..<40 { server.release.signal() }
        for number in 0..<20 {
            #expect(await resolve("host\(number)", resolver, worker, milliseconds: 60_000) == "127.0.0.7")
        }
        #expect(server.queries.withLock { $0.count } == 20)
    }

    @Test(.timeLimit(.minutes(1))) func withoutAThreadALookUpFailsAndTheNextOneWorks() async throws {
        let hasThreads = Locked(false)
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        let resolver = Resolver(
            start: { body in hasThreads.withLock { $0 } && startThread(name: "test", body) },
            lookUp: { _ in [[127, 0, 0, 7]] })
        #expect(await resolve("host", resolver, worker, milliseconds: 3_600_000) == nil)
        hasThreads.withLock { $0 = true }
        #expect(await resolve("host", resolver, worker, milliseconds: 60_000) == "127.0.0.7")
    }

    @Test func aKnownNameOutlastsItsNameServer() async throws {
        let (server, worker) = (NameServer(), try Worker(index: 0))
        worker.start()
        defer { worker.stop() }
        let resolver = Resolver(cacheNanoseconds: 0, lookUp: server.lookUp)
        server.release.signal()
        defer { server.release.signal() }
        for _ in 0..<3 { #expect(await resolve("host", resolver, worker, milliseconds: 60_000) == "127.0.0.7") }
    }

    @Test func anAddressThatIsSilentOrRefusesDoesNotHideTheNext() async throws {
        let loopback = SocketAddress(bytes: [127, 0, 0, 1], port: 0)
        let (silent, good) = (try ListeningSocket.bind(loopback, count: 1), try ListeningSocket.bind(loopback, count: 1))
        defer { for socket in [silent, good] { socket.close() } }
        mesh_drop_incoming(silent.descriptors[0])
        let refusing = SocketAddress(bytes: [127, 0, 0, 2], port: good.address.port)
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        func reached(_ addresses: [SocketAddress], milliseconds: UInt64) async -> UInt16? {
            await worker.run { context in
                let deadline = context.loop.now + milliseconds * 1_000_000
                let stream = try? await connect(
                    toFirstOf: addresses, for: RequestCancellation(loop: context.loop), deadline: deadline)
                defer { stream?.close() }
                return stream?.remoteAddress?.port
            }
        }
        #expect(await reached([silent.address, refusing, good.address], milliseconds: 60_000) == good.address.port)
        #expect(await reached([refusing, silent.address], milliseconds: 50) == nil)
    }
}
