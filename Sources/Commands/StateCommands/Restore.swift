import Base
import Configuration
import Glibc
import Membership
import NodeFolder
import OperatingSystem
import QuotasSettings
import Storage
import Trust
import UsageSettings

/// Replaces a node's state with a backup. The previous state is moved aside, not deleted, and data that must not be rolled back is preserved.
struct Restore {
    let backup: String
    let manifest: BackupManifest
    /// The node's state directory, which this process has locked.
    let directory: String
    /// The node's present federation, if that is known.
    var federation: String?
    /// Where the node keeps users' files and batches; nil for the state directory.
    var batches: BatchBackup?

    /// The result of a restore.
    struct Outcome {
        /// Where the previous state was moved, or nil if there was none.
        var previousState: String?
        /// Messages about data that was rolled back although it should have been preserved.
        var warnings: [String] = []
        /// How many of users' files and batches the node lacked.
        var addedItems = 0
    }

    func run() throws(CommandFailure) -> Outcome {
        for name in manifest.stateNames where StateDirectory.isDatabase(name) { try Self.check("\(backup)/state/\(name)") }
        var outcome = Outcome()
        let keepsAudit = auditLogExtendsBackup(&outcome)
        let keepsFederation = isOfOtherFederation && !isLost
        let retainedPrefixes = (keepsAudit ? ["audit"] : []) + (keepsFederation ? FederationChange.outdatedFiles : [])
        let isRetained = { (name: String) in retainedPrefixes.contains(where: name.hasPrefix) }
        let new = try StateSwap.prepare(in: directory)
        defer { removeTree(new) }
        for name in manifest.stateNames where !isRetained(name) {
            try Self.copy("\(backup)/state/\(name)", to: "\(new)/\(name)")
            if let reason = PreservedRows.preserve(name, from: "\(directory)/\(name)", in: "\(new)/\(name)") {
                outcome.warnings.append("what was revoked or blocked since then, by \(name), is undone: \(reason)")
            }
        }
        try raiseGeneration(in: new)
        if !keepsFederation { try mergeStatements(in: new) }
        try preserveQuotas(in: new)
        try noteLostUsage(in: new)
        if manifest.batches != nil {
            let target = batches ?? BatchBackup(in: directory)
            outcome.addedItems = try BatchBackup(in: backup).restore(to: target, ownedLike: directory)
        }
        let old = StateDirectory.files(among: DirectoryNames.all(in: directory)).filter { !isRetained($0) }
        outcome.previousState = try StateSwap(directory: directory).swap(old, for: new)
        return outcome
    }

    /// Adds what the state lacks of the node's earlier federations. A lost state also gets a change that was waiting for a restart; any other
    /// has it, or has completed it. Call this before `run`.
    func addFederationChanges() throws(CommandFailure) {
        guard let origin = manifest.origin else { return }
        for (name, file) in manifest.files(below: origin.stateDirectory) where isLost || NodeFiles.isFormerState(name) {
            guard access("\(directory)/\(name)", F_OK) != 0 else { continue }
            try file.copy(from: backup, to: "\(directory)/\(name)")
            PendingRestore.handOver("\(directory)/\(name.prefix { $0 != "/" })", toOwnerOf: directory)
        }
    }

    // MARK: Data that must not be rolled back

    private var isLost: Bool { !DirectoryNames.all(in: directory).contains(where: StateDirectory.isDatabase) }

    /// Whether the backup has the peers and statements of a federation that the node has left.
    private var isOfOtherFederation: Bool {
        guard let federation, let node = manifest.node else { return false }
        return node.federation != federation || manifest.origin?.isChangingFederation == true
    }

    /// Whether the current audit log contains all of the backup's. The log is append-only, and other nodes have witnessed it.
    private func auditLogExtendsBackup(_ outcome: inout Outcome) -> Bool {
        guard let backupReport = try? AuditVerification.check(directory: "\(backup)/state") else { return true }
        guard let present = try? AuditVerification.check(directory: directory, witnessed: [backupReport.head]) else {
            return false
        }
        if present.fault == nil { return true }
        // A freshly set up node has started a different log.
        outcome.warnings.append(
            "the existing audit log does not continue the backup's, which ends with entry \(backupReport.head.sequence); it is set aside"
        )
        return false
    }

    /// Keeps the higher generation. Other nodes would treat an earlier one as an impostor, or as gone.
    private func raiseGeneration(in new: String) throws(CommandFailure) {
        guard let generation = [new, directory].compactMap({ GenerationStore.stored(in: $0) }).max() else { return }
        try orFail { try SecretFile.write("\(new)/\(GenerationStore.fileName)", Array(String(generation).utf8)) }
    }

