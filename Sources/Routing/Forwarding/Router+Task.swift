import CLinux
import Globus
import Gossip
import Transport

extension Router {
    /// Runs a request that holds its slot as a Globus Compute task.
    ///
    /// - Parameter slot: released when the request ends or, if the function cannot be cancelled, when its task ends.
    @inline(never)
    func runTask(
        _ request: InferenceRequest, _ model: LocalModel, _ backend: GlobusBackend, _ slot: consuming Slot,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        guard !request.route.isForm else {
            return .failed(
                RoutingFailure(
                    .unsupported, status: 400,
                    "site \(me.site) runs \(model.id) behind Globus Compute, which accepts only JSON"))
        }
        let loop = request.loop
        // It may have been queued for its slot since before the endpoint failed.
        let history = backend.history
        if let reason = history.failure(now: loop.now) {
            return .failed(.stale("\(model.id) failed at site \(me.site): \(reason)"))
        }
        if history.isStalled { return .failed(noWorker(request, backend)) }
        let left = request.deadline == .max ? .infinity : Double(request.deadline &- min(loop.now, request.deadline)) / 1e9
        let run: GlobusBackend.Run
        do throws(RoutingFailure) {
            run = try backend.begin(
                path: request.route.path, body: Self.bodyText(request, model: model.upstreamModel),
                isStream: request.isStream, requestID: request.requestID,
                trace: request.trace?.context ?? TraceContext(of: request.inFlight.client), deadlineSeconds: left)
        } catch {
            return .failed(error)
        }
        let held = HeldSlot(slot)
        let outlives = model.outlivesClients
        Task.detached { [held = outlives ? held : nil] in
            // A function that cannot be cancelled keeps its slot until it ends.
            if await !backend.watchStart(of: run), held != nil { await run.settled.value }
            withExtendedLifetime(held) {}
        }
        let attempt = await relay(run, request, model, backend, fields: fields)
        switch attempt {
        case .answered:
            backend.changeHistory { $0.onWorkerSeen(now: mesh_monotonic_ns()) }
            run.task.settled()
        default:
            run.callback.answer.abandon()
            // `watchStart` decides about a submitted task that has not started.
            if run.task.taskID == nil || !outlives && run.callback.hasStarted { run.task.giveUp() }
        }
        withExtendedLifetime(held) {}
        return attempt
    }

    private func noWorker(_ request: InferenceRequest, _ backend: GlobusBackend) -> RoutingFailure {
        .stale("no worker at site \(me.site) is accepting tasks (\(backend.fields(request: request.requestID)))")
    }

    /// Waits for the head of a task's response. The first-byte timeout counts from the start of the task.
    ///
    /// - Parameter wait: set once the task is known to have started.
    private func head(
        of run: GlobusBackend.Run, _ request: InferenceRequest, _ model: LocalModel, _ backend: GlobusBackend,
        wait: inout FirstByteWait?
    ) async throws(TransportError) -> ResponseChannel.Head {
        let loop = request.loop
        let startedAt = loop.now
        while true {
            let before = loop.now
            let deadline = wait?.deadline ?? min(before &+ 250_000_000, request.deadline)
            let result: Result<ResponseChannel.Head, TransportError>
            do throws(TransportError) {
                result = .success(try await run.callback.answer.head(for: request.cancellation, deadline: deadline))
            } catch { result = .failure(error) }
            let expired = wait
            if wait == nil, backend.expectsCallback, run.callback.hasStarted {
                wait = firstByteWait(request, model.gate.load.firstByte, queues: false, now: before)
            }
            guard case .failure(let error) = result, error.code == .timedOut, loop.now < request.deadline else {
                return try result.get()
            }
            if let expired {
                if shouldGiveUp(error, expired, now: loop.now) { throw error }
                wait?.extendToFinalDeadline()
            } else if wait == nil, request.hasAlternative || backend.expectsCallback {
                // Globus Compute is down, or the user endpoint restarts.
                let isUnsent = request.hasAlternative && run.task.taskID == nil
                if loop.now &- startedAt >= (isUnsent ? UInt64(backend.settings.startSeconds * 1e9) : timeouts.firstByte) {
                    throw error
                }
            }
        }
    }

    private func relay(
        _ run: GlobusBackend.Run, _ request: InferenceRequest, _ model: LocalModel, _ backend: GlobusBackend,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let channel = run.callback.answer
        let head: ResponseChannel.Head
        var wait: FirstByteWait?
        do throws(TransportError) {
            head = try await self.head(of: run, request, model, backend, wait: &wait)
        } catch {
            if request.isAbandoned { return .clientGone }
            if let failure = ended(error, request.inFlight, site: me.site) { return .failed(failure) }
            if run.callback.isStalled { return .failed(noWorker(request, backend)) }
            if request.loop.now >= request.deadline { return .failed(.deadline) }
            let isLate = error.code == .timedOut
            if isLate, let wait { return .failed(givenUp(wait, site: me.site, now: request.loop.now)) }
            let reason = isLate ? "the task did not answer in time" : error.message
            return .failed(
                RoutingFailure(
                    .unreachable, status: isLate ? 504 : 502, "site \(me.site): \(reason) (\(run.callback.fields))"))
        }
        if head.status == 200 { wait?.recordWholeResponse(now: request.loop.now) }
        let source = TaskResponse(channel, head, client: request.cancellation)
        if head.status >= 500 || head.status == 429 {
            return .failed(await failure(head, source, now: request.loop.now))
        }
        return await self.relay(
            TimedResponse(source: source, clock: nil, inFlight: request.inFlight), request,
            site: me.site, own: nil, wait: wait, fields: fields)
    }

    /// Converts a task's error response to a failure that another site may recover from.
    private func failure(_ head: ResponseChannel.Head, _ source: TaskResponse, now: UInt64) async -> RoutingFailure {
        var body: [UInt8] = []
        do throws(TransportError) {
            while body.count < 65_536, let part = try await source.nextBodyPart(deadline: now &+ 5_000_000_000) {
                body.append(contentsOf: part)
            }
        } catch {}
        return RoutingFailure(
            status: head.status, contentType: head.contentType, body: body, retryAfterSeconds: head.retryAfterSeconds,
            site: me.site, isEndpointFault: head.isEndpointFault)
    }

    /// The client's body with the model's name as its server knows it.
    private static func bodyText(_ request: InferenceRequest, model: String) -> String {
        let bytes = request.bodyBytes
        let changes = request.changes
        if !changes.isEmpty {
            let splices = changes.with(BodySplice(request.upstreamForm.modelRange, Array(model.utf8)))
            return String(decoding: splices.applied(in: bytes), as: UTF8.self)
        }
        var text = String(decoding: bytes[..<request.upstreamForm.modelRange.lowerBound], as: UTF8.self)
        text += model
        text += String(decoding: bytes[request.upstreamForm.modelRange.upperBound...], as: UTF8.self)
        return text
    }
}
