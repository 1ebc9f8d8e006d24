import Base
import Testing

@testable import LocalModels

/// A token origin that the test controls.
private final class FakeOrigin: TokenOrigin {
    private let state = Locked<(tokens: [String], refusals: [String?], failure: TokenFailure?)>(([], [], nil))
    let refusalPause: UInt64 = 5_000_000_000
    private let life: UInt64?
    private let renewAfter: UInt64

    init(_ tokens: [String], renewAfter: UInt64 = 100, life: UInt64? = nil) {
        self.renewAfter = renewAfter
        self.life = life
        state.withLock { $0.tokens = tokens }
    }

    var refusals: [String?] { state.withLock { $0.refusals } }
    var failure: TokenFailure? {
        get { state.withLock { $0.failure } }
        set { state.withLock { $0.failure = newValue } }
    }

    func read(refused: String?) async throws(TokenFailure) -> TokenReading {
        // Let other tasks run.
        await Task.yield()
        let next = state.withLock { state -> Result<String, TokenFailure> in
            state.refusals.append(refused)
            if let failure = state.failure { return .failure(failure) }
            return .success(state.tokens.count > 1 ? state.tokens.removeFirst() : state.tokens[0])
        }
        switch next {
        case .success(let token): return TokenReading(token: token, renewAfter: renewAfter, expiresAfter: life)
        case .failure(let failure): throw failure
        }
    }
}

private final class Clock: Sendable {
    let now = Locked<UInt64>(1_000)
    @Sendable func read() -> UInt64 { now.withLock { $0 } }
    func pass(_ nanoseconds: UInt64) { now.withLock { $0 += nanoseconds } }
}

@Suite struct CredentialTests {
    private let clock = Clock()
    private let warnings = Warnings()

    private final class Warnings: Sendable {
        let lines = Locked<[String]>([])
        @Sendable func add(_ line: String) { lines.withLock { $0.append(line) } }
    }

    private func credential(_ origin: FakeOrigin) -> Credential {
        Credential(origin, warn: warnings.add, clock: clock.read)
    }

    @Test("the first request waits for a token, and later ones reuse it")
    func first() async {
        let origin = FakeOrigin(["one", "two"])
        let credential = credential(origin)
        #expect(credential.authorization == nil)
        await credential.prepare()
        #expect(credential.authorization == "Bearer one")
        await credential.prepare()
        #expect(origin.refusals == [nil])
    }

    @Test("concurrent requests share one read")
    func oneFlight() async {
        let origin = FakeOrigin(["one", "two"])
        let credential = credential(origin)
        await withTaskGroup { group in
            for _ in 0..<50 { group.addTask { await credential.prepare() } }
        }
        #expect(credential.authorization == "Bearer one")
        #expect(origin.refusals.count == 1)
    }

    @Test("an expired token is replaced before it is used")
    func life() async {
        let origin = FakeOrigin(["one", "two"], renewAfter: 90, life: 100)
        let credential = credential(origin)
        await credential.prepare()
        clock.pass(100)
        await credential.prepare()
        #expect(credential.authorization == "Bearer two")
    }

    @Test("a rejected token is renewed only once")
    func refused() async {
        let origin = FakeOrigin(["one", "two", "three"])
        let credential = credential(origin)
        await credential.prepare()
        #expect(await credential.renew(refused: "Bearer one"))
        #expect(credential.authorization == "Bearer two")
        #expect(await credential.renew(refused: "Bearer one"))
        #expect(credential.authorization == "Bearer two")
        #expect(origin.refusals == [nil, "one"])
    }

    @Test("concurrent rejections wait for one renewal")
    func refusedTogether() async {
        let origin = FakeOrigin(["one", "two", "three"])
        let credential = credential(origin)
        await credential.prepare()
        let renewed = await withTaskGroup { group in
            for _ in 0..<50 { group.addTask { await credential.renew(refused: "Bearer one") } }
            return await group.reduce(into: []) { $0.append($1) }
        }
        #expect(renewed == [Bool](repeating: true, count: 50))
        #expect(credential.authorization == "Bearer two")
        #expect(origin.refusals == [nil, "one"])
    }

    @Test("renewals after rejections are rate-limited")
    func refusedAgain() async {
        let origin = FakeOrigin(["one", "two", "three"])
        let credential = credential(origin)
        await credential.prepare()
        #expect(await credential.renew(refused: "Bearer one"))
        #expect(await credential.renew(refused: "Bearer two") == false)
        clock.pass(origin.refusalPause)
        #expect(await credential.renew(refused: "Bearer two"))
        #expect(origin.refusals.count == 3)
    }

    @Test("renewal fails if the origin has no other token")
    func refusedForGood() async {
        let credential = credential(FakeOrigin(["one"]))
        await credential.prepare()
        #expect(await credential.renew(refused: "Bearer one") == false)
        #expect(await Credential(fixed: "k").renew(refused: "Bearer k") == false)
        #expect(Credential(fixed: "k").authorization == "Bearer k")
    }

    @Test("a failed read keeps the token, logs a warning, and is retried after a delay")
    func failure() async {
        let origin = FakeOrigin(["one", "two"], renewAfter: 90, life: 100)
        let credential = credential(origin)
        await credential.prepare()
        origin.failure = TokenFailure("no file")
        clock.pass(100)
        await credential.prepare()
        #expect(credential.authorization == "Bearer one")
        #expect(warnings.lines.withLock { $0 } == ["no file; the current token is kept"])
        await credential.prepare()
        #expect(origin.refusals.count == 2)
        origin.failure = nil
        clock.pass(Credential.retryPause)
        #expect(await credential.renew(refused: "Bearer one"))
        #expect(credential.authorization == "Bearer two")
    }
}
