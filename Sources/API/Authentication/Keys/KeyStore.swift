import APITypes
import Base
import Gossip
import OperatingSystem
import Selection
import Storage
import Trust

/// Limits on the lifetime and number of API keys.
package struct KeySettings: Sendable, Equatable {
    /// Maximum lifetime of a key; 0 disables key creation.
    package var maximumDays = 90
    /// A key expires at most this long after its owner's login at the identity provider.
    package var reauthenticationDays = 30
    /// A key is suspended once its owner has not been seen for this long, until they log in again.
    package var unseenDays = 30
    /// How often the identity of an owner who also uses login tokens is saved again.
    package var recheckSeconds: UInt64 = 600
    /// Maximum number of keys per owner. Expired keys are retained only while there is room.
    package var perUser = 50
    /// Maximum number of keys on the node, including expired ones.
    package var maxKeys = 100_000

    package init() {}
}

/// This node's API keys: looked up in memory by SHA-256 and persisted in a database.
package final class KeyStore: Sendable {
    package struct State {
        var byDigest: [SHA256Digest: APIKey] = [:]
        package var byID: [String: APIKey] = [:]
        var owners: [String: KeyOwner] = [:]
        private var idsBySubject: [String: Set<String>] = [:]
        /// Owners of other things that act on their behalf, such as batches, while those reference them.
        package var followedOwners: [String: WeakOwner] = [:]
        /// Keys that are revoked in memory but still in the database, by ID, so that the revocation can be retried.
        var unsavedRevocations: [String: APIKey] = [:]

        mutating func insert(_ key: APIKey) {
            byDigest[key.digest] = key
            byID[key.id] = key
            owners[key.owner.subject] = key.owner
            idsBySubject[key.owner.subject, default: []].insert(key.id)
        }

        func keys(of subject: String) -> [APIKey] { idsBySubject[subject, default: []].compactMap { byID[$0] } }

        /// Removes a key, and its owner if it was their last.
        package mutating func remove(_ key: APIKey) {
            byDigest[key.digest] = nil
            byID[key.id] = nil
            idsBySubject[key.owner.subject]?.remove(key.id)
            guard idsBySubject[key.owner.subject]?.isEmpty != false else { return }
            idsBySubject[key.owner.subject] = nil
            owners[key.owner.subject] = nil
        }
    }

    package let settings: KeySettings
    /// The role rules for logged-in users. They do not apply to holders of static tokens.
    package let roles: RoleRules
    package let site: String
    /// The names that the site had before. Its older keys have them.
    let formerSites: [String]
    package let state: Locked<State>
    /// The logins at the users' page, by the SHA-256 of their tokens.
    let sessions = Locked<[SHA256Digest: PageSession]>([:])
    package let storage: KeyDatabase
    /// Returns the SHA-256 of the static token currently configured under a name.
    package let staticToken: @Sendable (String) -> SHA256Digest?
    package let users: UserStore?
    /// Nil unless the node is a replica.
    let records: RecordLog?
    package let log: @Sendable (LogLevel, String) -> Void

    /// Opens the database. A damaged file is moved aside and logged.
    ///
    /// - Parameters:
    ///   - roles: the users that the node admits; checked when a key is created and at each use.
    ///   - staticToken: returns the SHA-256 of the static token currently configured under a name. Its keys are valid only as long as it is.
    ///   - replacedTokens: the names of static tokens that have changed since the last start.
    /// - Throws: if the file is unusable; the error says what to do.
    package init(
        path: String, site: String, formerSites: [String] = [], settings: KeySettings, roles: RoleRules = RoleRules(),
        thread: StorageThread,
        nowSeconds: UInt64, users: UserStore? = nil, records: RecordLog? = nil,
        staticToken: @escaping @Sendable (String) -> SHA256Digest?, replacedTokens: Set<String> = [],
        log: @escaping @Sendable (LogLevel, String) -> Void
    ) throws(StorageError) {
        let database = try DatabaseFile.open(path, migrations: KeyDatabase.migrations, nowSeconds: nowSeconds)
        if let damaged = database.damagedFile {
            log(.error, "\(path) was damaged and is now \(damaged); the keys in it are lost and must be created again")
        }
        try KeyDatabase.prune(database, nowSeconds: Retention.seconds(nowSeconds))
        try KeyDatabase.bindToTokens(database) { replacedTokens.contains($0) ? nil : staticToken($0) }
        let (keys, unreadable) = try KeyDatabase.load(database)
        if unreadable > 0 { log(.warning, "\(unreadable) rows of \(path) cannot be read and are skipped") }
        var state = State()
        for key in keys { state.insert(key) }
        self.state = Locked(state)
        self.settings = settings
        self.roles = roles
        self.site = site
        self.formerSites = formerSites
        self.staticToken = staticToken
        self.users = users
        self.records = records
        self.log = log
        storage = KeyDatabase(database: database, thread: thread)
    }

    /// Authenticates an API key. Tokens without the key prefix are `.unknown`.
    package func identify(_ token: UnsafeRawBufferPointer, digest: SHA256Digest, nowSeconds: UInt64) -> Authentication {
        guard token.starts(with: KeyText.prefix.utf8) else { return .unknown }
        guard let site = KeyText.site(token) else {
            return .refused(AuthenticationRefusal(code: "invalid_key", "this looks like an API key, but is malformed"))
        }
        guard let key = state.withLock({ $0.byDigest[digest] }) else {
            return identifySession(token, of: site, digest: digest, nowSeconds: nowSeconds)
        }
        if let refusal = refusal(of: key, nowSeconds: nowSeconds) { return .refused(refusal) }
        if let use = key.recordUse(nowSeconds: nowSeconds) { save { try await $0.recordUse(key.id, use) } }
        return .caller(Caller(user: key.owner.current.user, role: .user, key: key))
    }

    /// Re-authenticates an earlier caller by key ID, against the key's current state.
    package func identify(id: String, nowSeconds: UInt64) -> Authentication {
        guard let key = state.withLock({ $0.byID[id] }) else { return .unknown }
        if let refusal = refusal(of: key, nowSeconds: nowSeconds) { return .refused(refusal) }
        return .caller(Caller(user: key.owner.current.user, role: .user, key: key))
    }

    /// Re-authenticates the creator of something that still acts on their behalf, using their last seen identity.
    ///
    /// - Parameter token: SHA-256 of the static token that created it; nil for other kinds of token.
    package func identify(_ owner: KeyOwner, token: SHA256Digest?, nowSeconds: UInt64) -> Authentication {
        if let refusal = refusal(of: owner, token: token, nowSeconds: nowSeconds) { return .refused(refusal) }
        return .caller(Caller(user: owner.current.user, role: .user))
    }

    /// Why a known key is currently not accepted; nil if it is.
    package func refusal(of key: APIKey, nowSeconds: UInt64) -> AuthenticationRefusal? {
        guard nowSeconds < key.expiresAt else { return key.expiryRefusal() }
        return refusal(of: key.owner, token: key.token, nowSeconds: nowSeconds)
    }

    func refusal(of owner: KeyOwner, token: SHA256Digest?, nowSeconds: UInt64) -> AuthenticationRefusal? {
        let owner = owner.current
        let identity = owner.user.identity
        if identity.isStatic {
            if isValid(token, of: identity) { return nil }
            let reason =
                identity.localUserID == nil
                ? "the token that created this is no longer valid" : "its owner has been removed from this node"
            return AuthenticationRefusal(code: "key_owner_gone", reason)
        }
        guard nowSeconds < owner.seenAt + UInt64(settings.unseenDays) * 86_400 else {
            return AuthenticationRefusal(
                code: "key_sleeps",
                "its owner has not logged in here for \(settings.unseenDays) days: "
                    + "log in and use the new token once")
        }
        do throws(AccessRefusal) {
            try checkRole(of: identity, nowSeconds: nowSeconds)
        } catch { return AuthenticationRefusal(status: 403, code: "access_denied", error.description) }
        return nil
    }

    /// SHA-256 of the static token that is configured under a holder's name now, or a local user's stand-in for it. Nil if they are gone.
    package func currentToken(of identity: UserIdentity) -> SHA256Digest? {
        guard let id = identity.localUserID else { return staticToken(identity.staticName) }
        return users?.user(id: id)?.token
    }

    /// Whether a static token is still the one configured under its name.
    package func isValid(_ token: SHA256Digest?, of identity: UserIdentity) -> Bool {
        guard let token else { return false }
        return currentToken(of: identity) == token
    }

    /// Checks an owner against the role rules, as for their login token.
    package func checkRole(of identity: UserIdentity, nowSeconds: UInt64) throws(AccessRefusal) {
        guard !identity.subject.hasPrefix(UserIdentity.staticPrefix) else { return }
        _ = try roles.role(of: identity, nowSeconds: nowSeconds)
    }

    /// Records an identity confirmed by the provider. The user's keys are checked against it from now on.
    package func recordIdentity(_ identity: UserIdentity, nowSeconds: UInt64) {
        let (owner, other) = state.withLock { ($0.owners[identity.subject], $0.followedOwners[identity.subject]?.owner) }
        if let other { _ = other.recordIdentity(identity, at: nowSeconds, recheckSeconds: settings.recheckSeconds) }
        guard let owner, owner.recordIdentity(identity, at: nowSeconds, recheckSeconds: settings.recheckSeconds) else {
            return
        }
        save { [self] storage in
            try await storage.recordIdentity(owner)
            try await records?.publish(list(of: owner.subject).map(\.record))
        }
    }

    /// Returns an owner object for something that acts on a user's behalf. `recordIdentity` updates it for as long as it is referenced.
    ///
    /// - Parameter seenAt: when the identity provider confirmed the user, as Unix time in seconds.
    package func follow(_ identity: UserIdentity, seenAt: UInt64) -> KeyOwner {
        state.withLock { state in
            state.followedOwners = state.followedOwners.filter { $0.value.owner != nil }
            let known = state.followedOwners[identity.subject]?.owner ?? KeyOwner(identity, seenAt: seenAt)
            known.recordIdentity(identity, ifAfter: seenAt)
            if let owner = state.owners[identity.subject]?.current {
                known.recordIdentity(owner.user.identity, ifAfter: owner.seenAt)
            }
            state.followedOwners[identity.subject] = WeakOwner(owner: known)
            return known
        }
    }

    /// Writes to the database in the background.
    func save(_ body: @escaping @Sendable @concurrent (KeyDatabase) async throws -> Void) {
        let storage = storage
        let log = log
        Task {
            do { try await body(storage) } catch { log(.warning, "keys could not be saved: \(error)") }
        }
    }
}

