import CLinux
import Glibc
import Testing

@testable import Transport

/// Waiting for two streams at once, cancelling the attempt of a disconnected client, and listening sockets.
@Suite struct PrimitiveTests {
    /// One task waits for two attempts. The first to respond wakes it; the other is closed, which its server notices.
    @Test(arguments: [0, 1]) func eitherOfTwoAttempts(winner: Int) async throws {
        let disconnects = Counter()
        let servers = try await Servers.start { exchange in
            if exchange.path == "/fast" {
                return await exchange.respond(status: 200, contentType: "text/plain", body: "fast")
            }
            let outcome = await OneShotWaiter().wait(for: exchange.cancellation, deadline: .max)
            if outcome == .clientGone { disconnects.increment() }
            exchange.stream.close()
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let status = await servers.client.run { context -> Int in
            do throws(TransportError) {
                let pair = [
                    try await context.pool.acquire(upstream, fresh: true),
                    try await context.pool.acquire(upstream, fresh: true),
                ]
                for (index, connection) in pair.enumerated() {
                    connection.startRequest("GET", index == winner ? "/fast" : "/slow")
                    connection.endFields()
                    try await connection.stream.flush()
                    connection.stream.readDeadline = generousDeadline(context)
                }
                // A fresh stream may look readable until it was read once: that wakes too, and costs one more turn.
                while true {
                    await Stream.waitEither(pair[0].stream, pair[1].stream)
                    if pair[winner].stream.canRead { break }
                    pair[1 - winner].stream.canRead = false
                }
                let status = try await pair[winner].readHead(deadline: generousDeadline(context))
                pair[1 - winner].stream.close()
                let alarm = Alarm(loop: context.loop)
                while disconnects.count == 0 { await alarm.sleep(nanoseconds: 1_000_000) }
                return status
            } catch { return -1 }
        }
        #expect(status == 200)
    }

    @Test func aDisconnectCancelsTheUpstreamRequest() async throws {
        let received = Counter()
        let cancelled = Counter()
        let origin = try await Servers.start { exchange in
            received.increment()
            if await OneShotWaiter().wait(for: exchange.cancellation, deadline: .max) == .clientGone {
                cancelled.increment()
            }
            exchange.stream.close()
        }
        defer { origin.stop() }
        let upstream = origin.upstream()
        let proxy = try await Servers.start { exchange in
            do throws(TransportError) {
                let connection = try await exchange.worker.pool.acquire(upstream, for: exchange.cancellation)
                connection.startRequest("GET", "/")
                connection.endFields()
                try await connection.stream.flush()
                _ = try await connection.readHead(deadline: .max)
            } catch {
                if error.code == .cancelled { cancelled.increment() }
            }
            exchange.cancellation.attempts.0?.close()
            exchange.stream.close()
        }
        defer { proxy.stop() }
        await proxy.client.run { context in
            guard let stream = try? await connect(context.loop, to: proxy.address, deadline: generousDeadline(context))
            else { return }
            stream.output.append("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            try? await stream.flush()
            let alarm = Alarm(loop: context.loop)
            while received.count < 1 { await alarm.sleep(nanoseconds: 1_000_000) }
            stream.close()
            while cancelled.count < 2 { await alarm.sleep(nanoseconds: 1_000_000) }
        }
        #expect(cancelled.count == 2)
    }

    @Test func aPortInUseIsAnErrorAlthoughLoopsShareOne() throws {
        let socket = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 2)
        defer { socket.close() }
        #expect(throws: TransportError.self) { try ListeningSocket.bind(socket.address, count: 2) }
    }

    @Test func anInheritedSocketServes() async throws {
        let socket = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 1)
        let inherited = try ListeningSocket.inherited(descriptor: socket.descriptors[0])
        #expect(inherited.address == socket.address)
        let workers = [try Worker(index: 0), try Worker(index: 1)]
        let service = HTTPService(handler: Handler { await $0.respond(status: 200, contentType: "text/plain", body: "ok") })
        for worker in workers {
            worker.start()
            await worker.serve(inherited, service)
        }
        defer { for worker in workers { worker.stop() } }
        let upstream = Upstream(target: HostAndPort(host: "127.0.0.1", port: socket.address.port), tls: nil)
        #expect(await workers[1].run { await fetch($0, upstream) } == "200 ok")
        #expect(throws: TransportError.self) { try ListeningSocket.inherited(descriptor: 0) }
    }

    @Test func aWaiterIsGrantedOnce() async {
        let waiter = OneShotWaiter()
        let granted = Counter()
        await withTaskGroup(of: Void.self) { group in
            for _ in 0..<8 {
                group.addTask { if waiter.grant() { granted.increment() } }
            }
        }
        #expect(granted.count == 1)
    }
}

extension Stream {
    /// Waits until either of two streams may have bytes, has failed, or its deadline has passed.
    ///
    /// What `fill` then does on each tells which. One task that owns two attempts needs no second task.
    fileprivate static func waitEither(_ first: Stream, _ second: Stream) async {
        precondition(first !== second && first.loop === second.loop)
        for stream in [first, second]
        where stream.canRead || stream.failure != nil || !stream.isOpen || !stream.input.isEmpty {
            return
        }
        await waitForActivity(first, second)
    }
}
