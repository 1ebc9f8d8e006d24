import Base
import Testing
import Transport
import Trust

@testable import Globus
@testable import Logins

private struct Fixture {
    let stub: AuthStub
    let time = AuthClock()
    let introspector: TokenIntrospector

    init(
        _ edit: (inout IntrospectionSettings) -> Void = { _ in },
        _ response: @escaping @Sendable (AuthStub.Request) async -> AuthStub.Response
    ) async throws {
        stub = try await AuthStub(response)
        var settings = IntrospectionSettings(client: gateway())
        edit(&settings)
        introspector = TokenIntrospector(
            settings: settings, services: stub.services, web: WebClient(), clock: time.clock, jitter: RetryJitter(seed: 7))
    }

    /// `user`, the refusal's reason, or `unavailable SECONDS`.
    func identify(_ token: String) async -> String {
        switch await introspector.identify(Array(token.utf8)) {
        case .active(let identity): identity.username
        case .refused(let refusal): "\(refusal.reason)"
        case .unavailable(let seconds, _): "unavailable \(seconds)"
        }
    }
}

/// Counts callers. They run on this actor, so a caller is seen as counted only once it is suspended, waiting for its result.
private actor Callers {
    private var count = 0
    private var watchers: [(wanted: Int, continuation: CheckedContinuation<Void, Never>)] = []

    func identify(_ fixture: Fixture, _ token: String) async -> String {
        count += 1
        for watcher in watchers where watcher.wanted == count { watcher.continuation.resume() }
        return await fixture.identify(token)
    }

    /// Returns once that many callers have started.
    func wait(for wanted: Int) async {
        guard count < wanted else { return }
        await withCheckedContinuation { watchers.append((wanted, $0)) }
    }
}