/// A request to create an API key.
package struct CreateKeyRequest: Sendable {
    package var name: String
    package var expiresInSeconds: UInt64?
    package var limits = KeyLimits()

    package init(name: String, expiresInSeconds: UInt64? = nil, limits: KeyLimits = KeyLimits()) {
        self.name = String(name.drop { $0 == " " }.reversed().drop { $0 == " " }.reversed())
        self.expiresInSeconds = expiresInSeconds
        self.limits = limits
    }
}

extension KeyStore {
    /// Creates a key. Its text is returned only this once.
    ///
    /// - Parameter token: SHA-256 of the static token that the user presented; nil for other kinds of token.
    package func make(
        _ request: CreateKeyRequest, for user: UserIdentity, token: SHA256Digest? = nil, nowSeconds: UInt64
    ) async throws(APIError) -> (key: APIKey, text: String) {
        // The token may have been replaced since the request began.
        guard !user.isStatic || isValid(token, of: user) else {
            throw APIError(401, type: "authentication_error", code: "invalid_token", "this token is no longer valid")
        }
        do throws(AccessRefusal) {
            try checkRole(of: user, nowSeconds: nowSeconds)
        } catch { throw APIError(403, type: "permission_error", code: "access_denied", error.description) }
        let expiresAt = try expiry(after: request.expiresInSeconds, of: user, nowSeconds: nowSeconds)
        let (id, text) = KeyText.make(site: site)
        // All keys of an owner share one object, even if two are created concurrently.
        let owner = state.withLock { state in
            if let known = state.owners[user.subject] { return known }
            let newOwner = KeyOwner(user, seenAt: nowSeconds)
            state.owners[user.subject] = newOwner
            return newOwner
        }
        _ = owner.recordIdentity(user, at: nowSeconds, recheckSeconds: 0)
        let key = APIKey(
            id: id, name: request.name, digest: SHA256Digest.of(text), owner: owner, token: token,
            createdAt: nowSeconds, expiresAt: expiresAt, limits: request.limits)
        let evicted = try reserve(key, nowSeconds: nowSeconds)
        do throws(StorageError) {
            try await storage.insert(key, insteadOf: evicted.map(\.id))
            try await records?.publish([key.record] + evicted.map { APIKey.revocation(id: $0.id) })
        } catch {
            state.withLock { $0.remove(key) }
            log(.error, "a key could not be saved: \(error)")
            throw .unsaved("the key could not be saved", error)
        }
        return (key, text)
    }

