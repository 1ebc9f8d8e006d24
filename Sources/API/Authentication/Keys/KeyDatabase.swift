import Base
import FoundationEssentials
import Gossip
import OperatingSystem
import Selection
import Storage
import Trust

/// Persists keys and their owners. `KeyStore` holds in memory what each request needs.
package actor KeyDatabase {
    private let thread: StorageThread
    package nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    let database: Database

    /// Stores no secrets, only each key's SHA-256. The `day` and `tokens` columns are unused: the quota ledger counts usage.
    static let migrations = [
        """
        CREATE TABLE owners (subject TEXT PRIMARY KEY, identity TEXT NOT NULL, seen_at INTEGER NOT NULL) STRICT;
        CREATE TABLE keys (
          id TEXT PRIMARY KEY, digest TEXT NOT NULL UNIQUE, subject TEXT NOT NULL REFERENCES owners (subject),
          name TEXT NOT NULL, created_at INTEGER NOT NULL, expires_at INTEGER NOT NULL, limits TEXT NOT NULL,
          last_used_at INTEGER NOT NULL, day INTEGER NOT NULL, tokens INTEGER NOT NULL) STRICT;
        CREATE INDEX keys_by_subject ON keys (subject);
        """,
        // Revocations are retained until the key would have expired, so that restoring a backup cannot revive it.
        """
        CREATE TABLE IF NOT EXISTS revoked (id TEXT PRIMARY KEY, expires_at INTEGER NOT NULL) STRICT;
        CREATE TRIGGER keys_are_revoked AFTER DELETE ON keys
          BEGIN INSERT OR REPLACE INTO revoked VALUES (OLD.id, OLD.expires_at); END;
        """,
        // SHA-256 of the static token that created the key. NULL: created by a login, or by an older version. Empty: the token was removed before
        // it could be recorded.
        "ALTER TABLE keys ADD COLUMN token TEXT;",
    ]

    init(database: consuming Database, thread: StorageThread) {
        self.database = database
        self.thread = thread
    }

    /// How long an expired key is retained, to distinguish it from one that never existed.
    static let expiredRetentionSeconds: UInt64 = 30 * 86_400

    /// Deletes long-expired keys, expired revocations and owners without keys.
    static func prune(_ database: borrowing Database, nowSeconds: UInt64) throws(StorageError) {
        var statement = try database.prepare("DELETE FROM keys WHERE expires_at < ?")
        try statement.bind(1, Int64(clamping: nowSeconds) - Int64(expiredRetentionSeconds))
        try statement.run()
        var revoked = try database.prepare("DELETE FROM revoked WHERE expires_at < ?")
        try revoked.bind(1, Int64(clamping: nowSeconds))
        try revoked.run()
        try database.execute("DELETE FROM owners WHERE subject NOT IN (SELECT subject FROM keys)")
    }

    /// Binds keys without a recorded static token to the token now configured under their owner's name.
    ///
    /// - Parameter staticToken: returns the SHA-256 of the named static token; nil if it is missing or has been replaced.
    static func bindToTokens(
        _ database: borrowing Database, staticToken: (String) -> SHA256Digest?
    ) throws(StorageError) {
        var owners: [String] = []
        var rows = try database.prepare("SELECT DISTINCT subject FROM keys WHERE token IS NULL")
        while try rows.step() { owners.append(rows.text(0) ?? "") }
        rows.reset()
        for owner in owners where owner.hasPrefix(UserIdentity.staticPrefix) {
            var update = try database.prepare("UPDATE keys SET token = ?1 WHERE subject = ?2 AND token IS NULL")
            try update.bind(1, staticToken(String(owner.dropFirst(UserIdentity.staticPrefix.count)))?.hex ?? "")
            try update.bind(2, owner)
            try update.run()
        }
    }

    /// Loads all keys. Unreadable rows are skipped and counted.
    static func load(_ database: borrowing Database) throws(StorageError) -> (keys: [APIKey], unreadable: Int) {
        var owners: [String: KeyOwner] = [:]
        var unreadable = 0
        var ownerRows = try database.prepare("SELECT identity, seen_at FROM owners")
        while try ownerRows.step() {
            guard let identity = JSONCoding.decode(UserIdentity.self, (ownerRows.text(0) ?? "").utf8) else {
                unreadable += 1
                continue
            }
            owners[identity.subject] = KeyOwner(identity, seenAt: UInt64(clamping: ownerRows.integer(1)))
        }
        var keys: [APIKey] = []
        var rows = try database.prepare(
            "SELECT id, digest, subject, name, created_at, expires_at, limits, last_used_at, token FROM keys")
        while try rows.step() {
            guard let digest = SHA256Digest(hex: rows.text(1) ?? ""), let owner = owners[rows.text(2) ?? ""],
                let limits = JSONCoding.decode(KeyLimits.self, (rows.text(6) ?? "").utf8)
            else {
                unreadable += 1
                continue
            }
            keys.append(
                APIKey(
                    id: rows.text(0) ?? "", name: rows.text(3) ?? "", digest: digest, owner: owner,
                    token: SHA256Digest(hex: rows.text(8) ?? ""), createdAt: UInt64(clamping: rows.integer(4)),
                    expiresAt: UInt64(clamping: rows.integer(5)),
                    limits: limits,
                    use: APIKey.Use(lastUsedAt: UInt64(clamping: rows.integer(7)))))
        }
        return (keys, unreadable)
    }

    /// - Parameter evicted: the IDs of the keys evicted to make room.
    func insert(_ key: APIKey, insteadOf evicted: [String]) throws(StorageError) { try save([key], removing: evicted) }

    /// Saves and deletes keys. For an existing key, only the expiry and the owner's identity change.
    func save(_ keys: [APIKey], removing removed: [String]) throws(StorageError) {
        try database.transaction { (database) throws(StorageError) in
            for key in keys { try Self.write(key, database) }
            try Self.delete(removed, database)
        }
    }

    private static func write(_ key: APIKey, _ database: borrowing Database) throws(StorageError) {
        let owner = key.owner.current
        try write(owner, database)
        var statement = try database.statement(
            """
            INSERT INTO keys VALUES (?, ?, ?, ?, ?, ?, ?, 0, 0, 0, ?)
            ON CONFLICT (id) DO UPDATE SET expires_at = max(expires_at, excluded.expires_at)
            """)
        try statement.bind(1, key.id)
        try statement.bind(2, key.digest.hex)
        try statement.bind(3, key.owner.subject)
        try statement.bind(4, key.name)
        try statement.bind(5, Int64(clamping: key.createdAt))
        try statement.bind(6, Int64(clamping: key.expiresAt))
        try statement.bind(7, try json(key.limits))
        // NULL would bind the key to whichever token has its owner's name at the next start.
        try statement.bind(8, key.token?.hex ?? (owner.user.identity.isStatic ? "" : nil))
        try statement.run()
    }

    func revokedIDs() throws(StorageError) -> [String] {
        var rows = try database.prepare("SELECT id FROM revoked")
        var ids: [String] = []
        while try rows.step() { ids.append(rows.text(0) ?? "") }
        return ids
    }

    func recordIdentity(_ owner: KeyOwner) throws(StorageError) { try Self.write(owner.current, database) }

    private static func write(_ owner: KeyOwner.State, _ database: borrowing Database) throws(StorageError) {
        var statement = try database.statement(
            """
            INSERT INTO owners VALUES (?, ?, ?)
            ON CONFLICT (subject) DO UPDATE SET identity = excluded.identity, seen_at = excluded.seen_at
            """)
        try statement.bind(1, owner.user.identity.subject)
        try statement.bind(2, try json(owner.user.identity))
        try statement.bind(3, Int64(clamping: owner.seenAt))
        try statement.run()
    }

    func recordUse(_ id: String, _ use: APIKey.Use) throws(StorageError) {
        var statement = try database.prepare("UPDATE keys SET last_used_at = ? WHERE id = ?")
        try statement.bind(1, Int64(clamping: use.lastUsedAt))
        try statement.bind(2, id)
        try statement.run()
    }

    func extend(_ id: String, until expiresAt: UInt64) throws(StorageError) {
        var statement = try database.prepare("UPDATE keys SET expires_at = max(expires_at, ?) WHERE id = ?")
        try statement.bind(1, Int64(clamping: expiresAt))
        try statement.bind(2, id)
        try statement.run()
    }

    /// Deletes keys, and any owners left without keys.
    func remove(_ ids: [String]) throws(StorageError) {
        try database.transaction { (database) throws(StorageError) in try Self.delete(ids, database) }
    }

    private static func delete(_ ids: [String], _ database: borrowing Database) throws(StorageError) {
        for id in ids {
            guard let subject = try subject(ofKey: id, database) else { continue }
            var key = try database.statement("DELETE FROM keys WHERE id = ?")
            try key.bind(1, id)
            try key.run()
            var owner = try database.statement(
                "DELETE FROM owners WHERE subject = ?1 AND NOT EXISTS (SELECT 1 FROM keys WHERE subject = ?1)")
            try owner.bind(1, subject)
            try owner.run()
        }
    }

    private static func subject(ofKey id: String, _ database: borrowing Database) throws(StorageError) -> String? {
        var row = try database.statement("SELECT subject FROM keys WHERE id = ?")
        try row.bind(1, id)
        return try row.step() ? row.text(0) : nil
    }

    func scrubDeletedData() throws(StorageError) { try database.scrubDeletedData() }

    private static func json(_ value: some Encodable) throws(StorageError) -> String {
        do {
            return String(decoding: try JSONEncoder().encode(value), as: UTF8.self)
        } catch { throw StorageError(.library, "cannot encode a key's metadata: \(error)") }
    }
}
