import Routing
import Storage
import Transport

/// Brings one batch from where it is to its end, on the loop that it was begun on; its lines run on all loops.
struct BatchWork: Sendable {
    let job: BatchJob
    let desk: BatchDesk
    let api: NodeAPI

    /// Between two looks at how things stand.
    private static let tick: UInt64 = 20_000_000
    /// Between two events of a batch that goes on.
    private static let tellingNanoseconds: UInt64 = 5_000_000_000
    /// Of the input, read at once.
    private static let pieceBytes = 1 << 18

    func run(_ context: WorkerContext) async {
        do throws(StorageError) {
            let taken = try await patiently(context) { () async throws(StorageError) in try await desk.shelf.take(job.id) }
            job.change { state in
                // Its user may have been quicker than the disk.
                let isUnwanted = state.status == .cancelling
                state = taken.state
                if isUnwanted { state.take(.cancelled, now: NodeAPI.nowSeconds) }
                return true
            }
            job.set(taken.tally)
            try await live(taken.done, context)
        } catch {
            if !job.isLeft {
                if error.code == .taken { desk.handOver(job) }
                let what = error.code == .taken ? "is no longer this node's" : "stands still until the next start"
                api.control.log(.error, "\(job.id) \(what): \(error.message)")
            }
        }
        await desk.shelf.letGo(job.id, isOver: job.state.status.isFinal)
    }

    private func live(_ done: LineSet, _ context: WorkerContext) async throws(StorageError) {
        var places = try await read(context).filter { !done.contains($0.line) }
        if job.state.status == .inProgress {
            let routes = job.state.model.flatMap { api.currentRoutes(of: $0) }
            let slots = routes?.candidates.reduce(0) { $0 + $1.load.sample().slots } ?? 0
            let run = BatchRun(places, job.tally, slots: slots, now: context.loop.now)
            job.set(run)
            await send(run, context)
            job.set(nil)
            if run.isTaken { throw StorageError(.taken, "another node has taken it over") }
            if job.isLeft { return }
            places.removeAll { run.isDone($0) }
            let unanswered = places.count
            job.change { state in
                state.unanswered = unanswered
                return state.take(.ended, now: NodeAPI.nowSeconds)
            }
            try await write(context)
        }
        switch job.state.status {
        case .finalizing:
            try await tell(
                places, "batch_expired", "This request could not be executed before the completion window expired.", context)
        // Before its input was counted there is nobody to tell.
        case .cancelling where job.state.lines != nil:
            try await tell(places, "batch_cancelled", "This request was not executed: the batch was cancelled.", context)
        default: break
        }
        guard !job.isLeft, !job.state.status.isFinal else { return }
        // Nobody else changes it from here on.
        var state = job.state
        state.last = try await desk.shelf.segment(job.id)
        state.tally = job.tally
        state.take(state.unanswered ?? 1 == 0 ? .settledWhole : .settledInPart, now: NodeAPI.nowSeconds)
        try await write(state, context)
        await desk.publish(job.manifest, state)
        job.change {
            $0 = state
            return true
        }
        tell()
    }

    /// Whoever listens to the node's events hears how far it is.
    private func tell() { api.events.add([(.batch, job.event(at: api.router.me))]) }

    // MARK: The input

