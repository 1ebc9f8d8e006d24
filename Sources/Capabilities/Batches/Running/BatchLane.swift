import API
import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Storage
import Transport

/// Sends a batch's lines one at a time while sites accept them. As many lanes run concurrently as capacity allows.
struct BatchLane: Sendable {
    let job: BatchJob
    let run: BatchRun
    let manager: BatchManager
    let api: NodeAPI
    let destination: WaitList.Destination

    /// How long results accumulate before they are written to disk together.
    private static let writeDelayNanoseconds: UInt64 = 20_000_000

    func run(_ context: WorkerContext) async {
        while true {
            switch run.next(now: context.loop.now) {
            case .end: return run.end()
            case .read(let positions):
                await read(positions, context)
                // Restart the lanes that exited for lack of input.
                while run.begin(now: context.loop.now) { manager.nextWorker().spawn { await self.run($0) } }
            case .send(let work, let queuesWhenFull):
                // A line may fail without a suspension. Sent again at once, it would hold the loop, whose clock would then stand still.
                guard await send(work, queuesWhenFull: queuesWhenFull, context) else { return run.end() }
                if run.begin(now: context.loop.now) { manager.nextWorker().spawn { await self.run($0) } }
            }
        }
    }

    private func read(_ positions: [BatchInput.Position], _ context: WorkerContext) async {
        // Waiting lines have a share of their own, so that they leave room for sending them, and for their user's other requests.
        let bytes = min(positions.reduce(0) { $0 + $1.bytes.count }, api.memory.limit.value)
        guard let reservation = try? api.memory.account(of: "batches of \(job.manifest.owner.username)").reserve(bytes)
        else {
            return run.didRead(positions, nil, now: context.loop.now)
        }
        do throws(StorageError) {
            let texts = try await manager.store.input(job.id, positions.map(\.bytes))
            run.didRead(positions, texts, in: reservation, now: context.loop.now)
        } catch {
            api.log.warning("lines of \(job.id) cannot currently be read: \(error.message)")
            run.didRead(positions, nil, now: context.loop.now)
        }
    }

    private var neededSlots: Double { run.slots(toFinishIn: Double(job.manifest.expiresAt) - Double(wallSeconds())) }

    /// - Returns: whether the line has got its result.
    private func send(_ work: BatchRun.Work, queuesWhenFull: Bool, _ context: WorkerContext) async -> Bool {
        // A background response queues like an ordinary request. Few lines do at once, so that they leave the queue to other users.
        let mayQueue = (queuesWhenFull || job.isResponse) && manager.waitingRoom.enterModelQueue(at: destination, api)
        let ending: BatchRun.Ending
        do throws(BatchFault) {
            let line = try await offLoop(.parsing(work.text.count)) { () throws(BatchFault) in try BatchLine(work.text) }
            ending = await send(line, of: work, mayQueue: mayQueue, context)
        } catch {
            // The line was valid earlier, so the file has been modified since.
            let result = LineResponse.result(
                line: work.position.line, customID: Array("null".utf8), tag: job.tag, code: error.code, error.message)
            ending = BatchRun.Ending(outcome: .failed, result: result)
        }
        if mayQueue { manager.waitingRoom.leaveModelQueue(at: destination) }
        if ending.result != nil { manager.recordResult(of: job, api) }
        if run.finishAttempt(work, ending, wasQueued: queuesWhenFull, now: context.loop.now) {
            manager.nextWorker().spawn { await write($0) }
        }
        return ending.result != nil
    }