    /// The key's expiry: as requested, capped by the maximum lifetime and the remaining validity of the owner's login.
    func expiry(after seconds: UInt64?, of user: UserIdentity, nowSeconds: UInt64) throws(APIError) -> UInt64 {
        guard settings.maximumDays > 0 else {
            throw APIError(403, type: "permission_error", code: "keys_disabled", "this site does not issue API keys")
        }
        var latest = nowSeconds + UInt64(settings.maximumDays) * 86_400
        if !user.isProgram {
            // Few OpenID providers put the time of the login into an access token.
            guard let login = user.authenticatedAt ?? (user.isOpenID ? nowSeconds : nil) else {
                throw APIError(
                    403, type: "permission_error", code: "login_time_unknown",
                    "your login time, which limits the key's lifetime, is unknown: log in again")
            }
            // A login time in the future, from a fast clock, counts as now.
            latest = min(latest, min(login, nowSeconds) + UInt64(settings.reauthenticationDays) * 86_400)
        }
        guard latest > nowSeconds else {
            throw APIError(
                403, type: "permission_error", code: "login_too_old",
                "your login is older than \(settings.reauthenticationDays) days: log in again")
        }
        return seconds.map { min(nowSeconds + $0, latest) } ?? latest
    }

    /// Reserves a slot for a key, so that concurrent requests cannot exceed the limit. Evicts expired keys, oldest first: the owner's own or, if
    /// the node is full, anyone's.
    ///
    /// - Returns: the evicted keys.
    private func reserve(_ key: APIKey, nowSeconds: UInt64) throws(APIError) -> [APIKey] {
        func limitReached(_ message: String) -> APIError { APIError(409, code: "too_many_keys", message) }
        return try state.withLock { (state) throws(APIError) in
            let ownerKeys = state.keys(of: key.owner.subject)
            var evicted = ownerKeys.filter { $0.expiresAt <= nowSeconds }.sorted { $0.expiresAt < $1.expiresAt }
            let activeCount = ownerKeys.count - evicted.count
            guard activeCount < settings.perUser else {
                throw limitReached("you have \(activeCount) keys, which is the limit per user: revoke some")
            }
            evicted = Array(evicted.prefix(max(0, ownerKeys.count + 1 - settings.perUser)))
            if evicted.isEmpty, state.byID.count >= settings.maxKeys {
                guard let oldest = state.byID.values.min(by: { $0.expiresAt < $1.expiresAt }), oldest.expiresAt <= nowSeconds
                else {
                    if ownerKeys.isEmpty { state.owners[key.owner.subject] = nil }
                    throw limitReached("this node has reached its limit of keys")
                }
                evicted = [oldest]
            }
            for other in evicted { state.remove(other) }
            state.insert(key)
            return evicted
        }
    }

