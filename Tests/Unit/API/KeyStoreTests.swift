import APITypes
import FoundationEssentials
import Gossip
import Selection
import Storage
import Testing
import Transport
import Trust

@testable import API

private let now: UInt64 = 2_000_000_000
private let day: UInt64 = 86_400
private let alice = UserIdentity(
    subject: "9c8f", username: "alice@anl.gov", domain: "anl.gov", groups: ["g1"], authenticatedAt: now - day)
private let robot = UserIdentity(staticToken: "ci")
private let robotToken = SHA256Digest.of("the token ci")
private let newToken = SHA256Digest.of("what replaced it")

/// A store in a folder of its own.
private final class Fixture: Sendable {
    let folder: String
    let store: KeyStore
    let thread: StorageThread

    init(
        folder: String? = nil, settings: KeySettings = KeySettings(), roles: RoleRules = RoleRules(),
        staticToken: @escaping @Sendable (String) -> SHA256Digest? = { _ in robotToken }, replacedTokens: Set<String> = []
    ) throws {
        self.folder = folder ?? FileManager.default.temporaryDirectory.path + "/keys-\(UInt64.random(in: 0 ... .max))"
        try SecretFile.makeDirectory(self.folder)
        thread = StorageThread()
        try thread.start()
        store = try KeyStore(
            path: self.folder + "/keys.db", site: "argonne", settings: settings, roles: roles, thread: thread,
            nowSeconds: now, staticToken: staticToken, replacedTokens: replacedTokens, log: { _, _ in })
    }

    func remove() { try? FileManager.default.removeItem(atPath: folder) }

    func identify(_ text: String, at time: UInt64 = now) -> Authentication {
        Array(text.utf8).withUnsafeBytes { store.identify($0, digest: Digest.sha256($0), nowSeconds: time) }
    }

    /// The code of a refusal; nil for a caller.
    func code(_ text: String, at time: UInt64 = now) -> String? {
        switch identify(text, at: time) {
        case .caller: nil
        case .refused(let refusal): refusal.code
        case .unknown: "unknown"
        case .unavailable: "unavailable"
        }
    }
}

@Test func aKeyAuthenticatesItsOwner() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let created = try await fixture.store.make(CreateKeyRequest(name: "laptop"), for: alice, nowSeconds: now)
    guard case .caller(let caller) = fixture.identify(created.text) else { throw CancellationError() }
    #expect(caller.user.identity == alice)
    #expect(caller.role == .user)
    // A change of the owner's identity applies from the key's next use.
    var withoutGroups = alice
    withoutGroups.groups = []
    fixture.store.recordIdentity(withoutGroups, nowSeconds: now + 1)
    guard case .caller(let later) = fixture.identify(created.text, at: now + 1) else { throw CancellationError() }
    #expect(later.user.identity.groups == [])
}

@Test(arguments: [
    ("mk_argonne_0123456789ab_\(String(repeating: "A", count: 43))", "invalid_key"), ("mk_", "invalid_key"),
    ("mk_ornl_0123456789ab_secret", "key_of_other_site"), ("mk_ARGONNE_x_y", "invalid_key"), ("sk-other", "unknown"),
    ("mk_\(String(repeating: "a", count: 300))_x_y", "invalid_key"), ("", "unknown"),
])
func invalidKeysAreRefused(_ text: String, _ code: String) throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    #expect(fixture.code(text) == code)
}

@Test func aKeyExpiresWithItsLifetimeOrItsOwnersLogin() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let short = try await fixture.store.make(CreateKeyRequest(name: "s", expiresInSeconds: 60), for: alice, nowSeconds: now)
    #expect(fixture.code(short.text, at: now + 59) == nil)
    #expect(fixture.code(short.text, at: now + 60) == "key_expired")
    // The login is a day old and valid for 30, so 29 days are left, whatever is requested.
    let long = try await fixture.store.make(
        CreateKeyRequest(name: "l", expiresInSeconds: 365 * day), for: alice, nowSeconds: now)
    #expect(long.key.expiresAt == now + 29 * day)
    let program = try await fixture.store.make(CreateKeyRequest(name: "p"), for: robot, token: robotToken, nowSeconds: now)
    #expect(program.key.expiresAt == now + 90 * day)
    for login in [nil, now - 30 * day, 0] {
        var user = alice
        user.authenticatedAt = login
        await #expect(throws: APIError.self) {
            _ = try await fixture.store.make(CreateKeyRequest(name: "x"), for: user, nowSeconds: now)
        }
    }
}

