import Storage
import Trust

/// The schema and the statements of `users.db`.
enum UserTables {
    /// `removed` and `ended` keep a restored backup from reviving a user, a used link or a login. `removed` has the SHA-256 of the name.
    static let migrations = [
        """
        CREATE TABLE users (
          id TEXT PRIMARY KEY, name TEXT NOT NULL UNIQUE, created_at INTEGER NOT NULL, created_by TEXT NOT NULL) STRICT;
        CREATE TABLE secrets (
          digest TEXT PRIMARY KEY, kind TEXT NOT NULL, user_id TEXT NOT NULL, expires_at INTEGER NOT NULL) STRICT;
        CREATE TABLE removed (id TEXT PRIMARY KEY, name_digest TEXT NOT NULL) STRICT;
        CREATE TABLE ended (digest TEXT PRIMARY KEY, expires_at INTEGER NOT NULL) STRICT;
        CREATE TRIGGER secrets_are_ended AFTER DELETE ON secrets
          BEGIN INSERT OR REPLACE INTO ended VALUES (OLD.digest, OLD.expires_at); END;
        """,
        // Two replicas may each have added a person of one name.
        """
        CREATE TABLE people (
          id TEXT PRIMARY KEY, name TEXT NOT NULL, created_at INTEGER NOT NULL, created_by TEXT NOT NULL) STRICT;
        INSERT INTO people SELECT id, name, created_at, created_by FROM users;
        DROP TABLE users;
        ALTER TABLE people RENAME TO users;
        """,
    ]

    static func prune(_ database: borrowing Database, nowSeconds: UInt64) throws(StorageError) {
        try database.execute(
            """
            DELETE FROM secrets WHERE expires_at < \(nowSeconds) OR user_id NOT IN (SELECT id FROM users);
            DELETE FROM ended WHERE expires_at < \(nowSeconds);
            """)
    }

    static func users(_ database: borrowing Database) throws(StorageError) -> [LocalUser] {
        var rows = try database.prepare("SELECT id, name, created_at, created_by FROM users")
        var users: [LocalUser] = []
        while try rows.step() {
            users.append(
                LocalUser(
                    id: rows.text(0) ?? "", name: rows.text(1) ?? "", createdAt: UInt64(clamping: rows.integer(2)),
                    createdBy: rows.text(3) ?? ""))
        }
        return users
    }

    static func secrets(_ database: borrowing Database) throws(StorageError) -> [UserSecret] {
        var rows = try database.prepare("SELECT digest, kind, user_id, expires_at FROM secrets")
        var secrets: [UserSecret] = []
        while try rows.step() {
            guard let digest = SHA256Digest(hex: rows.text(0) ?? ""),
                let kind = UserSecret.Kind(rawValue: rows.text(1) ?? "")
            else { continue }
            secrets.append(
                UserSecret(
                    digest: digest, kind: kind, userID: rows.text(2) ?? "", expiresAt: UInt64(clamping: rows.integer(3))))
        }
        return secrets
    }

    static func insert(_ user: LocalUser, _ database: borrowing Database) throws(StorageError) {
        var insert = try database.prepare("INSERT OR IGNORE INTO users VALUES (?, ?, ?, ?)")
        try insert.bind(1, user.id)
        try insert.bind(2, user.name)
        try insert.bind(3, Int64(clamping: user.createdAt))
        try insert.bind(4, user.createdBy)
        try insert.run()
    }

    static func insert(_ secret: UserSecret, _ database: borrowing Database) throws(StorageError) {
        var insert = try database.prepare("INSERT OR IGNORE INTO secrets VALUES (?, ?, ?, ?)")
        try insert.bind(1, secret.digest.hex)
        try insert.bind(2, secret.kind.rawValue)
        try insert.bind(3, secret.userID)
        try insert.bind(4, Int64(clamping: secret.expiresAt))
        try insert.run()
    }

    static func deleteSecret(digest: String, _ database: borrowing Database) throws(StorageError) {
        var delete = try database.prepare("DELETE FROM secrets WHERE digest = ?")
        try delete.bind(1, digest)
        try delete.run()
    }

    static func delete(_ user: LocalUser, _ database: borrowing Database) throws(StorageError) {
        for sql in ["DELETE FROM secrets WHERE user_id = ?", "DELETE FROM users WHERE id = ?"] {
            var delete = try database.prepare(sql)
            try delete.bind(1, user.id)
            try delete.run()
        }
        var insert = try database.prepare("INSERT OR REPLACE INTO removed VALUES (?, ?)")
        try insert.bind(1, user.id)
        try insert.bind(2, SHA256Digest.of(user.name).hex)
        try insert.run()
    }

    static func removedIDs(_ database: borrowing Database) throws(StorageError) -> [String] {
        try texts("SELECT id FROM removed", database)
    }

    static func endedDigests(_ database: borrowing Database) throws(StorageError) -> [String] {
        try texts("SELECT digest FROM ended", database)
    }

    private static func texts(_ sql: String, _ database: borrowing Database) throws(StorageError) -> [String] {
        var rows = try database.prepare(sql)
        var texts: [String] = []
        while try rows.step() { texts.append(rows.text(0) ?? "") }
        return texts
    }

    static func hasRemoved(name: String, _ database: borrowing Database) throws(StorageError) -> Bool {
        var query = try database.prepare("SELECT 1 FROM removed WHERE name_digest = ?")
        try query.bind(1, SHA256Digest.of(name).hex)
        return try query.step()
    }
}
