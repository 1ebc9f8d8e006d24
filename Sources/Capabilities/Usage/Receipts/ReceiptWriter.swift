import API
import Base
import CLinux
import Configuration
import Gossip
import OperatingSystem
import Selection
import Storage
import Synchronization
import UsageSettings

/// Writes receipts to disk off the request path: a request pays only for an enqueue.
///
/// A disk failure is logged once and the node continues. Unwritten receipts stay queued for a retry, as far as there is room. Writes are
/// rate-limited, so in a flood of failures the excess receipts stay in memory only.
package final class ReceiptWriter: Sendable {
    private struct State {
        /// The token bucket: how many receipts may be written now, and when that was computed.
        var allowance = Double(burst)
        var at: UInt64 = 0
        var dropped: UInt64 = 0
        var dropsLoggedAt: UInt64?
    }

    package static let fileName = "receipts.db"
    /// The rate limit: receipts per second, and the burst size.
    static let perSecond = 50.0
    static let burst = 500
    /// Maximum number of queued receipts, and of receipts per write.
    static let queueLimit = 512
    static let receiptsPerWrite = 64

    let store: ReceiptStore
    private let choice: Choice
    private let log: @Sendable (LogLevel, String) -> Void
    private let queue = WriteQueue<ReceiptTrail>(limit: queueLimit)
    private let state = Locked(State())
    private let clock: @Sendable () -> UInt64
    /// The time of the last write failure, or 0 if writes are succeeding.
    private let failedAt = Atomic<UInt64>(0)
    private let isRetryScheduled = Atomic<Bool>(false)
    private static let retrySeconds = 5
    /// Nanoseconds without a failure before recovery is logged. A nearly full disk accepts some writes and rejects others.
    static let recoveryNanoseconds: UInt64 = 60_000_000_000

    private init(
        _ store: ReceiptStore, _ choice: Choice, _ log: @escaping @Sendable (LogLevel, String) -> Void,
        _ clock: @escaping @Sendable () -> UInt64
    ) {
        self.store = store
        self.choice = choice
        self.log = log
        self.clock = clock
    }

    /// - Parameters:
    ///   - log: logs problems to the node's log.
    ///   - clock: returns monotonic nanoseconds.
    /// - Returns: the node's receipt ring and its writer. The writer is nil if storage is disabled or cannot be opened.
    static func open(
        _ configuration: ReceiptConfiguration, directory: String, choice: Choice, thread: StorageThread,
        log: @escaping @Sendable (LogLevel, String) -> Void,
        clock: @escaping @Sendable () -> UInt64 = { mesh_monotonic_ns() }
    ) -> (ring: ReceiptRing, writer: ReceiptWriter?) {
        let now = mesh_realtime_ns() / 1_000_000
        // Start above the ids of all earlier runs, most of which were never stored.
        var firstID = now * 1000
        guard configuration.keptCount > 0 else { return (ReceiptRing(limits: configuration.ring, firstID: firstID), nil) }
        do throws(StorageError) {
            let opened = try ReceiptStore.open(
                directory + "/" + fileName, thread: thread, limits: configuration.storeLimits, now: now)
            if let damagedFile = opened.damagedFile {
                log(.warning, "the receipts database was damaged; it was set aside as \(damagedFile)")
            }
            firstID = max(firstID, opened.lastID + 1)
            let writer = ReceiptWriter(opened.store, choice, log, clock)
            return (ReceiptRing(limits: configuration.ring, firstID: firstID) { writer.enqueue($0) }, writer)
        } catch {
            log(.warning, "cannot store receipts, only the latest are kept in memory: \(error.message)")
            return (ReceiptRing(limits: configuration.ring, firstID: firstID), nil)
        }
    }

    /// Queues a receipt without waiting.
    private func enqueue(_ trail: ReceiptTrail) {
        let now = clock()
        let isAllowed = state.withLock { state in
            let elapsedSeconds = state.at == 0 ? 0 : Double(now - min(now, state.at)) / 1e9
            state.allowance = min(state.allowance + elapsedSeconds * Self.perSecond, Double(Self.burst))
            state.at = now
            guard state.allowance >= 1 else {
                state.dropped += 1
                return false
            }
            state.allowance -= 1
            return true
        }
        if isAllowed, queue.put([trail]) { Task { await drain() } }
    }

    /// Writes until the queue is empty.
    private func drain() async {
        repeat {
            let groups = queue.first(about: Self.receiptsPerWrite)
            let isDone = await write(groups.joined().compactMap { row($0) })
            logDrops()
            guard isDone else {
                queue.stopWriter()
                return retryLater()
            }
            queue.wrote(groups: groups.count)
        } while !queue.stopIfEmpty()
    }

    /// Returns false if the write failed and may succeed later.
    private func write(_ rows: [ReceiptStore.Row]) async -> Bool {
        do throws(StorageError) {
            try await store.save(rows, now: mesh_realtime_ns() / 1_000_000)
            let before = failedAt.load(ordering: .relaxed)
            guard before != 0, clock() - before > Self.recoveryNanoseconds else { return true }
            failedAt.store(0, ordering: .relaxed)
            log(.info, "receipts are being stored again")
            return true
        } catch {
            let wasLogged = failedAt.exchange(clock(), ordering: .relaxed) != 0
            if !wasLogged {
                log(.warning, "cannot store receipts at the moment, only the latest are kept in memory: \(error.message)")
            }
            // A constraint violation would fail again on every retry.
            return !error.isTransient
        }
    }

    /// Schedules a retry, in case no new receipt triggers one first.
    private func retryLater() {
        guard !isRetryScheduled.exchange(true, ordering: .relaxed) else { return }
        Task {
            try? await Task.sleep(for: .seconds(Self.retrySeconds))
            isRetryScheduled.store(false, ordering: .relaxed)
            if queue.claimWriter() { await drain() }
        }
    }

    /// Logs drops at most once a minute, so that a flood cannot fill the log either.
    private func logDrops() {
        let now = clock()
        let dropped: UInt64 = state.withLock { state in
            state.dropped += queue.takeDropped()
            guard state.dropped > 0, state.dropsLoggedAt.map({ now - $0 > 60_000_000_000 }) ?? true else { return 0 }
            state.dropsLoggedAt = now
            return exchange(&state.dropped, with: 0)
        }
        if dropped > 0 {
            log(.warning, "\(dropped) receipts exceeded the write limit and were kept only in memory")
        }
    }

    private func row(_ trail: ReceiptTrail) -> ReceiptStore.Row? {
        let receipt = trail.receipt(choice)
        guard let json = receipt.json else { return nil }
        return ReceiptStore.Row(
            id: receipt.id, requestID: receipt.requestID, at: receipt.at, model: receipt.model, sites: trail.triedSites,
            reason: receipt.reason?.rawValue, outcome: Receipt.kind(ofOutcome: receipt.outcome), json: json)
    }

    /// Waits until the queue is written or the timeout expires. Used at shutdown.
    func flush(seconds: Int = 2) async {
        if queue.claimWriter() { await drain() }
        for _ in 0..<seconds * 200 where queue.hasWriter { try? await Task.sleep(for: .milliseconds(5)) }
    }
}

