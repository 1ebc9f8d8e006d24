import API
import APITypes
import Base
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Drives one batch until it ends, or has to wait. Its lines run on all loops.
struct BatchDriver: Sendable {
    let job: BatchJob
    let manager: BatchManager
    let api: NodeAPI

    /// Interval between progress checks, in nanoseconds.
    private static let tickNanoseconds: UInt64 = 20_000_000
    /// Minimum interval between two events of a batch whose lines get results.
    private static let eventIntervalNanoseconds: UInt64 = 5_000_000_000
    /// Interval between looks at the sites' slots, and at why the batch waits.
    private static let reviewIntervalNanoseconds: UInt64 = 250_000_000
    /// Bytes of input per read.
    private static let chunkBytes = 1 << 18

    /// Takes a batch over and reads its input. Then it goes on as `resume` does.
    ///
    /// - Parameter onPrepared: called once, when the disk's part of that is done.
    func start(_ context: WorkerContext, onPrepared: () -> Void) async {
        do throws(StorageError) {
            let positions = try await prepare(context, then: onPrepared)
            guard job.state.status == .inProgress else {
                try await finalize(positions, context)
                return await end()
            }
            // Use a monotonic deadline, so that a clock jump cannot end the batch.
            let remainingSeconds = job.manifest.expiresAt - min(job.manifest.expiresAt, wallSeconds())
            let variants: (any BatchVariants)? = job.keepsVariant ? StoredVariants(of: job, in: manager.store) : nil
            let run = BatchRun(positions, job.tally, slots: slots, variants: variants, now: context.loop.now)
            job.begin(run, until: context.loop.now &+ remainingSeconds * 1_000_000_000)
            try await runLines(context)
        } catch { await end(after: error) }
    }

    /// Continues a batch that has waited.
    func resume(_ context: WorkerContext) async {
        do throws(StorageError) {
            try await retrying(context) { () async throws(StorageError) in try await manager.store.checkOwnership(job.id) }
            try await runLines(context)
        } catch { await end(after: error) }
    }

    /// - Returns: the lines that have no result yet.
    private func prepare(_ context: WorkerContext, then onPrepared: () -> Void)
        async throws(StorageError) -> [BatchInput.Position]
    {
        defer { onPrepared() }
        let progress = try await retrying(context) { () async throws(StorageError) in
            try await manager.store.takeOwnership(job.id)
        }
        job.change { state in
            // The user may have cancelled the batch while it was being loaded.
            let isCancelled = state.status == .cancelling
            state = progress.state
            if isCancelled { state.apply(.cancelled, now: wallSeconds()) }
        }
        job.set(progress.tally)
        let positions = try await read(context).filter { !progress.done.contains($0.line) }
        manager.recount(job)
        return positions
    }

    private func runLines(_ context: WorkerContext) async throws(StorageError) {
        guard let (run, deadline) = job.current else { return }
        let destination = WaitList.Destination(of: job, at: api)
        if let pause = await send(run, to: destination, until: deadline, context) {
            run.suspend()
            job.resetSpeed()
            report(outage ?? pause.wait)
            // Another loop may resume the batch from here on.
            return manager.park(job, at: destination, pause, deadline: deadline, api)
        }
        job.endRun()
        if run.isTakenOver { throw StorageError(.taken, "another node has taken it over") }
        guard !job.isDetached else { return await end() }
        let unanswered = run.unanswered
        job.change { state in
            state.unanswered = unanswered.count
            state.apply(.ended, now: wallSeconds())
        }
        try await write(context)
        try await finalize(unanswered, context)
        await end()
    }

    private func end(after error: StorageError? = nil) async {
        if let error, !job.isDetached {
            if error.code == .taken { manager.handOver(job) }
            let what = error.code == .taken ? "is no longer owned by this node" : "is suspended until the node restarts"
            api.log.error("\(job.id) \(what): \(error.message)")
        }
        job.endRun()
        manager.waitingRoom.remove(job.id)
        manager.recount(job)
        await manager.store.releaseOwnership(job.id, dropsInput: job.state.status.isFinal && !job.isResponse)
        await manager.concludeIfResponse(job, api)
    }

