import Base
import Glibc
import Synchronization
import Testing
import Transport

@testable import ClientCommands
@testable import OperatingSystem

/// A fake authorization server that records the refresh tokens it receives.
final class ScriptedServer: Sendable {
    private let received = Locked<[String]>([])
    private let respond: @Sendable (Int) throws(AuthorizationServer.Failure) -> [String: StoredToken]

    /// - Parameter respond: returns the result of the request with this index.
    init(_ respond: @escaping @Sendable (Int) throws(AuthorizationServer.Failure) -> [String: StoredToken]) {
        self.respond = respond
    }

    convenience init(_ tokens: [String: StoredToken]) {
        self.init { (_) throws(AuthorizationServer.Failure) in tokens }
    }

    /// A server that the test expects to receive no request.
    static var unused: ScriptedServer {
        ScriptedServer { (_) throws(AuthorizationServer.Failure) in throw .refused("asked without need") }
    }

    var receivedTokens: [String] { received.withLock { $0 } }

    func refresh(_ token: String) throws(AuthorizationServer.Failure) -> [String: StoredToken] {
        let number = received.withLock { received in
            received.append(token)
            return received.count - 1
        }
        return try respond(number)
    }
}

/// A thread-safe counter.
private final class Counter: Sendable {
    private let count = Atomic<Int>(0)

    func add() { count.add(1, ordering: .sequentiallyConsistent) }

    /// Blocks until the count reaches `target`. Returns false after 30 s.
    func reaches(_ target: Int) -> Bool {
        for _ in 0..<30_000 {
            if count.load(ordering: .sequentiallyConsistent) >= target { return true }
            usleep(1000)
        }
        return false
    }
}

@Suite struct LoginTokenProviderTests {
    private static let renewed = [
        "server-a": StoredToken(accessToken: "A2", refreshToken: "RA2", scope: "scope-a", expires: 272_201)
    ]

    private let scratch: TemporaryTokenStore

    init() throws {
        scratch = try TemporaryTokenStore()
        try scratch.save(["f": .twoSites(expires: 100_000)])
    }

    private func provider(_ server: ScriptedServer, now: Int64) -> LoginTokenProvider {
        LoginTokenProvider(
            store: scratch.store, now: { now },
            refresh: { (_, token, _) throws(AuthorizationServer.Failure) in try server.refresh(token) },
            discover: { (node) throws(CommandFailure) in throw CommandFailure(exitCode: 1, message: "nobody at \(node)") })
    }

    private func stored(_ resource: String = "server-a") throws -> StoredToken? {
        try scratch.store.read().federations["f"]?.tokens[resource]
    }

    @Test("a fresh token is returned without a request")
    func fresh() throws {
        let server = ScriptedServer.unused
        let issued = try provider(server, now: 99_400).token(node: "https://b.example", federation: nil)
        #expect(issued.token.accessToken == "B" && issued.warning == nil && server.receivedTokens.isEmpty)
    }

    @Test("an expiring token is renewed and stored; other tokens are unchanged")
    func renews() throws {
        let server = ScriptedServer(Self.renewed)
        let provider = provider(server, now: 99_401)
        let issued = try provider.token(node: nil, federation: nil)
        #expect(issued.token == StoredToken(accessToken: "A2", refreshToken: "RA2", scope: "scope-a", expires: 272_201))
        #expect(try stored() == issued.token && stored("server-b")?.accessToken == "B")
        #expect(try provider.token(node: nil, federation: nil).token.accessToken == "A2")
        #expect(server.receivedTokens == ["RA"])
    }

    @Test("renewed on demand")
    func forced() throws {
        let server = ScriptedServer(Self.renewed)
        #expect(try provider(server, now: 0).token(node: nil, federation: nil, forceRenewal: true).token.accessToken == "A2")
    }

    @Test("concurrent commands renew only once")
    func concurrentRenewal() async throws {
        let commands = 6
        let readyToRenew = Counter()
        let server = ScriptedServer { (number) throws(AuthorizationServer.Failure) in
            // Respond only after every command has read the old token and the clock, so that all of them want to renew it.
            guard number == 0, readyToRenew.reaches(commands) else { throw .refused("used twice, or asked alone") }
            return Self.renewed
        }
        let store = scratch.store
        let tokens = await withTaskGroup(of: String?.self) { group in
            for _ in 0..<commands {
                group.addTask {
                    await withCheckedContinuation { continuation in
                        // One thread per command, because waiting for the file lock blocks.
                        startThread(name: "command") {
                            var isFirst = true
                            let now = {
                                if isFirst { readyToRenew.add() }
                                isFirst = false
                                return Int64(99_500)
                            }
                            let provider = LoginTokenProvider(
                                store: store, now: now,
                                refresh: { (_, token, _) throws(AuthorizationServer.Failure) in try server.refresh(token) })
                            let issued = try? provider.token(node: nil, federation: nil)
                            continuation.resume(returning: issued?.token.accessToken)
                        }
                    }
                }
            }
            return await group.reduce(into: Set()) { $0.insert($1) }
        }
        #expect(tokens == ["A2"] && server.receivedTokens.count == 1)
    }