@Test(arguments: [now + 200, .max])
func aFutureLoginTimeCountsAsNow(_ login: UInt64) async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    var user = alice
    user.authenticatedAt = login
    let created = try await fixture.store.make(CreateKeyRequest(name: "x"), for: user, nowSeconds: now)
    #expect(created.key.expiresAt == now + 30 * day)
}

@Test func aKeyIsSuspendedUntilItsOwnerLogsInAgain() async throws {
    var settings = KeySettings()
    settings.unseenDays = 7
    let fixture = try Fixture(settings: settings)
    defer { fixture.remove() }
    let created = try await fixture.store.make(CreateKeyRequest(name: "laptop"), for: alice, nowSeconds: now)
    #expect(fixture.code(created.text, at: now + 7 * day - 1) == nil)
    #expect(fixture.code(created.text, at: now + 7 * day) == "key_sleeps")
    fixture.store.recordIdentity(alice, nowSeconds: now + 8 * day)
    #expect(fixture.code(created.text, at: now + 8 * day) == nil)
}

@Test func creatingAndUsingKeysNeedsTheUserRole() async throws {
    let fixture = try Fixture(roles: RoleRules(operate: AccessRule(groups: ["ops"]), user: AccessRule(groups: ["g1"])))
    defer { fixture.remove() }
    var user = alice
    let created = try await fixture.store.make(CreateKeyRequest(name: "k"), for: user, nowSeconds: now)
    #expect(fixture.code(created.text) == nil)
    // Outside the group, the key is refused and no new one can be created, not even on the login page.
    user.groups = []
    fixture.store.recordIdentity(user, nowSeconds: now + 1)
    guard case .refused(let refusal) = fixture.identify(created.text, at: now + 1) else { throw CancellationError() }
    #expect(refusal.status == 403 && refusal.code == "access_denied")
    let error = await #expect(throws: APIError.self) {
        _ = try await fixture.store.make(CreateKeyRequest(name: "l"), for: user, nowSeconds: now)
    }
    #expect(error?.status == 403 && error?.code == "access_denied")
    // A higher role will do, and a static token has its role by itself.
    user.groups = ["ops"]
    fixture.store.recordIdentity(user, nowSeconds: now + 2)
    #expect(fixture.code(created.text, at: now + 2) == nil)
    let job = try await fixture.store.make(CreateKeyRequest(name: "job"), for: robot, token: robotToken, nowSeconds: now)
    #expect(fixture.code(job.text) == nil)
}

@Test func aStaticTokensKeysEndWithIt() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let created = try await fixture.store.make(CreateKeyRequest(name: "job"), for: robot, token: robotToken, nowSeconds: now)
    #expect(fixture.code(created.text) == nil)
    // The token is removed, or replaced because it was stolen.
    for token in [nil, newToken] {
        #expect(try Fixture(folder: fixture.folder, staticToken: { _ in token }).code(created.text) == "key_owner_gone")
    }
    // A request that started with the old token and finished after its replacement gets no key.
    let later = try Fixture(folder: fixture.folder, staticToken: { _ in newToken })
    let error = await #expect(throws: APIError.self) {
        _ = try await later.store.make(CreateKeyRequest(name: "late"), for: robot, token: robotToken, nowSeconds: now)
    }
    #expect(error?.status == 401)
}

/// Release ce80511 did not record which token created a key.
@Test(
    arguments: [
        (robotToken, false, nil), (nil, false, "key_owner_gone"), (newToken, true, "key_owner_gone"),
    ] as [(SHA256Digest?, Bool, String?)])
func keysOfEarlierVersionsAreBoundToTheCurrentToken(_ token: SHA256Digest?, _ isReplaced: Bool, _ code: String?) throws {
    let folder = FileManager.default.temporaryDirectory.path + "/keys-\(UInt64.random(in: 0 ... .max))"
    try SecretFile.makeDirectory(folder)
    defer { try? FileManager.default.removeItem(atPath: folder) }
    let text = "mk_argonne_0123456789ab_secret"
    do {
        let old = try DatabaseFile.open(
            folder + "/keys.db", migrations: Array(KeyDatabase.migrations.prefix(2)), nowSeconds: now)
        let identity = String(decoding: try JSONEncoder().encode(robot), as: UTF8.self)
        try old.execute(
            """
            INSERT INTO owners VALUES ('static:ci', '\(identity)', \(now));
            INSERT INTO keys VALUES ('0123456789ab', '\(SHA256Digest.of(text).hex)', 'static:ci', 'job', \(now), \(now + day), '{}', 0, 0, 0);
            """)
    }
    let first = try Fixture(folder: folder, staticToken: { _ in token }, replacedTokens: isReplaced ? ["ci"] : [])
    #expect(first.code(text) == code)
    // The binding persists across restarts, whichever token has the name by then.
    #expect(try Fixture(folder: folder, staticToken: { _ in token }).code(text) == code)
    #expect(try Fixture(folder: folder, staticToken: { _ in newToken }).code(text) == "key_owner_gone")
}