    /// Gives each of the unanswered lines its error, and publishes the results.
    private func finalize(_ positions: [BatchInput.Position], _ context: WorkerContext) async throws(StorageError) {
        switch job.state.status {
        case .finalizing:
            try await failUnanswered(
                positions, "batch_expired", "This request could not be executed before the completion window expired.",
                context)
        // If the input was never counted, there are no lines to report.
        case .cancelling where job.state.lines != nil:
            try await failUnanswered(
                positions, "batch_cancelled", "This request was not executed: the batch was cancelled.", context)
        default: break
        }
        guard !job.isDetached, !job.state.status.isFinal else { return }
        // Nobody else changes it from here on.
        var state = job.state
        state.last = try await manager.store.segment(job.id)
        state.tally = job.tally
        state.apply(state.unanswered ?? 1 == 0 ? .finalizedComplete : .finalizedIncomplete, now: wallSeconds())
        try await write(state, context)
        await manager.publish(job.manifest, state)
        job.change { $0 = state }
        publishProgress()
    }

    /// The nodes that run the batch's model now, in the variant that it keeps.
    private var runningCandidates: [Candidate] {
        let kept = job.keptVariant
        let candidates = job.currentRoutes(at: api)?.candidates ?? []
        return candidates.filter { $0.state == .running && kept?.admits($0.weights) != false }
    }

    private var slots: Int { runningCandidates.reduce(0) { $0 + $1.load.sample().slots } }

    /// Lines that wait for a model to start report nothing meanwhile.
    private var outage: BatchWait? {
        guard runningCandidates.isEmpty else { return nil }
        let candidates = job.currentRoutes(at: api)?.candidates ?? []
        let kept = job.keptVariant
        if let kept, let other = candidates.first(where: { $0.state == .running }) {
            return BatchWait(.outage, kept.absence(beside: other.variant.id))
        }
        let coming = candidates.first { $0.state == .starting || $0.state == .queued }
        let start = coming.map { "; \($0.node.siteName) is starting it" } ?? ""
        return BatchWait(.outage, "no site is currently running \(job.state.model ?? "the model")\(start)")
    }

    /// Publishes the batch's progress to the node's event stream.
    private func publishProgress() { api.events.add([(.batch, job.event(at: api.meshState.me))]) }

    // MARK: Input

    /// Reads the input and, the first time, validates it.
    private func read(_ context: WorkerContext) async throws(StorageError) -> [BatchInput.Position] {
        let route = BatchLine.routes.first { $0.path.description == job.manifest.endpoint }
        // Validated input stays valid even if the limits have changed.
        let expectedLines = job.state.lines
        var input = expectedLines == nil ? BatchInput(manager.settings.input, route: route) : BatchInput(route: route)
        var plan = BatchPlan()
        let length = try await retrying(context) { () async throws(StorageError) in
            try await manager.store.inputBytes(job.id)
        }
        var offset = 0
        while offset < length {
            guard !job.isDetached, expectedLines != nil || job.state.status != .cancelling else { return [] }
            let range = offset..<min(offset + Self.chunkBytes, length)
            let chunk = try await retrying(context) { () async throws(StorageError) in
                try await manager.store.input(job.id, range)
            }
            await offLoop(.parsing(chunk.count + input.heldBytes)) {
                chunk.withUnsafeBytes { input.consume($0) { plan.add($0, $1, $2) } }
            }
            offset = range.upperBound
        }
        await offLoop(.parsing(input.heldBytes)) { input.finish { plan.add($0, $1, $2) } }
        if let expectedLines {
            guard input.count == expectedLines else {
                throw StorageError(.damaged, "its input has \(input.count) requests, and had \(expectedLines)")
            }
            return plan.ordered()
        }
        guard job.state.status == .validating else { return [] }
        var faults = input.faults
        var tiedSite: String?
        for model in faults.isEmpty ? input.models : [] {
            do throws(BatchFault) { tiedSite = try job.validate(model: model, at: api) } catch { faults.append(error) }
        }
        job.change { state in
            state.tiedSite = tiedSite
            state.faults = faults
            state.model = input.models.first
            state.lines = input.count
            state.apply(faults.isEmpty ? .validated : .rejected, now: wallSeconds())
        }
        try await write(context)
        return plan.ordered()
    }

    // MARK: Lines