    /// Merges both sides' statements from the federation's operator, including revocations. Each statement is signed, and the node ignores
    /// superseded ones.
    private func mergeStatements(in new: String) throws(CommandFailure) {
        var lines: [ArraySlice<UInt8>] = []
        try orFail {
            for folder in [new, directory] where StateDirectory.isFile("\(folder)/\(StatementStore.fileName)") {
                let bytes = try PublicFile.read("\(folder)/\(StatementStore.fileName)", maximumBytes: Backup.maxFileBytes)
                let known = Set(lines)
                lines += bytes.split(separator: UInt8(ascii: "\n")).filter { !known.contains($0) }
            }
            guard !lines.isEmpty else { return }
            try PublicFile.write(
                "\(new)/\(StatementStore.fileName)", Array(lines.map { $0 + [UInt8(ascii: "\n")] }.joined()))
        }
    }

    /// Preserves the quota used today since the backup.
    private func preserveQuotas(in new: String) throws(CommandFailure) {
        guard QuotaFile.memory(in: directory) != nil else { return }
        try Self.copy("\(directory)/\(QuotaFile.name)", to: "\(new)/\(QuotaFile.name)")
    }

    /// Has the node ask others for their records of the time since the backup.
    private func noteLostUsage(in new: String) throws(CommandFailure) {
        var lost = LostUsage(directory: new)
        lost.add(since: UInt64(clamping: Timestamp.seconds(manifest.at) ?? 0) * 1000)
        try orFail { try lost.save(in: new) }
    }

    // MARK: Files

    static func check(_ database: String) throws(CommandFailure) {
        do throws(StorageError) {
            try DatabaseFile.check(database)
        } catch { throw CommandFailure(exitCode: 1, message: "\(database) cannot be restored: \(error.message)") }
    }

    private static func copy(_ path: String, to copy: String) throws(CommandFailure) {
        if StateDirectory.isDatabase(copy) {
            return try orFail { try DatabaseFile.copy(path, to: copy) }
        }
        try orFail { try SecretFile.write(copy, try PublicFile.read(path, maximumBytes: Backup.maxFileBytes)) }
    }
}

extension Restore {
    /// Reverts a database to its copy from before an upgrade.
    static func revert(to migrationBackup: MigrationBackup) throws(CommandFailure) -> Outcome {
        let directory = ConfigurationFile.directory(of: migrationBackup.original)
        let name = String(migrationBackup.original.dropFirst(directory.count + 1))
        let directoryLock = try StateDirectory.claim(directory)
        defer { withExtendedLifetime(directoryLock) {} }
        try check(migrationBackup.path)
        let new = try StateSwap.prepare(in: directory)
        defer { removeTree(new) }
        try copy(migrationBackup.path, to: "\(new)/\(name)")
        var outcome = Outcome()
        if let reason = PreservedRows.preserve(name, from: migrationBackup.original, in: "\(new)/\(name)") {
            outcome.warnings.append("what was revoked or blocked since then, by \(name), is undone: \(reason)")
        }
        let old = StateDirectory.files(among: [name] + StateDirectory.auxiliaryFileSuffixes.map { name + $0 })
        outcome.previousState = try StateSwap(directory: directory).swap(old, for: new)
        return outcome
    }
}

/// SQL that preserves the rows that restoring an older database must not undo. The restored database is `main`; the one that it replaces is
/// `present`.
///
/// Only rows that exist in `present` are carried over, never their absence, because a freshly set up node has an empty database.
enum PreservedRows {
    /// The statements by file name. A database without such rows needs no entry; it is backed up and restored like any other.
    private static let statements: [String: [String]] = [
        // This table was added in schema version 2 (`KeyDatabase`), but an older database must keep revocations too.
        "keys.db": [
            "CREATE TABLE IF NOT EXISTS main.revoked (id TEXT PRIMARY KEY, expires_at INTEGER NOT NULL) STRICT",
            "INSERT OR IGNORE INTO main.revoked SELECT id, expires_at FROM present.revoked",
            "DELETE FROM main.keys WHERE id IN (SELECT id FROM main.revoked)",
            """
            UPDATE main.keys AS restored
            SET expires_at = coalesce(
              (SELECT expires_at FROM present.keys WHERE id = restored.id AND expires_at > restored.expires_at), expires_at)
            """,
        ],
        "users.db": [
            "INSERT OR IGNORE INTO main.removed SELECT id, name_digest FROM present.removed",
            "INSERT OR IGNORE INTO main.ended SELECT digest, expires_at FROM present.ended",
            "DELETE FROM main.users WHERE id IN (SELECT id FROM main.removed)",
            "DELETE FROM main.secrets WHERE digest IN (SELECT digest FROM main.ended)",
        ],
        "blocks.db": [
            """
            INSERT OR REPLACE INTO main.blocks (id, kind, subject, reason, set_by, at, until)
            SELECT id, kind, subject, reason, set_by, at, until FROM present.blocks
            """
        ],
        RecordLog.fileName: [
            """
            INSERT OR REPLACE INTO main.records (kind, id, version, value, expires_at, bucket, hash, is_own)
            SELECT kind, id, version, value, expires_at, bucket, hash, is_own FROM present.records AS later
            WHERE NOT EXISTS (SELECT 1 FROM main.records WHERE kind = later.kind AND id = later.id AND version >= later.version)
            """
        ],
        // Indexes have been made with the later choices.
        "variants.db": [
            """
            INSERT OR REPLACE INTO main.choices SELECT id, version, value FROM present.choices AS later
            WHERE NOT EXISTS (SELECT 1 FROM main.choices WHERE id = later.id AND version >= later.version)
            """
        ],
        // A used invitation must not become valid again.
        "federation.db": [
            """
            INSERT OR REPLACE INTO main.invites
              (digest, site, nodes, domains, addsNodes, expiresAt, createdAt, createdBy, admission)
            SELECT digest, site, nodes, domains, addsNodes, expiresAt, createdAt, createdBy, admission FROM present.invites
            """,
            """
            INSERT OR REPLACE INTO main.uses (digest, key, node, certificates, expiresAt, usedAt, address)
            SELECT digest, key, node, certificates, expiresAt, usedAt, address FROM present.uses
            """,
            "INSERT OR REPLACE INTO main.members (site, node, key, since) SELECT site, node, key, since FROM present.members",
            "INSERT OR REPLACE INTO main.names (name, site) SELECT name, site FROM present.names",
        ],
        "usage.db": accounts,
    ]

