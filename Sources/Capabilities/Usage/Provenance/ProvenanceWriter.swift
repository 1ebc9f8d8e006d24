import API
import Base
import CLinux
import Gossip
import Routing
import Storage
import Synchronization

/// Stores the facts that signed records of requests are made of, outside the request path. A lookup first writes all queued records.
package final class ProvenanceWriter: Sendable {
    package static let fileName = "provenance.db"
    /// Maximum number of queued records, about 30 MB. Records beyond it are dropped, so a slow disk never slows down requests.
    static let maxQueuedRecords = 16_384
    private static let batchDelayMilliseconds = 200
    private static let recordsPerWrite = 4096
    /// Interval between write attempts while the disk is full or failing.
    private static let retrySeconds = 5
    /// Delays between lookups while a request whose client already has its response finishes. The second is for busy machines.
    private static let lookupRetryMilliseconds = [50, 250]

    private let store: ProvenanceStore
    private let federation: String
    let me: NodeID
    private let log: @Sendable (String) -> Void
    private let journal: RequestJournal
    private let queue = WriteQueue<RequestRecord>(limit: maxQueuedRecords)
    /// Number of queued groups in the current write.
    private let groupsInWrite = Atomic<Int>(0)

    /// - Parameters:
    ///   - journal: delivers the records to write.
    ///   - log: logs each problem to the node's log, without rate limiting.
    /// - Throws: if the file cannot be used, with advice.
    init(
        path: String, limits: ProvenanceStore.Limits, federation: String, me: NodeID, journal: RequestJournal,
        thread: StorageThread,
        log: @escaping @Sendable (String) -> Void
    ) throws(StorageError) {
        let opened = try ProvenanceStore.open(path, thread: thread, limits: limits, now: Self.now)
        if let damagedFile = opened.damagedFile {
            log("the provenance database was damaged; it is set aside as \(damagedFile)")
        }
        store = opened.store
        self.federation = federation
        self.me = me
        self.log = log
        self.journal = journal
        journal.addReader { [self] records, _ in enqueue(records) }
    }

    /// Milliseconds since 1970.
    private static var now: UInt64 { mesh_realtime_ns() / 1_000_000 }

    private func enqueue(_ records: [RequestRecord]) {
        let shouldStartWriter = queue.put(records)
        if queue.takeDropped() > 0 {
            log("the provenance write queue is full: some records are dropped")
        }
        if shouldStartWriter { Task { await writeUntilEmpty() } }
    }

    private func writeUntilEmpty() async {
        repeat {
            // A lookup does not wait for this, so many records can share a write.
            try? await Task.sleep(for: .milliseconds(Self.batchDelayMilliseconds))
            while await !write() { try? await Task.sleep(for: .seconds(Self.retrySeconds)) }
        } while !queue.stopIfEmpty()
    }

    /// Writes the records of all finished requests, if possible.
    func flush() async {
        journal.drain()
        _ = await write()
    }

    /// - Returns: false if the disk is full or failing. The records then stay queued for a retry.
    private func write() async -> Bool {
        do throws(StorageError) {
            while try await store.save({ self.next() }, onFinished: { self.finishWrite($0) }, now: Self.now) {}
            return true
        } catch {
            guard !error.isTransient else {
                log("cannot write provenance records, will retry: \(error.message)")
                return false
            }
            log("some provenance records were lost: \(error.message)")
            return await write()
        }
    }

    /// The rows to write next; nil if the queue is empty. `next` and `finishWrite` run on the storage thread, one write after the other.
    private func next() -> [ProvenanceStore.Row]? {
        let groups = queue.first(about: Self.recordsPerWrite)
        groupsInWrite.store(groups.count, ordering: .relaxed)
        guard !groups.isEmpty else { return nil }

        var templates = LabelMemo<ProvenanceStore.Row?>()
        var rows: [ProvenanceStore.Row] = []
        rows.reserveCapacity(groups.reduce(0) { $0 + $1.count })
        for record in groups.joined() {
            guard record.id.number != nil || (1...RequestRecord.idBytes).contains(record.id.description.utf8.count),
                var row = templates.value(for: record.labels, template)
            else { continue }
            (row.id, row.at) = (record.id, record.at)
            if case .parts(let shared, _, _) = row.record {
                row.record = .parts(shared: shared, inputTokens: record.reported.input, outputTokens: record.reported.output)
            }
            rows.append(row)
        }
        return rows
    }

    /// Dequeues the records that were written or have failed permanently.
    private func finishWrite(_ error: StorageError?) {
        if error?.isTransient != true { queue.wrote(groups: groupsInWrite.load(ordering: .relaxed)) }
    }

    /// The row for records with these labels, without its ID, time and tokens; nil if no other node needs it.
    private func template(_ labels: borrowing RequestLabels) -> ProvenanceStore.Row? {
        let labels = copy labels
        let text = RecordText(federation: federation, node: me)
        let ranOnlyHere = labels.server == me && labels.earlierServers.isEmpty
        let nodes = labels.entry == me && !ranOnlyHere ? labels.servingNodes(me: me) : []
        let involvesOthers = nodes.contains { $0 != me }
        guard labels.run != nil || involvesOthers else { return nil }
        return ProvenanceStore.Row(
            id: .empty, entry: labels.entry.description, at: 0, user: labels.user, subject: labels.subject,
            record: labels.run.map {
                .parts(shared: text.sharedMembers(of: labels, $0), inputTokens: nil, outputTokens: nil)
            },
            nodes: involvesOthers ? nodes.map(\.description) : nil)
    }

    /// Looks up a request by its id and entry node. Returns nil if it is unknown.
    func find(_ requestID: String, entry: NodeID) async throws(StorageError) -> ProvenanceStore.Row? {
        await flush()
        // The client receives the last byte of its response shortly before the request finishes here.
        for pause in Self.lookupRetryMilliseconds {
            if let row = try await store.find(requestID: requestID, entry: "\(entry)") { return row }
            try? await Task.sleep(for: .milliseconds(pause))
            await flush()
        }
        return try await store.find(requestID: requestID, entry: "\(entry)")
    }
}

extension ProvenanceWriter: PersonalStore {
    package var storeName: String { "provenance" }

    package func purge(user: String) async throws -> Int {
        await flush()
        return try await store.purge(user: user)
    }
}

extension ProvenanceWriter: DatabaseWriter {
    package var databaseName: String { Self.fileName }
    package var waitingCount: Int { queue.counts.held }
}

extension ProvenanceStore.Row {
    /// The JSON to sign; nil: the request did not run here.
    var recordText: String? {
        switch record {
        case nil: nil
        case .whole(let text): text
        case .parts(let shared, let input, let output):
            RecordText.whole(requestID: requestID, at: at, sharedMembers: shared, inputTokens: input, outputTokens: output)
        }
    }
}