    /// Runs the lines until all are done, the window expires, the batch is stopped or it has to wait.
    ///
    /// - Returns: nil unless it has to wait.
    private func send(
        _ run: BatchRun, to destination: WaitList.Destination, until deadline: UInt64, _ context: WorkerContext
    )
        async -> BatchRun.Pause?
    {
        let lane = BatchLane(job: job, run: run, manager: manager, api: api, destination: destination)
        let alarm = Alarm(loop: context.loop)
        let neverCancelled = RequestCancellation(loop: context.loop)
        let hasEnded = run.isStopped || run.isComplete || context.loop.now >= deadline
        guard hasEnded || manager.waitingRoom.admit(job, to: destination, api) else {
            let wait = BatchWait(.noFreeSlot, "earlier work is waiting for a slot of \(destination.model)")
            return BatchRun.Pause(wait: wait, retryAt: context.loop.now &+ WaitList.retryNanoseconds)
        }
        // A batch finds its pace by rejections, so a short time without a result is normal for it.
        let pauseDelay = job.isResponse ? 0 : BatchRun.waitingAfterNanoseconds
        var reported = (at: context.loop.now, done: run.tally.done)
        var reviewedAt = context.loop.now
        run.setSlots(slots)
        while !(run.isComplete && run.isIdle) {
            if context.loop.now >= reviewedAt &+ Self.reviewIntervalNanoseconds {
                reviewedAt = context.loop.now
                run.setSlots(slots)
                report(run.wait(outage: outage, now: reviewedAt))
                let done = run.tally.done
                if done != reported.done, reviewedAt > reported.at &+ Self.eventIntervalNanoseconds {
                    reported = (reviewedAt, done)
                    publishProgress()
                }
            }
            if context.loop.now >= deadline { run.stop() }
            if job.refreshCreator() { try? await write(context) }
            if run.isStopped {
                if job.state.status != job.writtenStatus { try? await write(context) }
                if run.isIdle { return nil }
            } else if let pause = run.pause(after: pauseDelay, now: context.loop.now) {
                return pause
            }
            while run.begin(now: context.loop.now) { manager.nextWorker().spawn { await lane.run($0) } }
            job.sampleSpeed(now: context.loop.now)
            if let laneEnd = run.nextLaneEnd() {
                _ = await laneEnd.wait(for: neverCancelled, deadline: context.loop.now &+ Self.reviewIntervalNanoseconds)
            } else {
                await alarm.sleep(nanoseconds: Self.tickNanoseconds)
            }
        }
        return nil
    }

    /// Records why the batch makes no progress, and publishes a change of the cause.
    private func report(_ wait: BatchWait?) {
        guard job.setWait(wait) else { return }
        if let wait, wait.cause == .creator { api.log.warning("\(job.id) waits: \(wait.message)") }
        publishProgress()
    }

    /// Maximum number of unanswered lines, and of bytes, read and reported at once.
    private static let reportChunkLines = 2048
    private static let reportChunkBytes = 1 << 20

    /// Writes an error result for each unanswered line.
    private func failUnanswered(
        _ positions: [BatchInput.Position], _ code: String, _ message: String, _ context: WorkerContext
    ) async throws(StorageError) {
        var rest = positions[...]
        while !rest.isEmpty, !job.isDetached {
            var bytes = 0
            let group = Array(
                rest.prefix(Self.reportChunkLines).prefix {
                    bytes += $0.bytes.count
                    return bytes <= Self.reportChunkBytes || bytes == $0.bytes.count
                })
            rest = rest.dropFirst(group.count)
            let texts = try await retrying(context) { () async throws(StorageError) in
                try await manager.store.input(job.id, group.map(\.bytes))
            }
            var errors: [UInt8] = []
            var tally = job.tally
            for (position, text) in zip(group, texts) {
                guard let line = try? BatchLine(text) else { continue }
                let (record, bytes) = LineResponse.result(
                    line: position.line, customID: text[line.customID], tag: job.tag, code: code, message)
                errors += bytes
                tally.add(record, isError: true)
            }
            try await retrying(context) { [errors] () async throws(StorageError) in
                try await manager.store.commit(job.id, output: [], errors: errors)
            }
            job.set(tally)
        }
    }

    // MARK: State

    /// Persists the current state, including changes made by others.
    private func write(_ context: WorkerContext) async throws(StorageError) {
        let status = job.state.status
        try await retrying(context) { () async throws(StorageError) in try await manager.store.write(job) }
        job.didWrite(status)
        publishProgress()
    }

    private func write(_ state: BatchState, _ context: WorkerContext) async throws(StorageError) {
        try await retrying(context) { () async throws(StorageError) in try await manager.store.write(job.id, state) }
        job.didWrite(state.status)
    }

    /// Runs a disk operation and retries it after transient errors such as a full disk.
    private func retrying<Value: Sendable>(
        _ context: WorkerContext, _ body: () async throws(StorageError) -> Value
    ) async throws(StorageError) -> Value {
        let alarm = Alarm(loop: context.loop)
        var hasLogged = false
        while true {
            do throws(StorageError) { return try await body() } catch {
                guard error.isTransient, !job.isDetached else { throw error }
                if !hasLogged { api.log.warning("\(job.id) waits: \(error.message)") }
                hasLogged = true
                await alarm.sleep(nanoseconds: 1_000_000_000)
            }
        }
    }
}
