import API
import APITypes
import Base
import Configuration
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Synchronization
import Transport

/// Tracks and runs all batches of this node.
package final class BatchManager: Sendable {
    package struct Settings: Sendable, Equatable {
        /// Maximum number of requests in a batch. `lineBytes` is the maximum size of each.
        var lines: Int
        var lineBytes: Int
        /// Retention in days: for a batch after it ends, for a file after its upload.
        var keptDays: Int
        var unfinished: BatchList.Limits

        var input: BatchInput.Limits { BatchInput.Limits(lines: lines, lineBytes: lineBytes) }
        package var keptSeconds: UInt64 { UInt64(keptDays) * 86_400 }
    }

    let store: BatchStore
    let files: FileStore
    let settings: Settings
    let workers: [Worker]
    let waitingRoom = WaitingRoom()
    private let list: Locked<BatchList>
    private let nextWorkerIndex = Atomic<Int>(0)
    let isShuttingDown = Atomic<Bool>(false)
    /// The number of batches being processed. Those in the waiting room are not.
    private let activeCount = Atomic<Int>(0)
    /// The number of batches that are being taken over and read.
    private let preparingCount = Atomic<Int>(0)

    init(_ settings: Settings, _ store: BatchStore, files: FileStore, workers: [Worker]) {
        self.settings = settings
        self.store = store
        self.files = files
        self.workers = workers
        list = Locked(BatchList(settings.unfinished))
    }

    /// The time between two sweeps over all batches. It grows with their number, so that sweeps take a fixed share of the time.
    private static let minSweepIntervalNanoseconds: UInt64 = 5_000_000_000
    private static let sweepIntervalPerBatchNanoseconds: UInt64 = 2_000_000
    /// How many stored batches are taken over at once, and how often more are begun.
    private static let maxPreparing = 32
    private static let preparingIntervalNanoseconds: UInt64 = 10_000_000

    /// Returns once the stored batches are read, so that no route answers from a part of them. The unfinished ones resume in the background.
    func start(_ api: NodeAPI) {
        let stored = Blocking.run {
            await self.store.removeIncomplete()
            return await self.loadNewBatches(api)
        }
        workers[0].spawn { context in
            let alarm = Alarm(loop: context.loop)
            var unfinished = stored
            while !self.isShuttingDown.load(ordering: .relaxed) {
                await self.run(stored: unfinished, api, alarm)
                let count = await self.sweep(api)
                await alarm.sleep(
                    nanoseconds: max(Self.minSweepIntervalNanoseconds, UInt64(count) * Self.sweepIntervalPerBatchNanoseconds)
                )
                unfinished = await self.loadNewBatches(api)
            }
        }
    }

    /// Loads new batches from the directory: all at startup, later those that another node hands over.
    ///
    /// - Returns: those of them that have not ended.
    private func loadNewBatches(_ api: NodeAPI) async -> [BatchJob] {
        await files.indexTransferredFiles()
        let (found, unreadable) = await store.findNewBatches()
        for message in unreadable { api.log.error("skipping a batch that cannot be read: \(message)") }
        var unfinished: [BatchJob] = []
        for batch in found {
            let job = BatchJob(batch.manifest, batch.state, api.keys)
            add(job)
            if batch.state.status.isFinal {
                await publish(batch.manifest, batch.state)
            } else {
                unfinished.append(job)
            }
        }
        return unfinished
    }

    private func run(stored jobs: [BatchJob], _ api: NodeAPI, _ alarm: Alarm) async {
        for job in jobs where !job.isDetached {
            while preparingCount.load(ordering: .relaxed) >= Self.maxPreparing {
                await alarm.sleep(nanoseconds: Self.preparingIntervalNanoseconds)
            }
            guard !isShuttingDown.load(ordering: .relaxed) else { return }
            run(job, api)
        }
    }

    /// Does what is left to do for batches that have ended or wait.
    ///
    /// - Returns: the number of batches.
    private func sweep(_ api: NodeAPI) async -> Int {
        let jobs = all
        for job in jobs where job.state.status.isFinal { await concludeIfResponse(job, api) }
        for job in waitingRoom.waitingBatches.compactMap(find) where job.refreshCreator() {
            try? await store.write(job)
        }
        await expire(now: Retention.seconds(wallSeconds()))
        return jobs.count
    }

    /// Runs a batch from its current state to completion.
    func run(_ job: BatchJob, _ api: NodeAPI) {
        preparingCount.add(1, ordering: .relaxed)
        drive(job, api) { driver, context in
            await driver.start(context) { self.preparingCount.subtract(1, ordering: .relaxed) }
        }
    }

    private func drive(
        _ job: BatchJob, _ api: NodeAPI, _ step: @escaping @Sendable (BatchDriver, WorkerContext) async -> Void
    ) {
        activeCount.add(1, ordering: .relaxed)
        nextWorker().spawn { context in
            await step(BatchDriver(job: job, manager: self, api: api), context)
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

    /// Whether no batch is being processed.
    var isIdle: Bool { activeCount.load(ordering: .relaxed) == 0 }

    // MARK: Waiting

    /// Puts a batch into the waiting room. Its driver must do nothing more.
    func park(
        _ job: BatchJob, at destination: WaitList.Destination, _ pause: BatchRun.Pause, deadline: UInt64, _ api: NodeAPI
    ) {
        if waitingRoom.add(job, at: destination, pause, deadline: deadline) {
            nextWorker().spawn { await self.tickWaitingRoom(api, $0) }
        }
        // It may have been cancelled or removed on its way there.
        if job.current?.run.isStopped == true { wake(job, api) }
    }

    /// Lets a waiting batch try to run, because another has shown that there is room.
    func recordResult(of job: BatchJob, _ api: NodeAPI) {
        if let next = waitingRoom.recordResult(of: job) { resume(next, api) }
    }

    private func tickWaitingRoom(_ api: NodeAPI, _ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        var knownBlocks = api.meshState.blocks.current
        while !isShuttingDown.load(ordering: .relaxed), let due = waitingRoom.tick(now: context.loop.now, api) {
            for id in due { resume(id, api) }
            if let blocks = api.meshState.blocks.current, blocks !== knownBlocks {
                knownBlocks = blocks
                for job in waitingRoom.waitingBatches.compactMap(find) where job.isBlocked(by: blocks) { wake(job, api) }
            }
            await alarm.sleep(nanoseconds: WaitList.tickNanoseconds)
        }
    }

    /// Resumes a batch out of turn, if it waits.
    private func wake(_ job: BatchJob, _ api: NodeAPI) { if waitingRoom.take(job.id) { resume(job.id, api) } }

    private func resume(_ id: String, _ api: NodeAPI) {
        guard let job = find(id), !job.isDetached else { return waitingRoom.remove(id) }
        drive(job, api) { await $0.resume($1) }
    }

    // MARK: Batch list

    func add(_ job: BatchJob) { list.withLock { $0.add(job) } }

    func find(_ id: String) -> BatchJob? { list.withLock { $0.jobs[id] } }

    var all: [BatchJob] { list.withLock { Array($0.jobs.values) } }

    /// All but background responses.
    var batches: [BatchJob] { all.filter { !$0.isResponse } }

    /// See `BatchList.reserve`.
    func reserve(_ manifest: BatchManifest) throws(APIError) -> BatchJob? {
        try list.withLock { (list) throws(APIError) in try list.reserve(manifest) }
    }

    func release(_ manifest: BatchManifest) { list.withLock { $0.release(manifest) } }

    func recount(_ job: BatchJob) { list.withLock { $0.recount(job) } }

    /// - Returns: false if the batch has ended already.
    func cancel(_ job: BatchJob, _ api: NodeAPI) async -> Bool {
        guard job.cancel(now: wallSeconds()) else { return false }
        // Persist now, so that a crash cannot undo the cancellation. If this fails, the batch's worker writes it shortly after.
        try? await store.write(job)
        wake(job, api)
        return true
    }

    func cancelAll(of subject: String, _ api: NodeAPI) async {
        for job in all where job.manifest.owner.subject == subject { _ = await cancel(job, api) }
    }

    // MARK: Removal

    /// Drops a batch that another node has taken over.
    func handOver(_ job: BatchJob) { _ = list.withLock { $0.remove(job) } }

    func remove(_ job: BatchJob) async {
        guard list.withLock({ $0.remove(job) }) else { return }
        job.detach()
        waitingRoom.remove(job.id)
        await store.remove(job.manifest)
    }

    /// Removes files and batches whose retention has expired.
    ///
    /// - Parameter now: Unix time in seconds.
    func expire(now: UInt64) async {
        await files.expire(now: now)
        for job in all where isExpired(job, at: now) { await remove(job) }
    }

    /// After a leap of the clock, an expired batch is only hidden until the new time has lasted.
    func isShown(_ job: BatchJob) -> Bool { !isExpired(job, at: wallSeconds()) }

    private func isExpired(_ job: BatchJob, at now: UInt64) -> Bool {
        let state = job.state
        guard state.status.isFinal, let end = state.time(of: state.status) else { return false }
        return end + settings.keptSeconds <= now
    }
}

extension BatchManager: PersonalStore {
    package var storeName: String { "batches" }
    package var isSourceOfRequests: Bool { true }

    package func purge(user: String) async -> Int {
        let owned = all.filter { $0.manifest.owner.matches(user) }
        for job in owned { await remove(job) }
        return owned.count
    }
}

extension FileStore: PersonalStore {
    package nonisolated var storeName: String { "files" }
}