@Test func keysSurviveARestart() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let request = CreateKeyRequest(
        name: "laptop", limits: KeyLimits(models: ["m"], project: "p", tokensPerDay: 100, networks: ["10.0.0.0/8"]))
    let created = try await fixture.store.make(request, for: alice, nowSeconds: now)
    let revoked = try await fixture.store.make(CreateKeyRequest(name: "gone"), for: alice, nowSeconds: now)
    _ = try await fixture.store.revoke(revoked.key.id, of: alice.subject)
    let reopened = try Fixture(folder: fixture.folder)
    guard case .caller(let caller) = reopened.identify(created.text) else { throw CancellationError() }
    #expect(caller.user.identity == alice)
    #expect(caller.key?.limits == request.limits && caller.key?.name == "laptop")
    #expect(reopened.code(revoked.text) == "invalid_key")
    #expect(reopened.store.list(of: alice.subject).map(\.id) == [created.key.id])
}

@Test func longExpiredKeysArePruned() async throws {
    var settings = KeySettings()
    settings.perUser = 1
    let fixture = try Fixture(settings: settings)
    defer { fixture.remove() }
    let old = now - 31 * day
    var user = alice
    user.authenticatedAt = old
    let created = try await fixture.store.make(
        CreateKeyRequest(name: "old", expiresInSeconds: 60), for: user, nowSeconds: old)
    // An expired key does not count against the limit.
    let other = try await fixture.store.make(
        CreateKeyRequest(name: "next", expiresInSeconds: 3 * day), for: user, nowSeconds: old + 61)
    let reopened = try Fixture(folder: fixture.folder)
    #expect(reopened.code(created.text) == "invalid_key")
    #expect(reopened.code(other.text) == "key_expired")
}

@Test func usersCannotListOrRevokeOthersKeys() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let created = try await fixture.store.make(CreateKeyRequest(name: "laptop"), for: alice, nowSeconds: now)
    #expect(try await fixture.store.revoke(created.key.id, of: robot.subject) == nil)
    #expect(fixture.code(created.text) == nil)
    #expect(fixture.store.list(of: robot.subject).isEmpty)
    #expect(try await fixture.store.revoke(created.key.id, of: nil) != nil)
    #expect(fixture.code(created.text) == "invalid_key")
}

@Test func aRevocationThatTheDiskRefusedCanBeTriedAgain() async throws {
    let fixture = try Fixture()
    defer { fixture.remove() }
    let created = try await fixture.store.make(CreateKeyRequest(name: "laptop"), for: alice, nowSeconds: now)
    let id = created.key.id
    let file = try DatabaseFile.open(fixture.folder + "/keys.db", migrations: KeyDatabase.migrations, nowSeconds: now)
    try file.execute("CREATE TRIGGER full BEFORE DELETE ON keys BEGIN SELECT RAISE(ABORT, 'the disk is full'); END")
    for _ in 0..<2 {
        let error = await #expect(throws: APIError.self) { _ = try await fixture.store.revoke(id, of: alice.subject) }
        #expect(error?.status == 503)
        #expect(fixture.code(created.text) == "invalid_key")
    }
    #expect(try await fixture.store.revoke(id, of: robot.subject) == nil)
    try file.execute("DROP TRIGGER full")
    #expect(try await fixture.store.revoke(id, of: alice.subject) != nil)
    #expect(try await fixture.store.revoke(id, of: alice.subject) == nil)
    #expect(try Fixture(folder: fixture.folder).code(created.text) == "invalid_key")
}

