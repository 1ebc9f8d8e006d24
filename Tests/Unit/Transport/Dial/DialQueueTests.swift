import Base
import Testing

@testable import Transport

/// Dials that end only when the test says so.
private final class HeldDialer: StreamDialer {
    private let address: SocketAddress
    private let takesBack: Bool
    /// How the next dials end: nil for a connection.
    private let outcomes = Locked<[TransportError?]>([])
    let takenBack = Counter()

    init(_ address: SocketAddress, takesBack: Bool) {
        self.address = address
        self.takesBack = takesBack
    }

    func endNext(with error: TransportError? = nil) { outcomes.withLock { $0.append(error) } }

    func dial(with dialer: Dialer, isForRequest: Bool, deadline: UInt64) async throws(TransportError) -> Transport.Stream {
        let alarm = Alarm(loop: dialer.loop)
        while outcomes.withLock({ $0.isEmpty }) { await alarm.sleep(nanoseconds: 1_000_000) }
        if let error = outcomes.withLock({ $0.removeFirst() }) { throw error }
        return try await connect(dialer.loop, to: address, deadline: .max)
    }

    func takeBack(_ stream: Transport.Stream) -> Bool {
        if takesBack { takenBack.increment() }
        return takesBack
    }
}

/// Callers of one pool, on its loop.
private final class Callers {
    let context: WorkerContext
    let upstream: Upstream
    let dialer: HeldDialer
    var connections: [String: HTTPClientConnection] = [:]
    var errors: [String: TransportError.Code] = [:]

    init(_ context: WorkerContext, _ address: SocketAddress, takesBack: Bool) {
        var settings = Upstream.Settings()
        settings.connectTimeout = 60_000_000_000
        self.context = context
        dialer = HeldDialer(address, takesBack: takesBack)
        upstream = Upstream(
            target: HostAndPort(host: "held", port: 80), tls: nil, settings: settings, dialPath: .over(dialer))
    }

    var entry: UpstreamConnections { context.pool.entry(of: upstream) }

    /// Returns once the caller is queued.
    @discardableResult
    func start(_ name: String, fresh: Bool = false, isRequest: Bool = true, deadline: UInt64 = .max) async
        -> RequestCancellation
    {
        let client = RequestCancellation(loop: context.loop)
        var hasStarted = false
        context.loop.spawn { [self] in
            hasStarted = true
            do throws(TransportError) {
                connections[name] = try await context.pool.acquire(
                    upstream, fresh: fresh, for: isRequest ? client : nil, deadline: deadline)
            } catch { errors[name] = error.code }
        }
        while !hasStarted { await context.loop.yield() }
        return client
    }

    /// Makes a request on the caller's connection, and releases it.
    func finish(_ name: String) async throws {
        let connection = try #require(connections[name])
        connection.startRequest("GET", "/")
        connection.endFields()
        try await connection.stream.flush()
        _ = try await connection.readHead(deadline: generousDeadline(context))
        while try await connection.nextBodyPart(deadline: generousDeadline(context)) != nil {}
        context.pool.release(connection)
    }

    func until(_ condition: () -> Bool, sourceLocation: SourceLocation = #_sourceLocation) async {
        await waitOn(context, until: condition, sourceLocation: sourceLocation)
    }
}

private func withCallers(takesBack: Bool = false, _ body: @escaping @Sendable (Callers) async throws -> Void) async throws {
    let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
    defer { servers.stop() }
    await servers.client.run { context in
        do { try await body(Callers(context, servers.address, takesBack: takesBack)) } catch { Issue.record(error) }
    }
}

@Suite struct DialQueueTests {
    @Test func aBurstDialsNoMoreThanTheWindow() async throws {
        try await withCallers { callers in
            for number in 0..<100 { await callers.start("\(number)") }
            #expect(callers.context.pool.dialCount == DialWindow.initialSize)
            for _ in 0..<100 { callers.dialer.endNext() }
            await callers.until { callers.connections.count == 100 }
        }
    }

