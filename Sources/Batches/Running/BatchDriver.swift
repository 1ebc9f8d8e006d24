import API
import Gossip
import Host
import Routing
import Storage
import Transport

/// Drives one batch from its current state to completion on the loop that started it. Its lines run on all loops.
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

    func run(_ context: WorkerContext) async {
        do throws(StorageError) {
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
            try await process(progress.done, context)
        } catch {
            if !job.isDetached {
                if error.code == .taken { manager.handOver(job) }
                let what = error.code == .taken ? "is no longer owned by this node" : "is suspended until the node restarts"
                api.log.error("\(job.id) \(what): \(error.message)")
            }
        }
        await manager.store.releaseOwnership(job.id, dropsInput: job.state.status.isFinal && !job.isResponse)
        await manager.concludeIfResponse(job, api)
    }

    private func process(_ done: LineSet, _ context: WorkerContext) async throws(StorageError) {
        var positions = try await read(context).filter { !done.contains($0.line) }
        if job.state.status == .inProgress {
            let run = BatchRun(positions, job.tally, slots: slots, now: context.loop.now)
            job.set(run)
            await send(run, context)
            job.set(nil)
            if run.isTakenOver { throw StorageError(.taken, "another node has taken it over") }
            if job.isDetached { return }
            positions.removeAll { run.isDone($0) }
            let unanswered = positions.count
            job.change { state in
                state.unanswered = unanswered
                state.apply(.ended, now: wallSeconds())
            }
            try await write(context)
        }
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

    /// The nodes that run the batch's model now.
    private var runningCandidates: [Candidate] {
        let routes = job.state.model.flatMap { api.currentRoutes(of: $0) }
        return routes?.candidates.filter { $0.state == .running } ?? []
    }

    private var slots: Int { runningCandidates.reduce(0) { $0 + $1.load.sample().slots } }

    /// Lines that wait for a model to start report nothing meanwhile.
    private var outage: BatchWait? {
        guard runningCandidates.isEmpty else { return nil }
        let coming = job.state.model.flatMap(api.currentRoutes)?.candidates.first {
            $0.state == .starting || $0.state == .queued
        }
        let start = coming.map { "; \($0.node.siteName) is starting it" } ?? ""
        return BatchWait(.outage, "no site is currently running \(job.state.model ?? "the model")\(start)")
    }

    /// Publishes the batch's progress to the node's event stream.
    private func publishProgress() { api.events.add([(.batch, job.event(at: api.router.me))]) }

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
        if faults.isEmpty { faults = input.models.compactMap { api.fault(of: $0, for: job) } }
        job.change { state in
            state.faults = faults
            state.model = input.models.first
            state.lines = input.count
            state.apply(faults.isEmpty ? .validated : .rejected, now: wallSeconds())
        }
        try await write(context)
        return plan.ordered()
    }

    // MARK: Lines

    /// Runs the lines until all are done, the window expires or the batch is stopped.
    private func send(_ run: BatchRun, _ context: WorkerContext) async {
        let lane = BatchLane(job: job, run: run, manager: manager, api: api, caller: BatchCaller(job, api))
        let alarm = Alarm(loop: context.loop)
        // Use a monotonic deadline, so that a clock jump cannot end the batch.
        let (now, end) = (wallSeconds(), job.manifest.expiresAt)
        let deadline = context.loop.now &+ (end > now ? end - now : 0) * 1_000_000_000
        var reported = (at: context.loop.now, done: run.tally.done)
        var reviewedAt = context.loop.now
        while !(run.isComplete && run.isIdle) {
            if context.loop.now > reviewedAt &+ Self.reviewIntervalNanoseconds {
                reviewedAt = context.loop.now
                run.setSlots(slots)
                let hasNewCause = job.setWait(run.wait(outage: outage, now: reviewedAt))
                let done = run.tally.done
                if hasNewCause || done != reported.done && reviewedAt > reported.at &+ Self.eventIntervalNanoseconds {
                    reported = (reviewedAt, done)
                    publishProgress()
                }
            }
            if context.loop.now >= deadline { run.stop() }
            if job.refreshCreator() { try? await write(context) }
            if run.isStopped {
                if job.state.status != job.writtenStatus { try? await write(context) }
                if run.isIdle { return }
            }
            while run.begin(now: context.loop.now) { manager.nextWorker().spawn { await lane.run($0) } }
            job.sampleSpeed(now: context.loop.now)
            await alarm.sleep(nanoseconds: Self.tickNanoseconds)
        }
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
        try await write(job.state, context)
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
