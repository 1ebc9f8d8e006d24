import Base
import Gossip
import OperatingSystem
import Selection
import Storage
import Trust

private struct SessionValue: Codable {
    let owner: UserIdentity
    let ownerSeenAt: UInt64
    let token: String?
    let key: String?
}

extension PageSession {
    fileprivate static let recordKind = "session"

    func record(digest: SHA256Digest) -> ReplicatedRecord {
        let owner = owner.current
        let value = SessionValue(owner: owner.user.identity, ownerSeenAt: owner.seenAt, token: token?.hex, key: key)
        return ReplicatedRecord(kind: Self.recordKind, id: digest.hex, encoding: value, expiresAt: expiresAt)
    }

    func removal(digest: SHA256Digest) -> ReplicatedRecord {
        .removal(kind: Self.recordKind, id: digest.hex, expiresAt: expiresAt)
    }
}

/// The logins at the users' page, as a part of what a site's replicas share. A node that starts has none but those of its log.
package struct ReplicatedSessions: ReplicatedStore {
    private let store: KeyStore

    package init(_ store: KeyStore) { self.store = store }

    package var recordKind: String { PageSession.recordKind }

    package func versions() -> [String: Int64] { [:] }

    package func records(ids: [String]) -> [ReplicatedRecord] { [] }

    package func apply(_ records: [ReplicatedRecord]) {
        let now = wallSeconds()
        store.sessions.withLock { sessions in sessions = sessions.filter { now < $0.value.expiresAt } }
        for record in records {
            guard let digest = SHA256Digest(hex: record.id) else { continue }
            let session = record.decoded(as: SessionValue.self).map { value in
                PageSession(
                    owner: store.follow(value.owner, seenAt: min(value.ownerSeenAt, now)),
                    token: value.token.flatMap(SHA256Digest.init(hex:)), key: value.key, expiresAt: record.expiresAt ?? 0)
            }
            store.sessions.withLock { $0[digest] = session }
        }
    }
}
