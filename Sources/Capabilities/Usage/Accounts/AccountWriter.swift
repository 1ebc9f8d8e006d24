import API
import Base
import CLinux
import Configuration
import Gossip
import OperatingSystem
import Routing
import Storage
import UsageSettings

/// Writes a node's usage accounts, off the request path.
///
/// The journal batches finished requests briefly, and each batch is written together. A killed process loses the current batch. If the disk
/// fails, requests continue and their records are held in memory, up to a limit, until they can be written.
package final class AccountWriter: Sendable {
    /// The failures that were already recorded or logged. Only the writer uses this.
    private struct FailureState {
        /// Number of dropped records that the database already knows of.
        var dropped: UInt64 = 0
        /// When the write failure was last logged, in monotonic nanoseconds. Nil while writes succeed.
        var failureAt: UInt64?
    }

    package static let fileName = "usage.db"
    /// Maximum number of queued records, about 30 MB of memory.
    static let maxQueuedRecords = 65_536
    static let retryMilliseconds = 500
    /// Minimum interval between log lines about the same failure.
    private static let logIntervalNanoseconds: UInt64 = 60_000_000_000

    let store: AccountStore
    let reader: UsageReader
    let log: @Sendable (LogLevel, String) -> Void
    private let journal: RequestJournal
    private let queue = WriteQueue<RequestRecord>(limit: maxQueuedRecords)
    private let failureState = Locked(FailureState())

    /// - Parameters:
    ///   - me: this node, as `site/node`.
    ///   - journal: the source of the records.
    ///   - thread: the thread of all databases. Queries of the accounts run on another.
    ///   - log: writes problems to the node's log.
    /// - Throws: if the file cannot be used, with advice on what to do.
    init(
        directory: String, me: String, limits: AccountStore.Limits, journal: RequestJournal, thread: StorageThread,
        log: @escaping @Sendable (LogLevel, String) -> Void
    ) throws(StorageError) {
        let path = directory + "/" + Self.fileName
        let opened = try AccountStore.open(path, me: me, thread: thread, limits: limits, now: Self.now)
        if let damagedFile = opened.damagedFile {
            log(.error, "the accounts database was damaged; it was set aside as \(damagedFile) and a new one was created")
        }
        store = opened.store
        let readers = StorageThread()
        try readers.start()
        reader = try UsageReader(path, thread: readers)
        self.log = log
        self.journal = journal
        journal.addReader { [self] in enqueue($0, lost: $1) }
    }

    /// Milliseconds since 1970.
    static var now: UInt64 { mesh_realtime_ns() / 1_000_000 }

    private func enqueue(_ records: [RequestRecord], lost: Int) {
        if queue.put(records, lost: lost) { Task { await write() } }
    }

    // MARK: Writing

    private func write() async {
        repeat {
            do throws(StorageError) { try await flush() } catch {
                try? await Task.sleep(for: .milliseconds(Self.retryMilliseconds))
            }
        } while !queue.stopIfEmpty()
    }

    /// Writes the records of all finished requests.
    func flush() async throws(StorageError) {
        journal.drain()
        do throws(StorageError) {
            while try await writeGroup(store) {}
        } catch {
            logFailure(error)
            throw error
        }
    }

    /// Writes the oldest queued group. It runs on the store's thread, so nobody else writes the group while it stays queued.
    ///
    /// - Returns: whether there was a group.
    private func writeGroup(_ store: isolated AccountStore) throws(StorageError) -> Bool {
        guard let (records, isAll, dropped) = queue.first() else { return false }
        let recordedDrops = failureState.withLock { $0.dropped }
        let change: AccountSpan.Change = !isAll ? .none : dropped > recordedDrops ? .begin : .extend
        var labels = LabelMemo<AccountEntry.Labels>()
        try store.save(entries: records.map { AccountEntry($0, &labels) }, now: Self.now, change)
        didWrite(change == .begin ? dropped : recordedDrops)
        return true
    }

    private func didWrite(_ dropped: UInt64) {
        queue.wrote()
        let wasFailing = failureState.withLock { failureState in
            failureState.dropped = dropped
            defer { failureState.failureAt = nil }
            return failureState.failureAt != nil
        }
        if wasFailing { log(.info, "accounts are written again") }
    }

    private func logFailure(_ error: StorageError) {
        let now = mesh_monotonic_ns()
        let shouldLog = failureState.withLock { failureState in
            if let last = failureState.failureAt, now - last < Self.logIntervalNanoseconds { return false }
            failureState.failureAt = now
            return true
        }
        guard shouldLog else { return }
        let (held, _, dropped) = counts
        log(
            .error,
            "accounts cannot be written: \(error.message). Requests are still served; the accounts of \(held) are held in memory, where "
                + "there is room for \(Self.maxQueuedRecords)" + (dropped > 0 ? "; those of \(dropped) are lost" : ""))
    }

    // MARK: Metrics

    func addMetrics(to page: inout MetricsPage) {
        let (_, written, dropped) = counts
        page.counter("meshnode_accounts_written_total", "Requests whose accounts were written.", written)
        page.counter(
            "meshnode_accounts_dropped_total",
            "Requests whose accounts are lost: they could not be written for too long.", dropped)
    }

    var counts: (held: Int, written: UInt64, dropped: UInt64) { queue.counts }
}