@Test func concurrentRequestsCannotExceedTheLimit() async throws {
    var settings = KeySettings()
    settings.perUser = 5
    let fixture = try Fixture(settings: settings)
    defer { fixture.remove() }
    let created = await withTaskGroup(of: Bool.self) { group in
        for index in 0..<20 {
            group.addTask {
                (try? await fixture.store.make(CreateKeyRequest(name: "\(index)"), for: alice, nowSeconds: now)) != nil
            }
        }
        return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
    }
    #expect(created == 5)
}

@Test func expiredKeysAreEvictedForNewOnes() async throws {
    var settings = KeySettings()
    settings.perUser = 3
    settings.maxKeys = 4
    let fixture = try Fixture(settings: settings)
    defer { fixture.remove() }
    // One user with any number of short-lived keys holds no more than one user may.
    var created: [String] = []
    for round in 0..<10 {
        let request = CreateKeyRequest(name: "\(round)", expiresInSeconds: 60)
        created.append(try await fixture.store.make(request, for: alice, nowSeconds: now + 100 * UInt64(round)).text)
    }
    #expect(fixture.store.list(of: nil).map(\.name) == ["9", "8", "7"])
    let later = now + 10_000
    #expect(
        created.map { fixture.code($0, at: later) } == Array(repeating: "invalid_key", count: 7)
            + Array(repeating: "key_expired", count: 3))
    // A full node evicts expired keys, oldest first, and refuses only when all keys are active.
    for number in 0..<4 {
        let user = UserIdentity(staticToken: "robot-\(number)")
        _ = try await fixture.store.make(
            CreateKeyRequest(name: "r\(number)"), for: user, token: robotToken, nowSeconds: later)
    }
    #expect(Set(fixture.store.list(of: nil).map(\.name)) == ["r0", "r1", "r2", "r3"])
    let error = await #expect(throws: APIError.self) {
        _ = try await fixture.store.make(CreateKeyRequest(name: "x"), for: alice, nowSeconds: later)
    }
    #expect(error?.status == 409)
    #expect(Set(try Fixture(folder: fixture.folder).store.list(of: nil).map(\.name)) == ["r0", "r1", "r2", "r3"])
}

@Test(arguments: [
    ("10.0.0.0/8", "10.255.0.1", true), ("10.0.0.0/8", "11.0.0.1", false), ("192.0.2.7", "192.0.2.7", true),
    ("192.0.2.7", "192.0.2.8", false), ("0.0.0.0/0", "203.0.113.9", true), ("10.0.0.0/8", "::ffff:10.1.2.3", true),
    ("2001:db8::/32", "2001:db8:1::1", true), ("2001:db8::/32", "2001:db9::1", false), ("0.0.0.0/0", "::1", false),
    ("192.0.2.128/25", "192.0.2.127", false), ("192.0.2.128/25", "192.0.2.200", true),
])
func networkBlocksMatchAddresses(_ block: String, _ address: String, _ isInside: Bool) throws {
    let found = try #require(NetworkBlock(block))
    #expect(found.contains(try #require(SocketAddress(literal: address, port: 1))) == isInside)
}

@Test(arguments: [
    "", "/8", "10.0.0.0/33", "10.0.0.1/8", "10.0.0.0/-1", "10.0.0.0/+8", "10.0.0/8", "example.org", "10.0.0.0/8/8",
])
func invalidNetworkBlocksAreRefused(_ text: String) { #expect(NetworkBlock(text) == nil) }

@Suite struct RoleRuleTests {
    @Test func theHighestMatchingRoleWins() throws {
        let rules = RoleRules(
            operate: AccessRule(groups: ["ops"]), viewer: AccessRule(domains: ["anl.gov"]),
            user: AccessRule(domains: ["anl.gov", "x.org"]))
        var user = alice
        #expect(try rules.role(of: user, nowSeconds: now) == .viewer)
        user.groups = ["ops"]
        #expect(try rules.role(of: user, nowSeconds: now) == .operate)
        user.groups = []
        user.domain = "x.org"
        #expect(try rules.role(of: user, nowSeconds: now) == .user)
        user.domain = "elsewhere.org"
        #expect(throws: AccessRefusal.self) { _ = try rules.role(of: user, nowSeconds: now) }
        #expect(try RoleRules().role(of: user, nowSeconds: now) == .user)
    }
}

@Suite struct RoleTests {
    @Test func rolesAreOrdered() {
        #expect(Role.user < .viewer && Role.viewer < .operate)
        #expect(Role(name: "operator") == .operate)
        #expect(Role(name: "admin") == nil)
    }
}
