import API
import Base
import Selection
import Storage

extension Block {
    fileprivate static let recordKind = ReplicatedRecord.blockKind

    /// An isolation stays at its node. It cuts that off from its replicas, so they could not lift it together.
    fileprivate var isShared: Bool { kind != .isolation }

    var record: ReplicatedRecord? {
        isShared ? ReplicatedRecord(kind: Self.recordKind, id: id, encoding: self, expiresAt: until) : nil
    }

    var removal: ReplicatedRecord? { isShared ? .removal(kind: Self.recordKind, id: id) : nil }
}

/// A node's blocks, as a part of what its site's replicas share. Each has an ID of its own, so lifting one never lifts a later one.
struct ReplicatedBlocks: ReplicatedStore {
    let store: BlockStore
    /// Called for what other replicas have changed.
    let onChange: @Sendable (_ added: [Block], _ lifted: [Block]) async -> Void

    var recordKind: String { Block.recordKind }

    private var shared: [Block] { store.list(nowSeconds: wallSeconds()).filter(\.isShared) }

    func versions() -> [String: Int64] { Dictionary(shared.map { ($0.id, 0) }) { first, _ in first } }

    func records(ids: [String]) -> [ReplicatedRecord] {
        let wanted = Set(ids)
        return shared.filter { wanted.contains($0.id) }.compactMap(\.record)
    }

    func apply(_ records: [ReplicatedRecord]) async throws(StorageError) {
        let blocks = records.compactMap { $0.decoded(as: Block.self) }.filter(\.isShared)
        let liftedIDs = Set(records.filter(\.isRemoval).map(\.id))
        let (added, lifted) = store.merge(blocks, liftedIDs: liftedIDs)
        if !added.isEmpty || !lifted.isEmpty { await onChange(added, lifted) }
        try await store.save()
    }
}
