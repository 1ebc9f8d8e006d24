import APITypes
import Base
import Storage
import Trust

private struct UserValue: Codable {
    let name: String
    let createdAt: UInt64
    let createdBy: String
}

private struct SecretValue: Codable {
    let kind: UserSecret.Kind
    let userID: String
}

extension LocalUser {
    fileprivate static let recordKind = "user"

    var record: ReplicatedRecord {
        ReplicatedRecord(
            kind: Self.recordKind, id: id, encoding: UserValue(name: name, createdAt: createdAt, createdBy: createdBy))
    }

    static func removal(id: String) -> ReplicatedRecord { .removal(kind: recordKind, id: id) }
}

extension UserSecret {
    fileprivate static let recordKind = "userSecret"

    var record: ReplicatedRecord {
        ReplicatedRecord(
            kind: Self.recordKind, id: digest.hex, encoding: SecretValue(kind: kind, userID: userID), expiresAt: expiresAt)
    }

    static func removal(digest: String) -> ReplicatedRecord { .removal(kind: recordKind, id: digest) }
}

/// A node's people, as a part of what its site's replicas share.
package struct ReplicatedUsers: ReplicatedStore {
    private let store: UserStore
    private let onRemoved: @Sendable (LocalUser) async -> Void

    /// - Parameter onRemoved: called for each person whom another replica has removed.
    package init(_ store: UserStore, onRemoved: @escaping @Sendable (LocalUser) async -> Void) {
        self.store = store
        self.onRemoved = onRemoved
    }

    package var recordKind: String { LocalUser.recordKind }

    package func versions() async throws(StorageError) -> [String: Int64] {
        let present = store.all.map(\.id)
        let removed = try await concurrently { () throws(StorageError) in try await store.removedIDs() }
        return recordVersions(of: present, removed: removed)
    }

    package func records(ids: [String]) -> [ReplicatedRecord] {
        ids.map { store.user(id: $0)?.record ?? LocalUser.removal(id: $0) }
    }

    package func apply(_ records: [ReplicatedRecord]) async throws(StorageError) {
        let leaving = records.filter(\.isRemoval).compactMap { store.user(id: $0.id) }
        let outcome = await store.applyUsers(records)
        for user in leaving { await onRemoved(user) }
        try outcome.get()
    }
}

/// The same for their links and their browsers' logins.
package struct ReplicatedUserSecrets: ReplicatedStore {
    private let store: UserStore

    package init(_ store: UserStore) { self.store = store }

    package var recordKind: String { UserSecret.recordKind }

    package func versions() async throws(StorageError) -> [String: Int64] {
        let present = store.state.withLock { $0.secrets.keys.map(\.hex) }
        let ended = try await concurrently { () throws(StorageError) in try await store.endedDigests() }
        return recordVersions(of: present, removed: ended)
    }

    package func records(ids: [String]) -> [ReplicatedRecord] {
        let secrets = store.state.withLock { $0.secrets }
        return ids.map { id in SHA256Digest(hex: id).flatMap { secrets[$0] }?.record ?? UserSecret.removal(digest: id) }
    }

    package func apply(_ records: [ReplicatedRecord]) async throws(StorageError) {
        try await concurrently { () throws(StorageError) in try await store.applySecrets(records) }
    }
}

/// The versions of things that never change until they are removed.
private func recordVersions(of ids: [String], removed: [String]) -> [String: Int64] {
    let versions = ids.map { ($0, Int64(0)) } + removed.map { ($0, ReplicatedRecord.finalVersion) }
    return Dictionary(versions) { present, _ in present }
}

extension UserStore {
    fileprivate func removedIDs() throws(StorageError) -> [String] { try UserTables.removedIDs(database) }

    fileprivate func endedDigests() throws(StorageError) -> [String] { try UserTables.endedDigests(database) }

    /// Each record takes effect in memory, even if an earlier one could not be saved.
    fileprivate func applyUsers(_ records: [ReplicatedRecord]) -> Result<Void, StorageError> {
        var outcome = Result<Void, StorageError>.success(())
        for record in records {
            do throws(StorageError) { try applyUser(record) } catch { outcome = .failure(error) }
        }
        return outcome
    }

    private func applyUser(_ record: ReplicatedRecord) throws(StorageError) {
        if record.isRemoval, let user = user(id: record.id) ?? unsavedRemovals[record.id] { return try delete(user) }
        guard let value = record.decoded(as: UserValue.self), unsavedRemovals[record.id] == nil,
            (try? LocalUser.name(from: value.name)) == value.name
        else { return }
        let user = LocalUser(id: record.id, name: value.name, createdAt: value.createdAt, createdBy: value.createdBy)
        state.withLock { $0.users[user.id] = user }
        try UserTables.insert(user, database)
    }

    fileprivate func applySecrets(_ records: [ReplicatedRecord]) throws(StorageError) {
        var added: [UserSecret] = []
        for record in records {
            guard let digest = SHA256Digest(hex: record.id) else { continue }
            let secret = record.decoded(as: SecretValue.self).map {
                UserSecret(digest: digest, kind: $0.kind, userID: $0.userID, expiresAt: record.expiresAt ?? 0)
            }
            state.withLock { $0.secrets[digest] = secret }
            if let secret { added.append(secret) }
        }
        try database.transaction { (database) throws(StorageError) in
            for secret in added { try UserTables.insert(secret, database) }
            for record in records where record.isRemoval { try UserTables.deleteSecret(digest: record.id, database) }
        }
    }
}