extension AccountWriter: DatabaseWriter {
    package var databaseName: String { Self.fileName }
    package var waitingCount: Int { counts.held }
}

extension AccountConfiguration {
    package var storeLimits: AccountStore.Limits {
        AccountStore.Limits(rows: requestCount, rowDays: requestDays, totals: totalCount, totalDays: totalDays)
    }
}

/// Periodic maintenance of the accounts database.
extension AccountWriter {
    private static let expiryTicks = 600

    /// Starts to record that the node is alive, every second while it has requests, and to roll old accounts up into sums.
    func start(isBusy: @escaping @Sendable () -> Bool) {
        Task {
            var ticks = 0
            while true {
                if ticks % Self.expiryTicks == 0 { await expire() }
                ticks += 1
                try? await Task.sleep(for: .seconds(1))
                if isBusy() || ticks % AccountSpan.extensionSeconds == 0 { await extendSpan() }
            }
        }
    }

    private func expire() async {
        do throws(StorageError) {
            // Work in batches, so that new accounts can be written in between.
            while try await store.expire(now: Self.now) {}
        } catch { log(.warning, "cannot expire old accounts: \(error.message)") }
    }

    /// Writes the queued records, and records that the accounts are complete up to now.
    private func extendSpan(isEnd: Bool = false) async {
        let now = Self.now
        do throws(StorageError) {
            try await flush()
            try await store.extendSpan(now: now, isEnd: isEnd)
        } catch {
            // The failure is already logged, and the writer retries the queued records.
        }
    }

    /// Records the run times of the site's scheduler jobs without blocking. If the write fails, the next report on the same job covers it.
    package func note(_ jobs: [ScheduledJob]) {
        let times = jobs.map {
            JobTime(job: $0.id, model: $0.model, nodes: $0.nodes, elapsedSeconds: $0.elapsedSeconds)
        }
        Task { try? await store.recordJobTimes(times, now: Self.now) }
    }

    /// Flushes the accounts at shutdown.
    func end() async {
        await extendSpan(isEnd: true)
        let held = counts.held
        if held > 0 { log(.error, "the accounts of \(held) requests are lost: they could not be written before shutdown") }
    }

    /// Time for a request to finish after its client has the response.
    private static let completionMilliseconds = 20

    func sums(_ query: UsageQuery) async throws(StorageError) -> [UsageSum] {
        // Wait, so that a client that has its response finds it in the sums.
        try? await Task.sleep(for: .milliseconds(Self.completionMilliseconds))
        // Incomplete sums are better than an error.
        try? await flush()
        return try await reader.sums(query)
    }

    /// The rows of one request.
    func rows(of requestID: String) async throws(StorageError) -> [AccountRow] {
        try? await Task.sleep(for: .milliseconds(Self.completionMilliseconds))
        try? await flush()
        return try await reader.rows(of: requestID)
    }
}

extension AccountWriter: PersonalStore {
    package var storeName: String { "accounts" }

    package func purge(user: String) async throws -> Int {
        try await flush()
        return try await store.purge(user: user)
    }
}
