import Base
import OperatingSystem
import Storage

/// A part of a node's state that all replicas of its site have.
package protocol ReplicatedStore: Sendable {
    /// The `kind` of its records.
    var recordKind: String { get }

    /// The version of each thing that it has or remembers as removed, by ID.
    func versions() async throws(StorageError) -> [String: Int64]
    /// The records of some of those.
    func records(ids: [String]) async -> [ReplicatedRecord]
    /// Makes records take effect. They include the store's own changes, so one that is in effect already must change nothing.
    func apply(_ records: [ReplicatedRecord]) async throws(StorageError)
}

/// Keeps a node's stores in step with its `RecordLog`, and that with the logs of other replicas.
///
/// A store makes its own changes at once, and then publishes them. All that enters the log is applied to the stores in the log's order. So they
/// end up with the log's last word, also if a change of their own has crossed one from elsewhere.
package final class RecordSync: Sendable {
    struct BucketRequest: Codable, Sendable {
        let buckets: [Int]
        let after: Int64
    }

    /// The calls to another replica. Each returns nil if that has not answered.
    struct Peer {
        let summary: () async -> RecordSummary?
        let records: (BucketRequest) async -> RecordLog.Page?
        let merge: ([ReplicatedRecord]) async -> Bool?
    }

    private struct State {
        var stores: [any ReplicatedStore] = []
        /// The sequence number up to which the stores have the log's records.
        var applied: Int64 = 0
        var lastTurn: Task<Bool, Never>?
    }

    private static let recordsPerWrite = 1000

    let records: RecordLog
    private let log: Logger
    private let state = Locked(State())

    init(_ records: RecordLog, log: Logger) {
        self.records = records
        self.log = log
    }

    /// Gives the stores and the log what each lacks: after a crash or a restore, or because the node has just become a replica.
    func start(with stores: [any ReplicatedStore]) async {
        let head = await records.head
        state.withLock { state in
            state.stores = stores
            state.applied = head
        }
        await reconcileStores()
    }

    /// Forgets what has expired, and brings back from the stores what a wrong clock has made the log forget.
    func prune() async {
        if await records.noticeEarlierClock() { await reconcileStores() }
        try? await records.prune()
    }

    private func reconcileStores() async {
        let stores = state.withLock { $0.stores }
        _ = await inTurn { () throws(StorageError) in
            for store in stores { try await self.reconcile(store) }
        }
    }

    @concurrent
    private func reconcile(_ store: any ReplicatedStore) async throws(StorageError) {
        let stored = try await store.versions()
        let logged = try await records.versions(kind: store.recordKind)
        let newerInStore = stored.filter { id, version in logged[id].map { $0.version < version } ?? true }.map(\.key)
        let newerInLog = logged.filter { id, record in stored[id].map { $0 < record.version } ?? !record.isRemoval }.map(
            \.key)
        for ids in Self.chunks(of: newerInStore) { try await records.publish(await store.records(ids: ids)) }
        for ids in Self.chunks(of: newerInLog) {
            try await store.apply(try await records.records(kind: store.recordKind, ids: ids))
        }
    }

    private static func chunks<Element>(of all: [Element]) -> [[Element]] {
        stride(from: 0, to: all.count, by: recordsPerWrite).map { Array(all[$0...].prefix(recordsPerWrite)) }
    }

    /// Returns once the stores have all that is in the log.
    ///
    /// - Returns: false if something could not be saved. The next call tries that again.
    @discardableResult
    func applyChanges() async -> Bool {
        await inTurn { [self] () throws(StorageError) in
            let stores = state.withLock { $0.stores }
            var position = state.withLock { $0.applied }
            var failure: StorageError?
            var hasMore = true
            // A full disk must not keep a later revocation from taking effect in memory.
            func apply(_ changes: [ReplicatedRecord]) async {
                let byKind = Dictionary(grouping: changes, by: \.kind)
                for store in stores {
                    guard let changes = byKind[store.recordKind] else { continue }
                    do throws(StorageError) { try await store.apply(changes) } catch { failure = error }
                }
            }
            await apply(await records.unsavedWithdrawals())
            while hasMore {
                let page = try await records.changes(after: position)
                await apply(page.records)
                position = page.end
                hasMore = page.hasMore
            }
            if let failure { throw failure }
            state.withLock { [position] in $0.applied = position }
        }
    }

    /// Runs `work` after all that was begun earlier.
    private func inTurn(_ work: @escaping @Sendable @concurrent () async throws(StorageError) -> Void) async -> Bool {
        let turn = state.withLock { state in
            let turn = Task.detached { [earlier = state.lastTurn] in
                _ = await earlier?.value
                return await self.succeeds(work)
            }
            state.lastTurn = turn
            return turn
        }
        return await turn.value
    }

    private func succeeds(_ work: @Sendable @concurrent () async throws(StorageError) -> Void) async -> Bool {
        do throws(StorageError) { try await concurrently(work) } catch {
            log.finding(.storage).warnThrottled(
                "replicated records", "what the replicas share cannot be saved: reason=\(error.message)")
            return false
        }
        return true
    }

    /// Takes in another replica's records, and returns whether they are in effect and saved.
    func merge(_ changes: [ReplicatedRecord]) async -> Bool {
        let isSaved = await succeeds { () throws(StorageError) in try await records.merge(changes) }
        return await applyChanges() && isSaved
    }

    /// Fetches all records in which another replica differs from this one.
    func pull(from peer: Peer) async -> Bool {
        guard let theirs = await peer.summary() else { return false }
        let buckets = await records.summary.buckets(differingFrom: theirs)
        var position: Int64 = 0
        var isSaved = true
        while !buckets.isEmpty {
            guard let page = await peer.records(BucketRequest(buckets: buckets, after: position)) else { return false }
            // A later page may have a withdrawal.
            if await !merge(page.records) { isSaved = false }
            guard page.hasMore, page.end > position else { break }
            position = page.end
        }
        return isSaved
    }

    /// Sends this node's own changes after a sequence number.
    ///
    /// - Returns: the number up to which the other replica has them; nil if it has not taken them all.
    func push(to peer: Peer, after sequence: Int64) async -> Int64? {
        for unsaved in Self.chunks(of: await records.unsavedWithdrawals(onlyOwn: true)) { _ = await peer.merge(unsaved) }
        var position = sequence
        while true {
            guard let page = try? await records.changes(after: position, onlyOwn: true) else { return nil }
            if !page.records.isEmpty, await peer.merge(page.records) != true { return nil }
            guard page.hasMore else { return page.end }
            position = page.end
        }
    }
}

extension ReplicatedRecord {
    package init(kind: String, id: String, version: Int64 = 0, encoding value: some Encodable, expiresAt: UInt64? = nil) {
        let json = String(decoding: JSONCoding.encode(value) ?? [], as: UTF8.self)
        self.init(kind: kind, id: id, version: version, value: json, expiresAt: expiresAt)
    }

    /// Nil for a removal, and for a value of another form.
    package func decoded<Value: Decodable>(as type: Value.Type) -> Value? {
        value.flatMap { JSONCoding.decode(type, $0.utf8) }
    }
}
