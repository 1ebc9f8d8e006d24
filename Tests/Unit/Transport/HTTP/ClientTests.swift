import Glibc
import Testing

@testable import Transport

@Suite struct ClientTests {
    @Test func connectionsAreReusedAndEachRequestStaysOnItsLoop() async throws {
        let servers = try await Servers.start { exchange in
            let before = exchange.worker.loop.isCurrent
            let alarm = Alarm(loop: exchange.worker.loop)
            await alarm.sleep(nanoseconds: 1_000_000)
            let after = exchange.worker.loop.isCurrent
            await exchange.respond(status: 200, contentType: "text/plain", body: "\(before && after)")
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let (responses, dialCount) = await servers.client.run { context in
            var responses: Set<String> = []
            for _ in 0..<20 { responses.insert(await fetch(context, upstream)) }
            return (responses, context.pool.dialCount)
        }
        #expect(responses == ["200 true"])
        #expect(dialCount == 1)
    }

    /// The loop still holds the pool's timer then: it must find nothing to do.
    @Test func aPoolMayBeFreedBeforeItsLoop() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstream = servers.upstream()
        await servers.client.run { context in
            do throws(TransportError) {
                let pool = ConnectionPool(loop: context.loop)
                let connection = try await pool.acquire(upstream)
                connection.stream.close()
            } catch {}
            // Its timer is due after a second.
            await Alarm(loop: context.loop).sleep(nanoseconds: 1_200_000_000)
        }
        #expect(await servers.client.run { await fetch($0, upstream) } == "200 ok")
    }

    /// vLLM closes keep-alive connections without notice. The next request must still succeed.
    @Test func aStaleConnectionIsReplacedOnce() async throws {
        let requests = Counter()
        let servers = try await Servers.start { exchange in
            requests.increment()
            // Close the connection without announcing it in the response.
            await exchange.respond(status: 200, contentType: "text/plain", body: "ok")
            exchange.stream.fail(.cancelled)
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let responses = await servers.client.run { context in
            var responses: [String] = []
            for _ in 0..<10 { responses.append(await fetch(context, upstream)) }
            return responses
        }
        #expect(responses == Array(repeating: "200 ok", count: 10))
        #expect(requests.count == 10)
    }

    @Test func aFreshConnectionThatClosesIsNotTriedAgain() async throws {
        let requests = Counter()
        let servers = try await Servers.start { exchange in
            requests.increment()
            exchange.stream.close()
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let response = await servers.client.run { await fetch($0, upstream) }
        #expect(response == "endOfStream" || response == "connectionLost")
        #expect(requests.count == 1)
    }

    @Test func aDeadlineEndsTheWait() async throws {
        let servers = try await Servers.start { exchange in
            let waiter = OneShotWaiter()
            _ = await waiter.wait(for: exchange.cancellation, deadline: .max)
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let response = await servers.client.run { await fetch($0, upstream, deadline: $0.loop.now + 50_000_000) }
        #expect(response == "timedOut")
    }

    @Test func errorsHaveTheirCodes() async throws {
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        let closed = try ClosedPort()
        defer { withExtendedLifetime(closed) {} }
        let refused = Upstream(target: HostAndPort(host: "127.0.0.1", port: closed.number), tls: nil)
        let unknown = Upstream(target: HostAndPort(host: "no-such-host.invalid", port: 80), tls: nil)
        #expect(await worker.run { await fetch($0, refused) } == "connectionLost")
        #expect(await worker.run { await fetch($0, unknown) } == "unknownHost")
    }

    @Test func namesAreResolved() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstream = Upstream(target: HostAndPort(host: "localhost", port: servers.address.port), tls: nil)
        #expect(await servers.client.run { await fetch($0, upstream) } == "200 ok")
    }

    @Test(arguments: [(100, true), (100, false), (300_000, true), (300_000, false)])
    func bodiesBothWays(bytes: Int, isStreamed: Bool) async throws {
        let servers = try await Servers.start { exchange in
            var size = 0
            do throws(HTTPSyntaxError) {
                if isStreamed {
                    while let part = try await exchange.nextBodyPart(limit: 1 << 20) { size += part.count }
                } else {
                    size = try await exchange.readBody(limit: 1 << 20).count
                }
            } catch { size = -error.status }
            exchange.startResponse(200)
            exchange.endFields(.streamed)
            do throws(TransportError) {
                for _ in 0..<10 { try await exchange.write(String(repeating: "x", count: size / 10)) }
                try await exchange.finishResponse()
            } catch {}
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let body = String(repeating: "y", count: bytes)
        let response = await servers.client.run { await fetch($0, upstream, method: "POST", body: body) }
        #expect(response == "200 " + String(repeating: "x", count: bytes))
    }

    /// New certificates, or a new authority: what was dialled before takes no new request.
    @Test func aNewSecurityGenerationRetiresConnections() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let dialCount = await servers.client.run { context in
            _ = await fetch(context, upstream)
            upstream.secured.replace(with: nil)
            _ = await fetch(context, upstream)
            return context.pool.dialCount
        }
        #expect(dialCount == 2)
    }

    @Test func aConnectionRetiresAfterItsLifetime() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstream = servers.upstream { $0.lifetime = 0 }
        let dialCount = await servers.client.run { context in
            for _ in 0..<3 { _ = await fetch(context, upstream) }
            return context.pool.dialCount
        }
        #expect(dialCount == 3)
    }
}