private func active(_ request: AuthStub.Request) -> AuthStub.Response { AuthStub.Response(body: introspection()) }
private func unavailable(_ request: AuthStub.Request) -> AuthStub.Response { AuthStub.Response(status: 503, body: "{}") }
private func inactive(_ request: AuthStub.Request) -> AuthStub.Response { AuthStub.Response(body: #"{"active":false}"#) }

@Suite struct IntrospectorTests {
    @Test(.timeLimit(.minutes(1))) func concurrentRequestsWithOneTokenShareOneQuery() async throws {
        let callers = Callers()
        let fixture = try await Fixture { request in
            await callers.wait(for: 100)
            return active(request)
        }
        defer { fixture.stub.stop() }
        let results = await withTaskGroup(of: String.self) { group in
            for _ in 0..<100 { group.addTask { await callers.identify(fixture, "one") } }
            return await group.reduce(into: []) { $0.append($1) }
        }
        #expect(results.count == 100 && Set(results) == ["alice@anl.gov"])
        #expect(fixture.stub.count == 1)
    }

    @Test func revocationTakesEffectWhenTheEntryExpires() async throws {
        let fixture = try await Fixture { active($0) }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify("a") == "alice@anl.gov")
        fixture.stub.setHandler { inactive($0) }
        fixture.time.advance(200)
        #expect(await fixture.identify("a") == "alice@anl.gov")
        #expect(fixture.stub.count == 1)
        fixture.time.advance(101)
        #expect(await fixture.identify("a") == "inactive")
        #expect(fixture.stub.count == 2)
        // A rejection is cached for 60 s.
        fixture.stub.setHandler { active($0) }
        fixture.time.advance(59)
        #expect(await fixture.identify("a") == "inactive")
        fixture.time.advance(2)
        #expect(await fixture.identify("a") == "alice@anl.gov")
    }

    @Test func anEntryIsRefreshedAheadWithoutWaiting() async throws {
        let fixture = try await Fixture { active($0) }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify("a") == "alice@anl.gov")
        fixture.stub.setHandler { inactive($0) }
        fixture.time.advance(250)
        // After four fifths of its lifetime, an entry is served from the cache and refreshed in the background.
        #expect(await fixture.identify("a") == "alice@anl.gov")
        while await fixture.identify("a") != "inactive" { await Task.yield() }
        #expect(fixture.stub.count == 2)
    }

    @Test func entryNeverOutlivesItsToken() async throws {
        let end = AuthClock.start + 40
        let fixture = try await Fixture { _ in AuthStub.Response(body: introspection(["exp": "\(end)"])) }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify("a") == "alice@anl.gov")
        fixture.time.advance(41)
        fixture.stub.setHandler { unavailable($0) }
        #expect(await fixture.identify("a").hasPrefix("unavailable"))
    }

    @Test func aMinuteWithoutGlobusAuth() async throws {
        let fixture = try await Fixture { active($0) }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify("known") == "alice@anl.gov")
        fixture.time.advance(299)
        fixture.stub.setHandler { unavailable($0) }
        for second in 0..<60 {
            #expect(await fixture.identify("known") == "alice@anl.gov", "second \(second)")
            #expect(await fixture.identify("new").hasPrefix("unavailable"), "second \(second)")
            fixture.time.advance(1)
        }
        // Neither failure was cached as a rejection.
        fixture.stub.setHandler { active($0) }
        fixture.time.advance(11)
        #expect(await fixture.identify("new") == "alice@anl.gov")
        #expect(await fixture.identify("known") == "alice@anl.gov")
    }

    @Test func knownUserIsServedWhileGlobusAuthHangs() async throws {
        let fixture = try await Fixture { active($0) }
        defer { fixture.stub.stop() }
        guard case .active(let identity) = await fixture.introspector.identify(Array("known".utf8)) else {
            Issue.record("the token was not accepted")
            return
        }
        let digest = try #require(SHA256Digest(hex: String(repeating: "a", count: 64)))
        let (wall, later) = (AuthClock.start, UInt64(301_000_000_000))
        var machine = IntrospectionMachine(TokenCacheSettings())
        #expect(machine.onToken(digest, now: 0, wall: wall) == .query)
        #expect(machine.onSlowResponse(digest, now: 0, wall: wall) == nil)
        _ = machine.onResult(digest, .success(identity), now: 0, wall: wall)
        #expect(machine.onToken(digest, now: later, wall: wall) == .query)
        #expect(machine.onToken(digest, now: later, wall: wall) == .wait)
        #expect(machine.onSlowResponse(digest, now: later, wall: wall) == identity)
        #expect(machine.onToken(digest, now: later, wall: wall) == .respond(.active(identity)))
        #expect(machine.onSlowResponse(digest, now: later, wall: identity.expiresAt) == nil)
    }

    @Test func knownUserIsServedOnlyUntilTheEntryIsStale() async throws {
        let fixture = try await Fixture({ $0.cache.staleSeconds = 900 }) { active($0) }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify("known") == "alice@anl.gov")
        fixture.stub.setHandler { unavailable($0) }
        fixture.time.advance(890)
        #expect(await fixture.identify("known") == "alice@anl.gov")
        fixture.time.advance(20)
        #expect(await fixture.identify("known").hasPrefix("unavailable"))
    }

    @Test func outagePausesQueriesForUnknownTokens() async throws {
        let fixture = try await Fixture { _ in AuthStub.Response(status: 429, body: "{}", retryAfter: "5") }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify("first") == "unavailable 5")
        let requests = fixture.stub.count
        for number in 0..<500 { #expect(await fixture.identify("t\(number)") == "unavailable 5") }
        #expect(fixture.stub.count == requests && requests == 1)
        fixture.time.advance(6)
        fixture.stub.setHandler { active($0) }
        #expect(await fixture.identify("first") == "alice@anl.gov")
    }

    @Test(arguments: [
        AuthStub.Response(body: "garbage"), AuthStub.Response(body: "[]"), AuthStub.Response(body: ""),
        AuthStub.Response(body: #"{"active":"#), AuthStub.Response(body: String(repeating: "[", count: 100_000)),
        AuthStub.Response(body: #"{"active":true,"x":""# + String(repeating: "a", count: 2 << 20) + #""}"#),
        AuthStub.Response(status: 500, body: "<html>"), AuthStub.Response(status: 401, body: #"{"error":"invalid_client"}"#),
        AuthStub.Response(status: 302, body: ""), AuthStub.Response(status: 400, body: #"{"error":"x"}"#),
    ])
    func invalidResponseIsNotARejection(_ response: AuthStub.Response) async throws {
        let fixture = try await Fixture { _ in response }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify("a").hasPrefix("unavailable"))
        fixture.time.advance(11)
        fixture.stub.setHandler { active($0) }
        #expect(await fixture.identify("a") == "alice@anl.gov")
    }

    @Test(arguments: ["", "a b", "a\n", String(repeating: "a", count: 8193), "ä"])
    func malformedTokenIsNotQueried(_ token: String) async throws {
        let fixture = try await Fixture { active($0) }
        defer { fixture.stub.stop() }
        #expect(await fixture.identify(token) == "malformed")
        #expect(fixture.stub.count == 0)
    }

    @Test func garbageTokensDoNotEvictKnownUsers() throws {
        var settings = IntrospectionSettings(client: gateway())
        settings.cache.maxAcceptedTokens = 100
        settings.cache.maxRejectedTokens = 1000
        var machine = IntrospectionMachine(settings.cache)
        let known = key("known")
        #expect(machine.onToken(known, now: 0, wall: 0) == .query)
        let identity = LoginIdentity(subject: "a", username: "a", expiresAt: 1000)
        _ = machine.onResult(known, .success(identity), now: 0, wall: 0)
        for number in 0..<50_000 {
            let garbage = key("garbage \(number)")
            guard machine.onToken(garbage, now: 0, wall: 0) == .query else { continue }
            _ = machine.onResult(garbage, .failure(TokenRefusal(.inactive, "")), now: 0, wall: 0)
        }
        #expect(machine.rejected.count == 1000 && machine.accepted.count == 1 && machine.inFlight.isEmpty)
        #expect(machine.onToken(known, now: 0, wall: 0) == .respond(.active(identity)))
    }

    @Test func oneClientsUnknownTokensLeaveRoomForOthers() {
        var settings = IntrospectionSettings(client: gateway())
        settings.cache.maxQueriesPerClient = 8
        var machine = IntrospectionMachine(settings.cache)
        func present(_ text: String, _ client: String?, now: UInt64 = 0) -> IntrospectionMachine.Step {
            machine.onToken(key(text), from: client, now: now, wall: 0)
        }
        let identity = LoginIdentity(subject: "s", username: "u@x", expiresAt: 10_000)
        #expect(present("known", "flood") == .query)
        _ = machine.onResult(key("known"), .success(identity), now: 0, wall: 0)
        for number in 0..<8 { #expect(present("garbage \(number)", "flood") == .query) }
        let refused = IntrospectionMachine.Step.respond(
            .unavailable(retryAfterSeconds: 1, "too many new tokens at once from your network address"))
        for number in 8..<5000 { #expect(present("garbage \(number)", "flood") == refused) }
        #expect(machine.inFlight.count == 8)
        // Not limited: known users of that client, even on refresh, callers that join a query, and other clients.
        #expect(present("known", "flood") == .respond(.active(identity)))
        #expect(present("known", "flood", now: 301_000_000_000) == .query)
        #expect(present("garbage 0", "flood") == .wait)
        #expect(present("new", "elsewhere") == .query)
        #expect(present("own", nil) == .query)
        // Each finished query frees one slot, whatever its outcome.
        _ = machine.onResult(key("garbage 0"), .failure(TokenRefusal(.inactive, "")), now: 0, wall: 0)
        #expect(present("garbage 8", "flood") == .query)
        #expect(present("garbage 9", "flood") == refused)
        _ = machine.onFailure(key("garbage 1"), ServiceError(.unavailable, ""), now: 0, wall: 0)
        #expect(present("garbage 9", "flood") == .query)
        for number in 2..<10 {
            _ = machine.onResult(key("garbage \(number)"), .failure(TokenRefusal(.inactive, "")), now: 0, wall: 0)
        }
        #expect(machine.queriesByClient == ["elsewhere": 1])
    }

    @Test(.timeLimit(.minutes(1))) func concurrentQueriesAreLimited() async throws {
        let callers = Callers()
        let concurrency = Locked((now: 0, peak: 0))
        let fixture = try await Fixture({
            $0.cache.maxConcurrentQueries = 4
            $0.cache.maxQueuedQueries = 8
        }) { request in
            concurrency.withLock {
                $0.now += 1
                $0.peak = max($0.peak, $0.now)
            }
            // No query ends until all callers have arrived and the maximum is in flight.
            await callers.wait(for: 60)
            while concurrency.withLock({ $0.peak < 4 }) { await Task.yield() }
            concurrency.withLock { $0.now -= 1 }
            return active(request)
        }
        defer { fixture.stub.stop() }
        let results = await withTaskGroup(of: String.self) { group in
            for number in 0..<60 { group.addTask { await callers.identify(fixture, "t\(number)") } }
            return await group.reduce(into: [:]) { $0[$1, default: 0] += 1 }
        }
        #expect(concurrency.withLock { $0.peak } == 4)
        #expect(results == ["alice@anl.gov": 12, "unavailable 1": 48])
    }
}