    /// Keys of one owner, or of all; the newest first.
    package func list(of subject: String?) -> [APIKey] {
        state.withLock { state in subject.map(state.keys(of:)) ?? Array(state.byID.values) }
            .sorted { ($0.createdAt, $0.id) > ($1.createdAt, $1.id) }
    }

    /// Finds the ID of a key that is given by its ID or its name. Of several keys with one name, expired ones do not count.
    ///
    /// - Parameter subject: the required owner; nil for any.
    /// - Returns: nil if there is no such key.
    /// - Throws: 409 if the name is ambiguous.
    package func id(of name: String, owner subject: String?, nowSeconds: UInt64) throws(APIError) -> String? {
        if state.withLock({ $0.byID[name] ?? $0.unsavedRevocations[name] }) != nil { return name }
        let unsaved = state.withLock {
            $0.unsavedRevocations.values.filter { subject ?? $0.owner.subject == $0.owner.subject }
        }
        let named = (list(of: subject) + unsaved).filter { $0.name == name }
        let live = named.filter { nowSeconds < $0.expiresAt }
        guard live.count > 1 else { return (live.first ?? named.first)?.id }
        let choices = live.prefix(Self.maxListedKeys).map { "\($0.id) of \($0.owner.current.user.identity.username)" }
        throw APIError(
            409, code: "key_name_ambiguous",
            "\(live.count) keys are named \(name): give one by its id, such as \(choices.joined(separator: ", "))")
    }