    private func send(_ line: BatchLine, of work: BatchRun.Work, mayQueue: Bool, _ context: WorkerContext) async
        -> BatchRun.Ending
    {
        let customID = work.text[line.customID]
        let attempt = run.attempt(of: work)
        attempt.mayQueue = mayQueue
        do throws(TransportError) {
            let response = try await BatchCaller(job: job, api: api).send(
                line, work.text, as: attempt, neededSlots: neededSlots, on: context
            ) { [run] in run.isWanted(work) }
            guard await keep(attempt.inheritedLabel) else {
                return BatchRun.Ending(outcome: .outage, wait: BatchWait(.disk, diskProblem))
            }
            var outcome = attempt.outcome ?? response.verdict
            if outcome == .broken, attempt.isExhausted { outcome = .failed }
            let error = response.error
            // Viewers see why a batch waits. Only its owner sees why a line has failed.
            let ownMessage = attempt.reason ?? (response.site.isEmpty ? error.message : nil)
            let reason = ownMessage ?? "the response has the status \(response.status)"
            guard let wait = BatchWait(after: outcome, code: error.code, message: reason) else {
                let answeredAt = job.manifest.table == nil ? nil : wallSeconds()
                let result = await offLoop(.parsing(response.body.count)) {
                    response.result(line: work.position.line, customID: customID, tag: job.tag, answeredAt: answeredAt)
                }
                let failure =
                    outcome == .answered ? await tableError(in: result.1) : attempt.reason ?? error.message ?? reason
                if let failure { job.recordFailure(failure) }
                return BatchRun.Ending(outcome: failure == nil ? .answered : .failed, result: result)
            }
            return BatchRun.Ending(
                outcome: outcome, failures: attempt.failures, wait: wait, didCrashServer: attempt.didCrashServer)
        } catch {
            if error.code == .memoryShortage, 2 * work.text.count <= api.memory.limit.value {
                return BatchRun.Ending(outcome: .noCapacity, wait: BatchWait(.noFreeSlot, error.message))
            }
            // A response that is too large would be so again.
            guard !run.isStopped, attempt.isExhausted || error.code == .limitExceeded else {
                return BatchRun.Ending(outcome: .broken, wait: BatchWait(.serverErrors, error.message))
            }
            job.recordFailure(error.message)
            let result = LineResponse.result(
                line: work.position.line, customID: customID, tag: job.tag, code: "request_failed", error.message)
            return BatchRun.Ending(outcome: .failed, result: result)
        }
    }

    private var diskProblem: String { "node \(api.meshState.me) cannot write the results to its disk" }

    /// Adds a label to the batch. It must be on disk before any result that has it.
    ///
    /// - Returns: false if it cannot be written now.
    private func keep(_ label: DataLabel) async -> Bool {
        guard !label.isEmpty else { return true }
        job.change { $0.inheritedLabel = ($0.inheritedLabel ?? DataLabel()).combined(with: label) }
        return (try? await manager.store.write(job)) != nil
    }

    /// A table's row also fails if its answer is cut, or lacks the form that was asked for.
    private func tableError(in result: [UInt8]) async -> String? {
        guard let task = job.manifest.table?.task else { return nil }
        return await offLoop(.parsing(result.count)) { task.answer(inResult: result).error }
    }

    /// Writes results to disk until none are pending.
    private func write(_ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        await alarm.sleep(nanoseconds: Self.writeDelayNanoseconds)
        while let results = run.takeResults() {
            var hasLogged = false
            while true {
                do throws(StorageError) {
                    try await manager.store.commit(job.id, output: results.output, errors: results.errors)
                    run.didWrite(results)
                    if hasLogged { run.setDiskObstacle(nil) }
                    break
                } catch {
                    // The batch is no longer ours, or the lines will run again after the next start.
                    guard error.code != .taken, !job.isDetached else {
                        run.stop(isTakenOver: true)
                        break
                    }
                    if !hasLogged { api.log.warning("cannot write the results of \(job.id), retrying: \(error.message)") }
                    hasLogged = true
                    run.setDiskObstacle(diskProblem)
                    await alarm.sleep(nanoseconds: 1_000_000_000)
                }
            }
            await alarm.sleep(nanoseconds: Self.writeDelayNanoseconds)
        }
    }
}

/// Runs the lines of one batch, each as a request of the user who created the batch.
private struct BatchCaller {
    let job: BatchJob
    let api: NodeAPI

    /// Interval between checks that the batch is still running, in nanoseconds.
    private static let pollIntervalNanoseconds: UInt64 = 250_000_000

