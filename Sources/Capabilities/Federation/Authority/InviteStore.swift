import Base
import Membership
import Selection
import Storage

/// The database of a registration authority: invitations by the digest of their secret, who joined with them, and who owns which names. It runs
/// on the storage thread, and each call is one transaction.
actor InviteStore {
    nonisolated let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let database: Database

    /// A site's invitation, without its secret.
    struct Invite: Sendable, Equatable {
        var digest: [UInt8]
        var site: String
        var nodes: Int
        /// Nil keeps the site's current domains.
        var domains: [String]?
        var addsNodes: Bool
        var expiresAt: Int64
        var createdAt: Int64
        var createdBy: String
    }

    /// A node that asks to join with an invitation.
    struct Candidate: Sendable {
        var digest: [UInt8]
        /// SHA-256 of the public key.
        var key: [UInt8]
        var node: String
        var names: [String]
        var address: String
        var now: Int64
        /// Set if it takes over the name of a node that does not answer.
        var takeover: Takeover?
    }

    struct Takeover: Sendable {
        /// The site's last revocation before this one. Invitations made since then stay valid.
        var lastRevokedAt: Int64
    }

    /// What an accepted node gets: certificates in base64 DER, and the site's admission if that is new or changed.
    struct Grant: Sendable, Equatable {
        var site: String
        var node: String
        var certificates: [String]
        var admission: String?
        /// The revocation of the name's former holder.
        var revocation: String?
        /// Whether the same key got this grant before.
        var isRepeated = false
    }

    /// The owner of a node name.
    struct Holder: Sendable, Equatable {
        /// SHA-256 of the public key.
        var key: [UInt8]
        /// Start of the owner's certificate, in seconds since 1970. A later revocation ends the ownership.
        var since: Int64
    }

    static let migrations = [
        """
        CREATE TABLE invites(
            digest BLOB PRIMARY KEY, site TEXT NOT NULL, nodes INTEGER NOT NULL, domains TEXT, addsNodes INTEGER NOT NULL,
            expiresAt INTEGER NOT NULL, createdAt INTEGER NOT NULL, createdBy TEXT NOT NULL, admission TEXT) WITHOUT ROWID;
        CREATE TABLE uses(
            digest BLOB NOT NULL REFERENCES invites ON DELETE CASCADE, key BLOB NOT NULL, node TEXT NOT NULL,
            certificates TEXT NOT NULL, expiresAt INTEGER NOT NULL, usedAt INTEGER NOT NULL, address TEXT NOT NULL,
            PRIMARY KEY(digest, key)) WITHOUT ROWID;
        CREATE TABLE members(
            site TEXT NOT NULL, node TEXT NOT NULL, key BLOB NOT NULL, since INTEGER NOT NULL,
            PRIMARY KEY(site, node)) WITHOUT ROWID;
        CREATE TABLE names(name TEXT PRIMARY KEY, site TEXT NOT NULL) WITHOUT ROWID;
        """
    ]
    /// Maximum number of stored invitations. Long-expired ones are deleted to make room.
    static let maxInvites = 10_000
    /// How long an expired invitation is retained, so that it can be distinguished from an unknown one.
    private static let retentionSeconds: Int64 = 90 * 86_400

    /// - Returns: the store and, if the existing file was damaged, the path it was moved to.
    static func open(
        _ path: String, thread: StorageThread, now: Int64
    ) throws(StorageError) -> (store: InviteStore, damagedFile: String?) {
        let database = try DatabaseFile.open(path, migrations: migrations, nowSeconds: UInt64(max(0, now)))
        // If a power failure rolled back a use, the invitation could be used twice.
        try database.execute("PRAGMA synchronous=FULL")
        let damaged = database.damagedFile
        return (InviteStore(database, thread), damaged)
    }

    private init(_ database: consuming Database, _ thread: StorageThread) {
        self.database = database
        self.thread = thread
    }

    func add(_ invite: Invite) throws(StorageError) {
        try database.transaction { (database) throws(StorageError) in
            var old = try database.prepare("DELETE FROM invites WHERE expiresAt < ?1")
            try old.bind(1, Retention.seconds(invite.createdAt) - Self.retentionSeconds)
            try old.run()
            var count = try database.prepare("SELECT count(*) FROM invites")
            guard try count.step(), count.integer(0) < Self.maxInvites else {
                throw StorageError(.constraint, "the limit of \(Self.maxInvites) invitations is reached")
            }
            var insert = try database.prepare("INSERT INTO invites VALUES(?1,?2,?3,?4,?5,?6,?7,?8,NULL)")
            try insert.bind(1, invite.digest)
            try insert.bind(2, invite.site)
            try insert.bind(3, Int64(invite.nodes))
            try insert.bind(4, invite.domains?.joined(separator: " "))
            try insert.bind(5, invite.addsNodes ? 1 : 0)
            try insert.bind(6, invite.expiresAt)
            try insert.bind(7, invite.createdAt)
            try insert.bind(8, invite.createdBy)
            try insert.run()
        }
    }

    /// The invitations that can still be used, newest first.
    func openInvitations(now: Int64) throws(StorageError) -> [OpenInvitation] {
        var rows = try database.prepare(
            """
            SELECT lower(hex(substr(digest, 1, 6))), site, nodes, (SELECT count(*) FROM uses WHERE uses.digest = invites.digest) AS used,
                createdBy, expiresAt
            FROM invites WHERE expiresAt > ?1 AND used < nodes ORDER BY createdAt DESC, digest
            """)
        try rows.bind(1, now)
        var found: [OpenInvitation] = []
        while try rows.step() {
            found.append(
                OpenInvitation(
                    id: rows.text(0) ?? "", site: rows.text(1) ?? "", nodes: Int(rows.integer(2)),
                    used: Int(rows.integer(3)),
                    createdBy: rows.text(4) ?? "", expiresAt: rows.integer(5)))
        }
        return found
    }

    /// Expires an invitation now. Nodes that already joined with it stay members.
    func withdraw(_ id: String, now: Int64) throws(StorageError) -> OpenInvitation? {
        guard let found = try openInvitations(now: now).first(where: { $0.id == id }) else { return nil }
        var update = try database.prepare(
            "UPDATE invites SET expiresAt = ?2 WHERE lower(hex(substr(digest, 1, 6))) = ?1 AND expiresAt > ?2")
        try update.bind(1, id)
        try update.bind(2, now)
        try update.run()
        return found
    }

    /// Whether nodes of a site have joined here.
    func hasMembers(site: String) throws(StorageError) -> Bool {
        var found = try database.prepare("SELECT 1 FROM members WHERE site = ?1 LIMIT 1")
        try found.bind(1, site)
        return try found.step()
    }

    /// The site in which a candidate may take over its name, and the name's owner by this database. Nil unless its invitation adds nodes,
    /// is open, and has not given out that name itself.
    func claim(of candidate: Candidate) throws(StorageError) -> (site: String, holder: Holder?)? {
        guard let invite = try Self.invite(database, candidate.digest), invite.addsNodes, candidate.now < invite.expiresAt,
            try Self.uses(database, candidate.digest) < invite.nodes
        else { return nil }
        var use = try database.prepare("SELECT 1 FROM uses WHERE digest = ?1 AND node = ?2")
        try use.bind(1, candidate.digest)
        try use.bind(2, candidate.node)
        return try use.step() ? nil : (invite.site, try Self.holder(database, invite.site, candidate.node))
    }

    /// Admits a node, or returns the reason for rejecting it.
    ///
    /// - Parameters:
    ///   - findRefusal: applies further checks. It gets the current owner of the name, if any.
    ///   - issue: creates the certificates and the admission while the invitation is locked. Its last argument is true for the first node to join
    ///     with this invitation.
    func admit(
        _ candidate: Candidate, findRefusal: @Sendable (Invite, _ holder: Holder?) -> JoinRefusal?,
        issue: @Sendable (Invite, Bool) -> Result<(grant: Grant, validity: Range<Int64>), JoinRefusal>
    ) throws(StorageError) -> Result<Grant, JoinRefusal> {
        try database.transaction { (database) throws(StorageError) in
            guard let invite = try Self.invite(database, candidate.digest) else { return .failure(.unknownInvite) }
            if let grant = try Self.existingGrant(database, candidate, invite) { return .success(grant) }
            guard candidate.now < invite.expiresAt else { return .failure(.expiredInvite(at: invite.expiresAt)) }
            let uses = try Self.uses(database, candidate.digest)
            guard uses < invite.nodes else { return .failure(.usedInvite(nodes: invite.nodes)) }
            let holder = try Self.holder(database, invite.site, candidate.node)
            if let refusal = findRefusal(invite, holder) { return .failure(refusal) }
            for name in candidate.names where !SharedNames.contains(name) {
                if let owner = try Self.owner(database, name), owner != invite.site { return .failure(.addressTaken(name)) }
            }
            switch issue(invite, uses == 0) {
            case .failure(let refusal): return .failure(refusal)
            case .success(let created):
                try Self.write(database, candidate, invite, created.grant, created.validity)
                return .success(created.grant)
            }
        }
    }

    // MARK: Queries

    static func invite(_ database: borrowing Database, _ digest: [UInt8]) throws(StorageError) -> Invite? {
        var row = try database.prepare(
            "SELECT site, nodes, domains, addsNodes, expiresAt, createdAt, createdBy FROM invites WHERE digest = ?1")
        try row.bind(1, digest)
        guard try row.step() else { return nil }
        return Invite(
            digest: digest, site: row.text(0) ?? "", nodes: Int(row.integer(1)),
            domains: row.text(2).map { $0.split(separator: " ").map(String.init) }, addsNodes: row.integer(3) != 0,
            expiresAt: row.integer(4), createdAt: row.integer(5), createdBy: row.text(6) ?? "")
    }

    /// The unexpired grant that this key already got with this invitation, so that an interrupted join can be retried.
    static func existingGrant(
        _ database: borrowing Database, _ candidate: Candidate, _ invite: Invite
    ) throws(StorageError) -> Grant? {
        var row = try database.prepare(
            """
            SELECT uses.node, uses.certificates, invites.admission FROM uses JOIN invites USING(digest)
            WHERE digest = ?1 AND key = ?2 AND uses.expiresAt > ?3
            """)
        try row.bind(1, candidate.digest)
        try row.bind(2, candidate.key)
        try row.bind(3, candidate.now)
        guard try row.step() else { return nil }
        return Grant(
            site: invite.site, node: row.text(0) ?? "",
            certificates: (row.text(1) ?? "").split(separator: " ").map(String.init), admission: row.text(2),
            isRepeated: true)
    }

    static func uses(_ database: borrowing Database, _ digest: [UInt8]) throws(StorageError) -> Int {
        var row = try database.prepare("SELECT count(*) FROM uses WHERE digest = ?1")
        try row.bind(1, digest)
        return try row.step() ? Int(row.integer(0)) : 0
    }

    static func holder(
        _ database: borrowing Database, _ site: String, _ node: String
    ) throws(StorageError) -> Holder? {
        var row = try database.prepare("SELECT key, since FROM members WHERE site = ?1 AND node = ?2")
        try row.bind(1, site)
        try row.bind(2, node)
        return try row.step() ? Holder(key: row.bytes(0), since: row.integer(1)) : nil
    }

    static func owner(_ database: borrowing Database, _ name: String) throws(StorageError) -> String? {
        var row = try database.prepare("SELECT site FROM names WHERE name = ?1")
        try row.bind(1, name)
        return try row.step() ? row.text(0) : nil
    }

    static func write(
        _ database: borrowing Database, _ candidate: Candidate, _ invite: Invite, _ grant: Grant, _ validity: Range<Int64>
    ) throws(StorageError) {
        var use = try database.prepare("INSERT OR REPLACE INTO uses VALUES(?1,?2,?3,?4,?5,?6,?7)")
        try use.bind(1, candidate.digest)
        try use.bind(2, candidate.key)
        try use.bind(3, grant.node)
        try use.bind(4, grant.certificates.joined(separator: " "))
        try use.bind(5, validity.upperBound)
        try use.bind(6, candidate.now)
        try use.bind(7, candidate.address)
        try use.run()
        var member = try database.prepare("INSERT OR REPLACE INTO members VALUES(?1,?2,?3,?4)")
        try member.bind(1, invite.site)
        try member.bind(2, grant.node)
        try member.bind(3, candidate.key)
        try member.bind(4, validity.lowerBound)
        try member.run()
        for name in candidate.names where !SharedNames.contains(name) {
            var row = try database.prepare("INSERT OR IGNORE INTO names VALUES(?1,?2)")
            try row.bind(1, name)
            try row.bind(2, invite.site)
            try row.run()
        }
        if let takeover = candidate.takeover {
            // A revocation voids the site's earlier invitations, which this one must not do.
            var redate = try database.prepare("UPDATE invites SET createdAt = ?3 WHERE site = ?1 AND createdAt > ?2")
            try redate.bind(1, invite.site)
            try redate.bind(2, takeover.lastRevokedAt)
            try redate.bind(3, candidate.now + 1)
            try redate.run()
        }
        guard let admission = grant.admission else { return }
        var update = try database.prepare("UPDATE invites SET admission = ?2 WHERE digest = ?1")
        try update.bind(1, candidate.digest)
        try update.bind(2, admission)
        try update.run()
    }
}
