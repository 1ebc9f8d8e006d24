import Testing

@testable import Transport

/// The small request that keeps a connection.
private func ping(_ connection: HTTPClientConnection, _ context: WorkerContext) async throws(TransportError) {
    connection.startRequest("POST", "/ping")
    connection.field("Content-Length", 0)
    connection.endFields()
    try await connection.stream.flush()
    _ = try await connection.readHead(deadline: generousDeadline(context))
    while try await connection.nextBodyPart(deadline: generousDeadline(context)) != nil {}
}

private func keepWarm(
    _ context: WorkerContext, _ upstream: Upstream,
    _ policy: ConnectionPool.KeepWarmPolicy = ConnectionPool.KeepWarmPolicy()
) async -> Bool {
    do throws(TransportError) {
        try await context.pool.keepWarm(upstream, policy, deadline: generousDeadline(context)) {
            (connection) throws(TransportError) in
            try await ping(connection, context)
        }
        return true
    } catch { return false }
}

@Suite struct KeepWarmTests {
    @Test func aRequestFindsAConnectionReady() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstream = servers.upstream { $0.isKeptWarm = true }
        let dialCount = await servers.client.run { context in
            var dialCount: [Int] = []
            #expect(await keepWarm(context, upstream))
            dialCount.append(context.pool.dialCount)
            // There is one already.
            #expect(await keepWarm(context, upstream))
            for _ in 0..<5 { _ = await fetch(context, upstream) }
            dialCount.append(context.pool.dialCount)
            return dialCount
        }
        #expect(dialCount == [1, 1])
    }

    /// After a certificate renewal, old connections serve until a new one is ready, so that no request waits.
    @Test func aRenewalCostsNoRequestAHandshake() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstream = servers.upstream { $0.isKeptWarm = true }
        let dialCount = await servers.client.run { context in
            var dialCount: [Int] = []
            _ = await keepWarm(context, upstream)
            upstream.secured.replace(with: nil)
            for _ in 0..<3 { _ = await fetch(context, upstream) }
            dialCount.append(context.pool.dialCount)
            _ = await keepWarm(context, upstream)
            dialCount.append(context.pool.dialCount)
            for _ in 0..<3 { _ = await fetch(context, upstream) }
            dialCount.append(context.pool.dialCount)
            return dialCount
        }
        #expect(dialCount == [1, 2, 2])
    }

    /// A connection that is two renewals old is not used.
    @Test func twoRenewalsRetireAtOnce() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstream = servers.upstream { $0.isKeptWarm = true }
        let dialCount = await servers.client.run { context in
            _ = await keepWarm(context, upstream)
            upstream.secured.replace(with: nil)
            upstream.secured.replace(with: nil)
            _ = await fetch(context, upstream)
            return context.pool.dialCount
        }
        #expect(dialCount == 2)
    }

    @Test func idleConnectionsArePinged() async throws {
        let pings = Counter()
        let servers = try await Servers.start { exchange in
            if exchange.path == "/ping" { pings.increment() }
            await exchange.respond(status: 200, contentType: "text/plain", body: "ok")
        }
        defer { servers.stop() }
        let upstream = servers.upstream { $0.isKeptWarm = true }
        let dialCount = await servers.client.run { context in
            var policy = ConnectionPool.KeepWarmPolicy()
            policy.pingAfter = 0
            for _ in 0..<4 { _ = await keepWarm(context, upstream, policy) }
            return context.pool.dialCount
        }
        #expect(pings.count == 4)
        #expect(dialCount == 1)
    }

    @Test func thePeakNumberOfConnectionsIsKeptWarm() async throws {
        let pings = Counter()
        let servers = try await Servers.start { exchange in
            if exchange.path == "/ping" { pings.increment() }
            await exchange.respond(status: 200, contentType: "text/plain", body: "ok")
        }
        defer { servers.stop() }
        let upstream = servers.upstream { $0.isKeptWarm = true }
        await servers.client.run { context in
            var held: [HTTPClientConnection] = []
            for _ in 0..<3 {
                if let connection = try? await context.pool.acquire(upstream, deadline: generousDeadline(context)) {
                    held.append(connection)
                }
            }
            for connection in held {
                _ = try? await ping(connection, context)
                context.pool.release(connection)
            }
            #expect(context.pool.idleCount == 3)
            held = []
            var policy = ConnectionPool.KeepWarmPolicy()
            policy.pingAfter = 0
            _ = await keepWarm(context, upstream, policy)
        }
        #expect(pings.count == 6)
    }

    @Test func anUnreachableUpstreamFails() async throws {
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        let closed = try ClosedPort()
        defer { withExtendedLifetime(closed) {} }
        let upstream = Upstream(target: HostAndPort(host: "127.0.0.1", port: closed.number), tls: nil)
        #expect(await worker.run { await keepWarm($0, upstream) } == false)
    }
}
