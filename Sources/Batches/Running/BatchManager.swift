import API
import Base
import Configuration
import Host
import Storage
import Synchronization
import Transport

/// Tracks and runs all batches of this node.
package final class BatchManager: Sendable {
    package struct Settings: Sendable, Equatable {
        /// Maximum number of requests in a batch. `lineBytes` is the maximum size of each.
        var lines: Int
        var lineBytes: Int
        /// Maximum number of unfinished batches per user.
        package var perUser: Int
        /// Retention in days: for a batch after it ends, for a file after its upload.
        var keptDays: Int
        /// Maximum number of unfinished background responses per user.
        var responsesPerUser = 0

        var input: BatchInput.Limits { BatchInput.Limits(lines: lines, lineBytes: lineBytes) }
        package var keptSeconds: UInt64 { UInt64(keptDays) * 86_400 }
    }

    /// Maximum number of finished batches stored per user.
    static let maxFinishedPerUser = 1000

    let store: BatchStore
    let files: FileStore
    let settings: Settings
    let workers: [Worker]
    private struct Jobs {
        var known: [String: BatchJob] = [:]
        /// The batches being created, by ID.
        var reserved: [String: BatchManifest] = [:]
    }

    private let jobs = Locked(Jobs())
    private let nextWorkerIndex = Atomic<Int>(0)
    let isShuttingDown = Atomic<Bool>(false)
    private let hasLoaded = Atomic<Bool>(false)
    /// The number of batches being processed.
    private let activeCount = Atomic<Int>(0)

    init(_ settings: Settings, _ store: BatchStore, files: FileStore, workers: [Worker]) {
        self.settings = settings
        self.store = store
        self.files = files
        self.workers = workers
    }

    private static let tickNanoseconds: UInt64 = 5_000_000_000

    /// Resumes all unfinished batches in the background.
    func start(_ api: NodeAPI) {
        workers[0].spawn { context in
            let alarm = Alarm(loop: context.loop)
            await self.store.removeIncomplete()
            while !self.isShuttingDown.load(ordering: .relaxed) {
                await self.loadNewBatches(api)
                self.hasLoaded.store(true, ordering: .relaxed)
                for job in self.all { await self.concludeIfResponse(job, api) }
                await self.expire(now: wallSeconds())
                await alarm.sleep(nanoseconds: Self.tickNanoseconds)
            }
        }
    }

    /// Loads new batches from the directory: all at startup, later those that another node hands over.
    private func loadNewBatches(_ api: NodeAPI) async {
        await files.indexTransferredFiles()
        let (found, unreadable) = await store.findNewBatches()
        for message in unreadable { api.log.error("skipping a batch that cannot be read: \(message)") }
        for batch in found {
            let job = BatchJob(batch.manifest, batch.state, api.keys)
            add(job)
            if batch.state.status.isFinal {
                await publish(batch.manifest, batch.state)
            } else {
                run(job, api)
            }
        }
    }

    /// Runs a batch from its current state to completion.
    func run(_ job: BatchJob, _ api: NodeAPI) {
        activeCount.add(1, ordering: .relaxed)
        nextWorker().spawn { context in
            await BatchDriver(job: job, manager: self, api: api).run(context)
            self.activeCount.subtract(1, ordering: .relaxed)
        }
    }

    func nextWorker() -> Worker {
        let number = nextWorkerIndex.add(1, ordering: .relaxed).oldValue
        return workers[Int(UInt(bitPattern: number) % UInt(workers.count))]
    }

    /// Makes the result files of a finished batch available.
    func publish(_ manifest: BatchManifest, _ state: BatchState) async {
        guard manifest.response == nil else { return }
        let end = state.time(of: state.status) ?? manifest.createdAt
        await store.publish(
            manifest, state, expiresAt: end + min(manifest.outputSeconds ?? .max, settings.keptSeconds))
    }

    /// Cancels all in-flight lines. Completed results are still written, and the next start resumes from there.
    func end() {
        isShuttingDown.store(true, ordering: .relaxed)
        for job in all { job.detach() }
    }

    /// Whether the batches stored before startup have been loaded.
    var isLoaded: Bool { hasLoaded.load(ordering: .relaxed) }

    /// Whether no batch is being processed.
    var isIdle: Bool { activeCount.load(ordering: .relaxed) == 0 }

    // MARK: Batch list

    func add(_ job: BatchJob) {
        jobs.withLock {
            $0.reserved[job.id] = nil
            $0.known[job.id] = job
        }
    }

    func find(_ id: String) -> BatchJob? { jobs.withLock { $0.known[id] } }

    var all: [BatchJob] { jobs.withLock { Array($0.known.values) } }

    /// All but background responses.
    var batches: [BatchJob] { all.filter { !$0.isResponse } }

    private func forget(_ id: String) -> Bool { jobs.withLock { $0.known.removeValue(forKey: id) != nil } }

    /// Reserves one of the user's batch slots before any work is done. Must be followed by `add` or `release`.
    ///
    /// - Returns: a finished batch to evict, or nil if there is room.
    /// - Throws: 429 if the user is at the limit.
    func reserve(_ manifest: BatchManifest) throws(APIError) -> BatchJob? {
        let isResponse = manifest.response != nil
        let limit = isResponse ? settings.responsesPerUser : settings.perUser
        func sharesLimit(_ other: BatchManifest) -> Bool {
            other.owner.subject == manifest.owner.subject && (other.response != nil) == isResponse
        }
        let (count, oldest) = jobs.withLock { jobs in
            let owned = jobs.known.values.filter { sharesLimit($0.manifest) }
            let ended = owned.filter { $0.state.status.isFinal }
            let count = owned.count - ended.count + jobs.reserved.values.count(where: sharesLimit)
            guard count < limit else { return (count, BatchJob?.none) }
            jobs.reserved[manifest.id] = manifest
            return (count, ended.count < Self.maxFinishedPerUser ? nil : ended.min { $0.id < $1.id })
        }
        guard count >= limit else { return oldest }
        var error = APIError(
            429, type: "rate_limit_error", code: isResponse ? "too_many_background_responses" : "too_many_batches",
            "you have \(count) unfinished \(isResponse ? "background responses" : "batches") on this node, which is the limit: "
                + "wait for one to finish, or cancel one")
        error.isFinal = true
        throw error
    }

    /// Releases the slot of a batch that was not created.
    func release(_ manifest: BatchManifest) { jobs.withLock { $0.reserved[manifest.id] = nil } }

    /// - Returns: false if the batch has ended already.
    func cancel(_ job: BatchJob) async -> Bool {
        guard job.cancel(now: wallSeconds()) else { return false }
        // Persist now, so that a crash cannot undo the cancellation. If this fails, the batch's worker writes it shortly after.
        try? await store.write(job.id, job.state)
        return true
    }

    func cancelAll(of subject: String) async {
        for job in all where job.manifest.owner.subject == subject { _ = await cancel(job) }
    }

    // MARK: Removal

    /// Drops a batch that another node has taken over.
    func handOver(_ job: BatchJob) { _ = forget(job.id) }

    func remove(_ job: BatchJob) async {
        guard forget(job.id) else { return }
        job.detach()
        await store.remove(job.manifest)
    }

    /// Removes files and batches whose retention has expired.
    ///
    /// - Parameter now: Unix time in seconds.
    func expire(now: UInt64) async {
        await files.expire(now: now)
        for job in all {
            let state = job.state
            guard state.status.isFinal, let end = state.time(of: state.status), end + settings.keptSeconds <= now else {
                continue
            }
            await remove(job)
        }
    }
}

extension BatchManager: PersonalStore {
    package var storeName: String { "batches" }

    package func purge(user: String) async -> Int {
        let owned = all.filter { $0.manifest.owner.matches(user) }
        for job in owned { await remove(job) }
        return owned.count
    }
}

extension FileStore: PersonalStore {
    package nonisolated var storeName: String { "files" }
}
