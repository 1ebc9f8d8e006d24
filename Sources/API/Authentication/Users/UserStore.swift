import APITypes
import Base
import Gossip
import OperatingSystem
import Selection
import Storage
import Trust

/// This node's local users, their links and their browsers' logins. Requests read them in memory; changes run one at a time on the storage
/// thread.
package actor UserStore {
    package static let maxUsers = 10_000
    /// Beyond this many browsers of one user, the oldest login ends.
    static let maxLoginsPerUser = 16
    static let loginSeconds: UInt64 = 365 * 86_400

    struct State {
        var users: [String: LocalUser] = [:]
        var secrets: [SHA256Digest: UserSecret] = [:]
    }

    private let thread: StorageThread
    package nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    let database: Database
    nonisolated let state: Locked<State>
    private nonisolated let site: String
    private nonisolated let log: Logger
    /// Nil unless the node is a replica.
    private let records: RecordLog?
    /// Users who are removed in memory but still in the database, by ID, so that the removal can be retried.
    var unsavedRemovals: [String: LocalUser] = [:]
    /// Users whose removal has failed at some step, by ID. The other replicas may not know of it.
    private var failedRemovals: [String: LocalUser] = [:]
    /// The digests of logins that have ended only in memory.
    private var unsavedLogouts: Set<String> = []

    /// Opens the database. A damaged file is moved aside and logged.
    package init(
        path: String, site: String, thread: StorageThread, nowSeconds: UInt64, records: RecordLog? = nil, log: Logger
    )
        throws(StorageError)
    {
        let database = try DatabaseFile.open(path, migrations: UserTables.migrations, nowSeconds: nowSeconds)
        if let damaged = database.damagedFile {
            log.error("the local users are lost: restore a backup, or add them again; damaged=\(damaged)")
        }
        try database.execute("PRAGMA secure_delete=ON")
        try UserTables.prune(database, nowSeconds: Retention.seconds(nowSeconds))
        var state = State()
        for user in try UserTables.users(database) { state.users[user.id] = user }
        for secret in try UserTables.secrets(database) { state.secrets[secret.digest] = secret }
        self.state = Locked(state)
        self.database = database
        self.site = site
        self.records = records
        self.thread = thread
        self.log = log
    }

    // MARK: Reading

    /// All users, by name.
    package nonisolated var all: [LocalUser] {
        state.withLock { Array($0.users.values) }.sorted { ($0.name, $0.id) < ($1.name, $1.id) }
    }

    package nonisolated func user(id: String) -> LocalUser? { state.withLock { $0.users[id] } }

    /// Finds a user by name, in any letter case.
    package nonisolated func user(named name: String) -> LocalUser? {
        let name = name.lowercased()
        return state.withLock { $0.users.values.first { $0.name == name } }
    }

    /// Finds the user whom an operator means, by name or by ID.
    ///
    /// - Throws: 409 if two replicas have each added a user of that name.
    package nonisolated func user(meantBy text: String) throws(APIError) -> LocalUser? {
        let named = state.withLock { $0.users.values.filter { $0.name == text.lowercased() } }
        guard named.count > 1 else { return named.first ?? user(id: text) }
        throw APIError(
            409, code: "user_name_ambiguous",
            "\(named.count) people are named \(text): give one by the id, which is \(LocalUser.choices(among: named))")
    }

    /// The links and logins that have not expired, by the ID of their user.
    package nonisolated func secrets(nowSeconds: UInt64) -> [String: [UserSecret]] {
        Dictionary(grouping: state.withLock { $0.secrets.values.filter { nowSeconds < $0.expiresAt } }, by: \.userID)
    }

    /// The user whose browser has a token; nil if the login has ended.
    nonisolated func caller(ofLogin digest: SHA256Digest, nowSeconds: UInt64) -> Caller? {
        find(.login, digest, nowSeconds: nowSeconds).map {
            Caller(user: RequestUser($0.user.identity), role: .user, token: $0.user.token)
        }
    }

    /// The user whom a link would log in.
    package nonisolated func user(withLink text: String, nowSeconds: UInt64) -> LocalUser? {
        find(.link, .of(text), nowSeconds: nowSeconds)?.user
    }

    private nonisolated func find(_ kind: UserSecret.Kind, _ digest: SHA256Digest, nowSeconds: UInt64)
        -> (secret: UserSecret, user: LocalUser)?
    {
        state.withLock { state in
            guard let secret = state.secrets[digest], secret.kind == kind, nowSeconds < secret.expiresAt else { return nil }
            return state.users[secret.userID].map { (secret, $0) }
        }
    }

    /// Whether a user of this name has ever been removed.
    package func hasRemoved(name: String) throws(APIError) -> Bool {
        try write { (database) throws(StorageError) in try UserTables.hasRemoved(name: name, database) }
    }

    // MARK: Users

    /// - Parameter name: as `LocalUser.name(from:)` returns it.
    package func add(_ name: String, by actor: String, nowSeconds: UInt64) async throws(APIError) -> LocalUser {
        guard user(named: name) == nil else {
            throw APIError(
                409, code: "user_exists", parameter: "name",
                "there is a user \(name) already: choose another name, or let them in again with meshnode users link \(name)"
            )
        }
        guard state.withLock({ $0.users.count }) < Self.maxUsers else {
            throw APIError(
                409, code: "too_many_users", "this node has \(Self.maxUsers) users, which is the limit: remove some")
        }
        for unsaved in unsavedRemovals.values where unsaved.name == name { try erase(unsaved) }
        let user = LocalUser(id: Digest.hex(Random.bytes(8)), name: name, createdAt: nowSeconds, createdBy: actor)
        try write { (database) throws(StorageError) in try UserTables.insert(user, database) }
        state.withLock { $0.users[user.id] = user }
        try await publish([user.record])
        return user
    }

    /// Removes a user. Their logins and keys stop working at once, even if the disk write fails.
    ///
    /// - Returns: nil if there is no such user.
    package func remove(_ name: String) async throws(APIError) -> LocalUser? {
        let unsaved = unsavedRemovals.values.first { $0.name == name.lowercased() || $0.id == name }
        guard let user = try user(meantBy: name) ?? unsaved else { return nil }
        let secrets = UserSecret.Kind.allCases.flatMap { self.secrets($0, of: user) }
        let changes = [LocalUser.removal(id: user.id)] + secrets.map { UserSecret.removal(digest: $0.digest.hex) }
        do throws(APIError) {
            try erase(user)
            try await publish(changes)
        } catch {
            failedRemovals[user.id] = user
            // The other replicas learn of it, even if this is not saved either.
            try? await records?.publish(changes)
            throw error
        }
        failedRemovals[user.id] = nil
        return user
    }

    /// Tries again to save the removals and logouts that have failed.
    ///
    /// - Returns: the users whose removal is saved now.
    package func saveRemovals() async -> [LocalUser] {
        try? await saveLogouts()
        var saved: [LocalUser] = []
        for user in failedRemovals.values {
            do throws(StorageError) {
                try delete(user)
                try await records?.publish([LocalUser.removal(id: user.id)])
            } catch { break }
            failedRemovals[user.id] = nil
            saved.append(user)
        }
        return saved
    }

    private func erase(_ user: LocalUser) throws(APIError) {
        do throws(StorageError) { try delete(user) } catch {
            throw unsaved("\(user.name) is locked out, but may get in again after a restart", error)
        }
    }

    func delete(_ user: LocalUser) throws(StorageError) {
        state.withLock { state in
            state.users[user.id] = nil
            state.secrets = state.secrets.filter { $0.value.userID != user.id }
        }
        unsavedRemovals[user.id] = user
        try database.transaction { (database) throws(StorageError) in try UserTables.delete(user, database) }
        unsavedRemovals[user.id] = nil
    }

    // MARK: Links and logins

    /// Makes the secret of a link, in place of the user's earlier one.
    package func makeLink(for user: LocalUser, expiresAt: UInt64) async throws(APIError) -> String {
        let text = Random.token()
        let link = UserSecret(digest: .of(text), kind: .link, userID: user.id, expiresAt: expiresAt)
        try await publish(replace(secrets(.link, of: user), with: link))
        return text
    }

    /// Exchanges the secret of a link for a login.
    ///
    /// - Returns: nil if the link is unknown, used or expired.
    package func logIn(withLink text: String, nowSeconds: UInt64) async throws(APIError)
        -> (user: LocalUser, token: String, expiresAt: UInt64)?
    {
        guard let (link, user) = find(.link, .of(text), nowSeconds: nowSeconds) else { return nil }
        let token = KeyText.make(.login, site: site)
        let login = UserSecret(digest: .of(token), kind: .login, userID: user.id, expiresAt: nowSeconds + Self.loginSeconds)
        let oldest = secrets(.login, of: user).sorted { $0.expiresAt > $1.expiresAt }.dropFirst(Self.maxLoginsPerUser - 1)
        try await publish(replace([link] + oldest, with: login))
        return (user, token, login.expiresAt)
    }

    /// Ends the login of one browser.
    package func logOut(token: String) async throws(APIError) {
        guard let login = state.withLock({ $0.secrets[.of(token)] }) else { return }
        try await end([login])
    }

    /// Ends the logins of all of a user's browsers.
    package func logOut(_ user: LocalUser) async throws(APIError) { try await end(secrets(.login, of: user)) }

    /// They stop working at once, even if the disk write fails.
    private func end(_ logins: [UserSecret]) async throws(APIError) {
        state.withLock { state in for login in logins { state.secrets[login.digest] = nil } }
        unsavedLogouts.formUnion(logins.map(\.digest.hex))
        do throws(StorageError) { try await saveLogouts() } catch {
            throw unsaved("the login has ended, but may work again after a restart", error)
        }
    }

    private func saveLogouts() async throws(StorageError) {
        let digests = unsavedLogouts
        guard !digests.isEmpty else { return }
        try await records?.publish(digests.map(UserSecret.removal(digest:)))
        try database.transaction { (database) throws(StorageError) in
            for digest in digests { try UserTables.deleteSecret(digest: digest, database) }
        }
        unsavedLogouts.subtract(digests)
    }

    private func secrets(_ kind: UserSecret.Kind, of user: LocalUser) -> [UserSecret] {
        state.withLock { $0.secrets.values.filter { $0.userID == user.id && $0.kind == kind } }
    }

    /// This must not be `async`: another request could then run between the caller's check and this change, and use the same link.
    ///
    /// - Returns: the changes to publish.
    private func replace(_ old: [UserSecret], with new: UserSecret) throws(APIError) -> [ReplicatedRecord] {
        try write { (database) throws(StorageError) in
            for secret in old { try UserTables.deleteSecret(digest: secret.digest.hex, database) }
            try UserTables.insert(new, database)
        }
        state.withLock { state in
            for secret in old { state.secrets[secret.digest] = nil }
            state.secrets[new.digest] = new
        }
        return old.map { UserSecret.removal(digest: $0.digest.hex) } + [new.record]
    }

    private func write<Value>(_ body: (borrowing Database) throws(StorageError) -> Value) throws(APIError) -> Value {
        do throws(StorageError) { return try database.transaction(body) } catch {
            throw unsaved("the change could not be saved", error)
        }
    }

    private func publish(_ changes: [ReplicatedRecord]) async throws(APIError) {
        do throws(StorageError) { try await records?.publish(changes) } catch {
            throw unsaved("the change reaches the other replicas only after this one has restarted", error)
        }
    }

    private func unsaved(_ what: String, _ error: StorageError) -> APIError {
        log.finding(.storage).error("the local users cannot be saved: reason=\(error.message)")
        return .unsaved(what, error)
    }
}

extension LocalUser {
    /// The name under which replicas take turns to make or use this user's link.
    package var linkClaim: String { "link of \(id)" }
}

/// Purging removes the user.
extension UserStore: PersonalStore {
    package nonisolated var storeName: String { "users" }
    package nonisolated var isSourceOfRequests: Bool { true }

    package func purge(user name: String) async throws -> Int {
        let known = all + unsavedRemovals.values
        let purged = known.filter { $0.identity.subject == name || $0.name == name.lowercased() }
        for user in purged { _ = try await remove(user.id) }
        try database.scrubDeletedData()
        return purged.count
    }
}