    /// Copies the preserved rows from the current database into the restored one.
    ///
    /// - Returns: an error message, or nil on success or if there is nothing to copy.
    static func preserve(_ name: String, from present: String, in restored: String) -> String? {
        guard let statements = statements[name], StateDirectory.isFile(present) else { return nil }
        do throws(StorageError) {
            try DatabaseFile.amend(restored, from: present, statements)
            return nil
        } catch { return error.message }
    }

    /// Preserves the usage recorded since the backup. If the current accounts continue those of the backup, they replace them entirely, because
    /// the backup's rows may already be in their totals. Otherwise they were started afresh and are added.
    private static let accounts =
        [
            """
            CREATE TEMP TABLE continued AS
            SELECT 1 FROM present.spans JOIN main.spans USING(id, startedAt) LIMIT 1
            """
        ]
        + tables.map { "DELETE FROM main.\($0.name) WHERE EXISTS (SELECT 1 FROM continued)" }
        + tables.map { table in
            "INSERT INTO main.\(table.name)(\(table.columns)) SELECT \(table.columns) FROM present.\(table.name) WHERE true "
                + "ORDER BY \(table.order) ON CONFLICT\(table.conflict)"
        }
        + ["DROP TABLE continued"]

    private static let tables = [
        (
            name: "accounts",
            columns: """
            requestId, entry, server, scope, at, user, subject, institution, key, project, model, variant, route, isDirect, isContinuation, \
            requests, failures, inputTokens, outputTokens, cachedTokens, isEstimated, firstTokenMilliseconds, milliseconds, outcome, status, \
            state
            """, order: "id", conflict: " DO NOTHING"
        ),
        (
            name: "totals",
            columns: """
            day, scope, user, subject, institution, key, project, model, entry, server, \
            requests, failures, inputTokens, outputTokens, cachedTokens, milliseconds
            """, order: "day",
            conflict: """
            (day, scope, user, subject, institution, key, project, model, entry, server) DO \
            UPDATE SET requests = requests + excluded.requests, failures = failures + excluded.failures, \
            inputTokens = inputTokens + excluded.inputTokens, outputTokens = outputTokens + excluded.outputTokens, \
            cachedTokens = cachedTokens + excluded.cachedTokens, milliseconds = milliseconds + excluded.milliseconds
            """
        ),
        (
            name: "jobs", columns: "id, model, elapsedSeconds, seenAt", order: "seenAt",
            conflict: """
            (id, model) DO UPDATE SET \
            elapsedSeconds = max(elapsedSeconds, excluded.elapsedSeconds), seenAt = excluded.seenAt
            """
        ),
        (
            name: "nodeTimes", columns: "day, model, seconds", order: "day",
            conflict: "(day, model) DO UPDATE SET seconds = seconds + excluded.seconds"
        ),
        (name: "spans", columns: "startedAt, aliveAt, isEnded", order: "id", conflict: " DO NOTHING"),
        (
            name: "disputes",
            columns: "foundAt, reason, requestId, entry, server, at, model, ourInput, ourOutput, theirInput, theirOutput",
            order: "id", conflict: " DO NOTHING"
        ),
        (
            name: "statements", columns: "peer, at, requests, inputTokens, outputTokens, cachedTokens, jws", order: "id",
            conflict: " DO NOTHING"
        ),
    ]
}