extension ReceiptWriter: DatabaseWriter {
    package var databaseName: String { Self.fileName }
    package var waitingCount: Int { queue.counts.held }
}

extension ReceiptConfiguration {
    package var ring: ReceiptRing.Limits {
        var limits = ReceiptRing.Limits()
        limits.count = recentCount
        limits.bytes = recentBytes
        limits.sampledShare = sampledShare
        return limits
    }

    package var storeLimits: ReceiptStore.Limits { ReceiptStore.Limits(count: keptCount, bytes: keptBytes, days: keptDays) }

    var records: ProvenanceStore.Limits { ProvenanceStore.Limits(count: recordCount, days: recordDays) }
}

/// A node's receipts in memory and on disk, as a store of personal data.
struct ReceiptHistory: PersonalStore {
    let ring: ReceiptRing
    let writer: ReceiptWriter?

    var storeName: String { "receipts" }

    func purge(user: String) async throws -> Int {
        // Receipts have no subject, but a static one contains the exact name.
        let identity = UserIdentity(subject: user, username: user)
        let name = identity.isStatic ? identity.staticName : user
        var ids = Set(ring.purge(user: name, ignoringCase: !identity.isStatic))
        if let writer {
            await writer.flush()
            ids.formUnion(try await writer.store.purge(user: name, ignoringCase: !identity.isStatic))
        }
        return ids.count
    }
}