    private static let maxListedKeys = 8

    /// Revokes a key immediately.
    ///
    /// - Parameter subject: the required owner; nil for any.
    /// - Returns: nil if that owner has no such key.
    package func revoke(_ id: String, of subject: String?) async throws(APIError) -> APIKey? {
        guard let key = state.withLock({ $0.byID[id] ?? $0.unsavedRevocations[id] }),
            subject == nil || key.owner.subject == subject
        else { return nil }
        // Update memory first: the key stops working now, even if the disk write fails.
        state.withLock { $0.remove(key) }
        do throws(StorageError) { try await saveRevocation(of: id) } catch {
            state.withLock { $0.unsavedRevocations[id] = key }
            log(.error, "the revocation of key \(id) could not be saved: \(error)")
            throw .unsaved("the key is revoked, but may work again after a restart", error)
        }
        return key
    }

    /// Tries again to save the revocations that hold only in memory.
    ///
    /// - Returns: the keys whose revocation is saved now.
    package func saveRevocations() async -> [APIKey] {
        var saved: [APIKey] = []
        for key in state.withLock({ $0.unsavedRevocations.values }) {
            do throws(StorageError) { try await saveRevocation(of: key.id) } catch { break }
            saved.append(key)
        }
        return saved
    }

    private func saveRevocation(of id: String) async throws(StorageError) {
        try await concurrently { () throws(StorageError) in
            try await records?.publish([APIKey.revocation(id: id)])
            try await storage.remove([id])
        }
        state.withLock { $0.unsavedRevocations[id] = nil }
    }
}

extension SHA256Digest {
    package static func of(_ text: String) -> SHA256Digest {
        var text = text
        return text.withUTF8 { Digest.sha256(UnsafeRawBufferPointer($0)) }
    }
}

/// Purging ends a user's sessions, revokes their keys, and deletes the owner's identity with the last one.
extension KeyStore: PersonalStore {
    package var storeName: String { "apiKeys" }
    package var isSourceOfRequests: Bool { true }

    package func purge(user: String) async throws -> Int {
        func isUser(_ owner: KeyOwner) -> Bool {
            owner.subject == user || owner.current.user.identity.username.lowercased() == user.lowercased()
        }
        try await closeSessions { isUser($0.value.owner) }
        let keys = list(of: nil).filter { isUser($0.owner) }
        for key in keys { _ = try await revoke(key.id, of: nil) }
        try await storage.scrubDeletedData()
        try await records?.scrubDeletedData()
        return keys.count
    }
}

extension ResponseStore: PersonalStore {
    package nonisolated var storeName: String { "responses" }
}