    /// Reads the input, and checks it where that was not done yet.
    private func read(_ context: WorkerContext) async throws(StorageError) -> [BatchInput.Place] {
        let route = BatchLine.routes.first { $0.path.description == job.manifest.endpoint }
        // What was found good stays so, whatever is allowed by now.
        let known = job.state.lines
        var input = known == nil ? BatchInput(desk.settings.input, route: route) : BatchInput(route: route)
        var plan = BatchPlan()
        let length = try await patiently(context) { () async throws(StorageError) in
            try await desk.shelf.inputBytes(job.id)
        }
        var at = 0
        while at < length {
            guard !job.isLeft, known != nil || job.state.status != .cancelling else { return [] }
            let range = at..<min(at + Self.pieceBytes, length)
            let piece = try await patiently(context) { () async throws(StorageError) in
                try await desk.shelf.input(job.id, range)
            }
            piece.withUnsafeBytes { input.take($0) { plan.add($0, $1, $2) } }
            at = range.upperBound
        }
        input.finish { plan.add($0, $1, $2) }
        if let known {
            guard input.count == known else {
                throw StorageError(.damaged, "its input has \(input.count) requests, and had \(known)")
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
            return state.take(faults.isEmpty ? .validated : .refused, now: NodeAPI.nowSeconds)
        }
        try await write(context)
        return plan.ordered()
    }

    // MARK: The lines

    /// Has all lines run, until they are, or their time is over, or nobody wants them.
    private func send(_ run: BatchRun, _ context: WorkerContext) async {
        let lane = BatchLane(job: job, run: run, desk: desk, api: api, caller: BatchCaller(job, api))
        let alarm = Alarm(loop: context.loop)
        // A clock that jumps must not end it.
        let (now, end) = (NodeAPI.nowSeconds, job.manifest.expiresAt)
        let deadline = context.loop.now &+ (end > now ? end - now : 0) * 1_000_000_000
        var toldAt = context.loop.now
        while !(run.isWhole && run.isQuiet) {
            if context.loop.now > toldAt &+ Self.tellingNanoseconds {
                toldAt = context.loop.now
                tell()
            }
            if context.loop.now >= deadline { run.stop() }
            if job.noteMaker() { try? await write(context) }
            if run.isStopped {
                if job.state.status != job.writtenStatus { try? await write(context) }
                if run.isQuiet { return }
            }
            while run.begin(now: context.loop.now) { desk.nextWorker().spawn { await lane.run($0) } }
            job.note(now: context.loop.now)
            await alarm.sleep(nanoseconds: Self.tick)
        }
    }

    /// Read and told of at once: lines, and bytes of them.
    private static let toldLines = 2048
    private static let toldBytes = 1 << 20

    /// Says of each line that has no answer why there will be none.
    private func tell(
        _ places: [BatchInput.Place], _ code: String, _ message: String, _ context: WorkerContext
    ) async throws(StorageError) {
        var rest = places[...]
        while !rest.isEmpty, !job.isLeft {
            var bytes = 0
            let chunk = Array(
                rest.prefix(Self.toldLines).prefix {
                    bytes += $0.bytes.count
                    return bytes <= Self.toldBytes || bytes == $0.bytes.count
                })
            rest = rest.dropFirst(chunk.count)
            let texts = try await patiently(context) { () async throws(StorageError) in
                try await desk.shelf.input(job.id, chunk.map(\.bytes))
            }
            var errors: [UInt8] = []
            var tally = job.tally
            for (place, text) in zip(chunk, texts) {
                guard let line = try? BatchLine(text) else { continue }
                let (record, bytes) = LineAnswer.result(
                    line: place.line, customID: text[line.customID], tag: job.tag, code: code, message)
                errors += bytes
                tally.add(record, isError: true)
            }
            try await patiently(context) { [errors] () async throws(StorageError) in
                try await desk.shelf.commit(job.id, output: [], errors: errors)
            }
            job.set(tally)
        }
    }

    // MARK: State

    /// Writes the state down as it is, which may have been changed by others too.
    private func write(_ context: WorkerContext) async throws(StorageError) {
        try await write(job.state, context)
        tell()
    }

    private func write(_ state: BatchState, _ context: WorkerContext) async throws(StorageError) {
        try await patiently(context) { () async throws(StorageError) in try await desk.shelf.write(job.id, state) }
        job.written(state.status)
    }

    /// Does something on the disk, again and again where that is full.
    private func patiently<Value: Sendable>(
        _ context: WorkerContext, _ body: () async throws(StorageError) -> Value
    ) async throws(StorageError) -> Value {
        let alarm = Alarm(loop: context.loop)
        var isTold = false
        while true {
            do throws(StorageError) { return try await body() } catch {
                guard error.mayPass, !job.isLeft else { throw error }
                if !isTold { api.control.log(.warning, "\(job.id) waits: \(error.message)") }
                isTold = true
                await alarm.sleep(nanoseconds: 1_000_000_000)
            }
        }
    }
}