    @Test func aReleasedConnectionServesAWaiterUnlessItNeedsAFreshOne() async throws {
        try await withCallers { callers in
            callers.dialer.endNext()
            await callers.start("first")
            await callers.until { callers.connections["first"] != nil }
            await callers.start("fresh", fresh: true)
            await callers.start("any")
            try await callers.finish("first")
            await callers.until { callers.connections.count == 2 }
            #expect(callers.connections["any"] === callers.connections["first"])
            #expect(callers.connections["any"]?.isReused == true)
            callers.dialer.endNext()
            await callers.until { callers.connections["fresh"]?.isReused == false }
        }
    }

    @Test(arguments: [false, true])
    func aDialThatWasGivenUpIsKept(byItsDialer: Bool) async throws {
        try await withCallers(takesBack: byItsDialer) { callers in
            await callers.start("gone").receiverLeft()
            await callers.until { callers.errors["gone"] == .cancelled }
            callers.dialer.endNext()
            await callers.until { callers.entry.dialStarts.isEmpty }
            #expect(callers.context.pool.idleCount == (byItsDialer ? 0 : 1))
            #expect(callers.dialer.takenBack.count == (byItsDialer ? 1 : 0))
        }
    }

    @Test func aPollGoesBeforeRequests() async throws {
        try await withCallers { callers in
            await callers.start("before")
            await callers.start("poll", isRequest: false)
            await callers.start("after")
            callers.dialer.endNext()
            await callers.until { !callers.connections.isEmpty }
            #expect(Array(callers.connections.keys) == ["poll"])
        }
    }

    @Test(arguments: [false, true])
    func aFailedDialFailsACallerOnlyIfNobodyWasServedMeanwhile(isOtherServed: Bool) async throws {
        try await withCallers { callers in
            await callers.start("request")
            if isOtherServed {
                await callers.start("poll", isRequest: false)
                callers.dialer.endNext()
                await callers.until { callers.connections["poll"] != nil }
            }
            callers.dialer.endNext(with: .connectionLost)
            await callers.until { callers.entry.window.size < DialWindow.initialSize }
            callers.dialer.endNext()
            await callers.until { callers.errors["request"] != nil || callers.connections["request"] != nil }
            #expect(callers.errors["request"] == (isOtherServed ? nil : .connectionLost))
        }
    }

    @Test(arguments: [(false, TransportError.Code.timedOut), (true, .congested)])
    func aWaitBehindOthersIsNoTimeout(isOtherServed: Bool, code: TransportError.Code) async throws {
        try await withCallers { callers in
            let deadline = callers.context.loop.now + 50_000_000
            // As another worker does when one of its callers gets a connection.
            if isOtherServed { callers.upstream.link.recordSupply(now: deadline + 10_000_000_000) }
            await callers.start("late", deadline: deadline)
            await callers.until { callers.errors["late"] != nil }
            #expect(callers.errors["late"] == code)
            #expect(callers.entry.waiters.isEmpty)
        }
    }

    @Test(arguments: [
        // How long a caller waited, and when in that time another last got a connection, in milliseconds.
        (2_000, 50, false), (2_000, 1_900, true), (30_000, 20_000, false), (30_000, 26_000, true),
    ])
    func anUpstreamThatFellSilentDuringAWaitIsNotFull(waited: UInt64, suppliedAfter: UInt64, isFull: Bool) {
        let millisecond: UInt64 = 1_000_000
        let start = 60_000 * millisecond
        var settings = Upstream.Settings()
        settings.connectTimeout = 5_000 * millisecond
        let upstream = Upstream(target: HostAndPort(host: "far", port: 80), tls: nil, settings: settings)
        upstream.link.recordSupply(now: start + suppliedAfter * millisecond)
        #expect(upstream.keptSupplying(since: start, now: start + waited * millisecond) == isFull)
    }

    @Test(arguments: [
        // The duration of each dial after a first of 1 s, in milliseconds; whether callers wait for the window; its size after 200 dials.
        (1_000, true, DialWindow.sizes.upperBound), (1_000, false, DialWindow.initialSize),
        (1_600, true, DialWindow.sizes.lowerBound),
    ])
    func theWindowFollowsQueueingAndNotDistance(milliseconds: Int, isLimiting: Bool, size: Int) {
        var window = DialWindow()
        window.onSuccess(nanoseconds: 1_000_000_000, isLimiting: false)
        for _ in 0..<200 { window.onSuccess(nanoseconds: UInt64(milliseconds) * 1_000_000, isLimiting: isLimiting) }
        #expect(window.size == size)
    }
}