    @Test("the refresh token and scope are kept if the response omits them")
    func omittedFields() throws {
        let server = ScriptedServer([
            "server-a": StoredToken(accessToken: "A2", refreshToken: nil, scope: "", expires: 100_500)
        ])
        _ = try provider(server, now: 99_500).token(node: nil, federation: nil)
        #expect(try stored() == StoredToken(accessToken: "A2", refreshToken: "RA", scope: "scope-a", expires: 100_500))
    }

    @Test(
        "a login that has ended says to log in again",
        arguments: [
            (nil, "invalid_grant"),
            (StoredToken(accessToken: "A2", refreshToken: nil, scope: "less", expires: 200_000), "was revoked"),
        ])
    func ended(token: StoredToken?, message: String) throws {
        let server = ScriptedServer { (_) throws(AuthorizationServer.Failure) in
            guard let token else { throw .refused("invalid_grant") }
            return ["server-a": token]
        }
        let failure = #expect(throws: CommandFailure.self) {
            try provider(server, now: 99_500).token(node: nil, federation: nil)
        }
        #expect(failure?.message.contains("run: meshnode login --node https://a.example") == true)
        #expect(failure?.message.contains(message) == true && failure?.exitCode == 1)
        #expect(try stored()?.accessToken == "A")
    }

    @Test(
        "the old token is used until expiry if the server is unavailable", arguments: [(99_999, true), (100_000, false)])
    func serverUnavailable(now: Int64, isReturned: Bool) throws {
        let server = ScriptedServer { (_) throws(AuthorizationServer.Failure) in throw .unavailable("no route") }
        let issued = try? provider(server, now: now).token(node: nil, federation: nil)
        #expect((issued != nil) == isReturned)
        #expect(issued?.warning?.contains("no route") ?? !isReturned)
    }

    @Test("a token without a refresh token is used until expiry", arguments: [(99_999, true), (100_000, false)])
    func unrenewable(now: Int64, isReturned: Bool) throws {
        var login = FederationLogin.twoSites(expires: 100_000)
        login.tokens["server-a"]?.refreshToken = nil
        try scratch.save(["f": login])
        let issued = try? provider(ScriptedServer.unused, now: now).token(node: nil, federation: nil)
        #expect((issued != nil) == isReturned)
    }

    @Test("missing consent for a site is reported")
    func withoutConsent() throws {
        var login = FederationLogin.twoSites()
        login.tokens["server-b"] = nil
        try scratch.save(["f": login])
        let failure = #expect(throws: CommandFailure.self) {
            try provider(ScriptedServer.unused, now: 0).token(node: "https://b.example", federation: nil)
        }
        #expect(failure?.message.contains("not for site b") == true)
    }

    // MARK: Unknown nodes

    private func discovery(_ apis: [String], server: String = "https://auth.example", federation: String = "f")
        -> NodeDiscovery
    {
        NodeDiscovery(
            federation: federation, site: "a", node: "n",
            authentication: NodeDiscovery.Authentication(
                authorizationServer: server, nativeClientId: "app",
                scopes: [SiteScope(site: "a", scope: "scope-a", apis: apis)]),
            nodes: [], draining: false, cutOff: false, dataRules: false)
    }

    @Test("a new node is discovered through a known one")
    func discoversNode() throws {
        var provider = provider(ScriptedServer.unused, now: 0)
        let discovered = discovery(["https://a.example", "https://new.example"])
        provider.discover = { (node) throws(CommandFailure) in
            guard node == "https://a.example" else { throw CommandFailure(exitCode: 1, message: "asked \(node)") }
            return discovered
        }
        #expect(try provider.token(node: "https://new.example", federation: nil).token.accessToken == "A")
        #expect(try scratch.store.read().federations["f"]?.site(of: "https://new.example") != nil)
    }

    @Test("an unknown node cannot vouch for itself to obtain a site's token")
    func impostor() throws {
        var provider = provider(ScriptedServer.unused, now: 0)
        let forged = discovery(["https://evil.example"])
        provider.discover = { (node) throws(CommandFailure) in
            guard node == "https://evil.example" else { throw CommandFailure(exitCode: 1, message: "away") }
            return forged
        }
        let failure = #expect(throws: CommandFailure.self) {
            try provider.token(node: "https://evil.example", federation: nil)
        }
        #expect(failure?.message.contains("run: meshnode login --node https://evil.example") == true)
    }

    @Test(
        "discovery data of another federation or authorization server is ignored",
        arguments: [("https://auth.example", "g"), ("https://other.example", "f")])
    func changed(server: String, federation: String) throws {
        var provider = provider(ScriptedServer.unused, now: 0)
        let discovered = discovery(["https://new.example"], server: server, federation: federation)
        provider.discover = { (_) throws(CommandFailure) in discovered }
        #expect(throws: CommandFailure.self) { try provider.token(node: "https://new.example", federation: nil) }
        #expect(try scratch.store.read().federations["f"] == .twoSites(expires: 100_000))
    }
}
