import Base
import Gossip
import Selection
import Storage
import Trust

/// A key as replicas share it. Its owner's identity is part of it, and so goes with the owner's last key.
private struct KeyValue: Codable {
    /// Sums of such times cannot overflow.
    static let latestTime: UInt64 = 1 << 40

    let name: String
    let digest: String
    let token: String?
    let createdAt: UInt64
    let expiresAt: UInt64
    let limits: KeyLimits
    let owner: UserIdentity
    let ownerSeenAt: UInt64

    var isValid: Bool { max(createdAt, expiresAt, ownerSeenAt) < Self.latestTime }
}

extension APIKey {
    fileprivate static let recordKind = "key"

    /// Only these two times change, and both only grow. So a key that has the changes of two records has a higher version than either.
    fileprivate var version: Int64 { Int64(clamping: expiresAt + owner.current.seenAt) }

    var record: ReplicatedRecord {
        let owner = owner.current
        let value = KeyValue(
            name: name, digest: digest.hex, token: token?.hex, createdAt: createdAt, expiresAt: expiresAt, limits: limits,
            owner: owner.user.identity, ownerSeenAt: owner.seenAt)
        return ReplicatedRecord(
            kind: Self.recordKind, id: id, version: Int64(clamping: expiresAt + owner.seenAt), encoding: value,
            expiresAt: expiresAt + KeyDatabase.expiredRetentionSeconds)
    }

    /// It is kept for ever, because a replica that does not know of it may extend the key again and again.
    static func revocation(id: String) -> ReplicatedRecord { .removal(kind: recordKind, id: id) }
}

/// A node's keys, as a part of what its site's replicas share.
package struct ReplicatedKeys: ReplicatedStore {
    private let store: KeyStore
    private let onRevoked: @Sendable (APIKey) -> Void

    /// - Parameter onRevoked: called for each key that another replica has revoked.
    package init(_ store: KeyStore, onRevoked: @escaping @Sendable (APIKey) -> Void) {
        self.store = store
        self.onRevoked = onRevoked
    }

    package var recordKind: String { APIKey.recordKind }

    package func versions() async throws(StorageError) -> [String: Int64] {
        var versions = store.state.withLock { $0.byID }.mapValues(\.version)
        for id in try await store.storage.revokedIDs() where versions[id] == nil {
            versions[id] = ReplicatedRecord.finalVersion
        }
        return versions
    }

    package func records(ids: [String]) -> [ReplicatedRecord] {
        ids.map { id in store.state.withLock { $0.byID[id] }?.record ?? APIKey.revocation(id: id) }
    }

    package func apply(_ records: [ReplicatedRecord]) async throws(StorageError) {
        var merged: [(key: APIKey, version: Int64)] = []
        for record in records {
            if let value = record.decoded(as: KeyValue.self), value.isValid {
                guard let key = store.state.withLock({ $0.merge(value, id: record.id) }) else { continue }
                merged.append((key, record.version))
            } else if record.isRemoval, let key = store.state.withLock({ $0.remove(id: record.id) }) {
                onRevoked(key)
            }
        }
        try await store.storage.save(merged.map(\.key), removing: records.filter(\.isRemoval).map(\.id))
        // The record may have displaced one with another change, which the key here still has.
        try await store.records?.publish(merged.filter { $0.key.version > $0.version }.map(\.key.record))
    }
}

extension KeyStore.State {
    /// - Returns: the key as it is now; nil if it is invalid, or was revoked here without that being saved.
    fileprivate mutating func merge(_ value: KeyValue, id: String) -> APIKey? {
        guard unsavedRevocations[id] == nil, let digest = SHA256Digest(hex: value.digest) else { return nil }
        let owner = owners[value.owner.subject] ?? KeyOwner(value.owner, seenAt: value.ownerSeenAt)
        for known in [owner, followedOwners[owner.subject]?.owner] {
            known?.recordIdentity(value.owner, ifAfter: value.ownerSeenAt)
        }
        if let known = byID[id], known.expiresAt >= value.expiresAt { return known }
        let key =
            byID[id]?.extended(until: value.expiresAt)
            ?? APIKey(
                id: id, name: value.name, digest: digest, owner: owner, token: value.token.flatMap(SHA256Digest.init(hex:)),
                createdAt: value.createdAt, expiresAt: value.expiresAt, limits: value.limits)
        insert(key)
        return key
    }

    fileprivate mutating func remove(id: String) -> APIKey? {
        guard let key = byID[id] else { return nil }
        remove(key)
        return key
    }
}