    /// - Parameters:
    ///   - text: the text that contains `line`.
    ///   - neededSlots: what the batch needs to finish in its window.
    ///   - isWanted: called four times a second. When it returns false, the request is cancelled.
    /// - Throws: the error that kept the request from a complete response.
    func send(
        _ line: BatchLine, _ text: [UInt8], as attempt: BatchLineAttempt, neededSlots: Double,
        on worker: WorkerContext,
        isWanted: @escaping () -> Bool
    ) async throws(TransportError) -> LineResponse {
        let cancellation = RequestCancellation(loop: worker.loop)
        let sink = LineSink(cancellation)
        let client = try await offLoop(.scanning(text.count)) { () throws(TransportError) in
            try self.requestBytes(line, text)
        }
        let call = Call(
            client, to: sink, cancellation, on: worker, id: .make(worker), entry: api.entry,
            startedAt: worker.loop.now)
        call.kind = RouteKind(line.route)
        call.lineAttempt = attempt
        if let response = job.manifest.response {
            call.background = response.line
        } else {
            call.backlog = Backlog(batch: job.id, slots: neededSlots)
        }
        let ticker = Ticker(loop: worker.loop, every: Self.pollIntervalNanoseconds) {
            if isWanted() { return true }
            cancellation.receiverLeft()
            return false
        }
        defer { ticker.stop() }
        do throws(APIError) {
            call.storedTerms = try job.terms(at: api)
        } catch {
            await error.send(sink, .openAI) { call.fields($0) }
            return try sink.response()
        }
        attempt.areTermsValid = { [job, api] in (try? api.needs(under: job.terms(at: api))) != nil }
        await api.serve(call, InferenceWork(route: line.route))
        var response = try sink.response()
        response.defaults = attempt.addedDefaults
        return response
    }

    private func requestBytes(_ line: BatchLine, _ text: [UInt8]) throws(TransportError) -> RequestBytes {
        let path = line.route.path
        var request = RequestText(
            UnsafeBufferPointer(start: path.utf8Start, count: path.utf8CodeUnitCount),
            charging: api.memory.account(of: job.manifest.owner.username))
        request.field("Content-Type".utf8, "application/json".utf8)
        let copied = text.withUnsafeBytes { text in
            Result { () throws(MemoryShortage) in try request.end(body: UnsafeRawBufferPointer(rebasing: text[line.body])) }
        }
        if case .failure(let shortage) = copied { throw TransportError(shortage) }
        do throws(HTTPSyntaxError) { return try RequestBytes(request) } catch {
            throw TransportError(.protocolViolation, error.reason)
        }
    }
}

/// Collects the response to one line of a batch.
private final class LineSink: ResponseSink {
    private(set) var status = 0
    private(set) var isHeadCommitted = false
    var respondsWithEvents = false
    private let cancellation: RequestCancellation
    private var fields: [(name: String, value: String)] = []
    private var body: [UInt8] = []
    private var isComplete = false
    private var failure: TransportError?

    init(_ cancellation: RequestCancellation) { self.cancellation = cancellation }

    /// The complete response.
    ///
    /// - Throws: the error that interrupted it.
    func response() throws(TransportError) -> LineResponse {
        guard isComplete else {
            throw failure ?? cancellation.reason ?? TransportError(.connectionLost, "the response was interrupted")
        }
        func header(_ name: String) -> String? { fields.first { $0.name == name }?.value }
        return LineResponse(
            status: status, requestID: header("x-request-id") ?? "", site: header("x-mesh-site") ?? "",
            retryAfterSeconds: header("retry-after").flatMap { Int($0) }, isFinal: header("x-should-retry") == "false",
            body: body, contentType: header("content-type") ?? "", variant: header("x-mesh-variant") ?? "")
    }

    func startResponse(_ status: Int) { self.status = status }

    func field(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
        fields.append((String(decoding: name, as: UTF8.self).lowercased(), String(decoding: value, as: UTF8.self)))
    }

    func retractResponse() {
        status = 0
        fields = []
        respondsWithEvents = false
    }

    func endFields(_ framing: ResponseFraming) { isHeadCommitted = true }
    func flush() async throws(TransportError) {}

    func write(_ bytes: UnsafeRawBufferPointer) async throws(TransportError) {
        if let reason = cancellation.reason { throw reason }
        guard body.count + bytes.count <= LineResponse.maxBytes else {
            let error = TransportError(.limitExceeded, "the response is larger than \(LineResponse.maxBytes) bytes")
            failure = error
            throw error
        }
        body.append(contentsOf: bytes)
    }

    func finishResponse() async throws(TransportError) { isComplete = true }
    func abort(_ error: TransportError) { cancellation.receiverLeft() }
    func startKeepAlives(every interval: UInt64) {}
}
