import APITypes
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

/// Runs requests as tasks at a Globus Compute endpoint.
final class TaskRunner: Sendable {
    private let state: MeshState
    private let timer: FirstByteTimer
    private let forwarder: Forwarder

    init(state: MeshState, timer: FirstByteTimer, forwarder: Forwarder) {
        self.state = state
        self.timer = timer
        self.forwarder = forwarder
    }

    /// Runs a request that holds its slot as a Globus Compute task.
    ///
    /// - Parameter slot: released when the request ends or, if the function cannot be cancelled, when its task ends.
    @inline(never)
    func run(
        _ request: InferenceRequest, _ model: LocalModel, _ backend: any TaskBackend, _ slot: consuming Slot,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        guard !request.route.isForm else {
            return .failed(
                RoutingFailure(
                    .unsupported, status: 400,
                    "site \(state.me.site) runs \(model.id) behind Globus Compute, which accepts only JSON"))
        }
        if request.history.crashes.isProven { return .failed(.crashedServers(request.history.crashes)) }
        let loop = request.loop
        // It may have been queued for its slot since before the backend failed.
        if let reason = backend.unavailableReason(
            of: model.id, at: state.me.site, requestID: request.requestID, now: loop.now)
        {
            return .failed(.stale(reason))
        }
        let held = HeldSlot(slot)
        defer { withExtendedLifetime(held) {} }
        while true {
            let left =
                request.deadline == .max ? .infinity : Double(request.deadline &- min(loop.now, request.deadline)) / 1e9
            let task: any SubmittedTask
            let payload: Reservation
            do throws(RoutingFailure) {
                (task, payload) = try await submit(request, model, to: backend, holding: held, deadlineSeconds: left)
            } catch {
                return .failed(error)
            }
            request.trackPrompt(in: model.gate.load.cache)
            let attempt = await relay(task, request, model, fields: fields)
            request.inFlight.endPrompt()
            withExtendedLifetime(payload) {}
            if case .answered = attempt { task.didComplete() } else { task.abandon() }
            guard attempt.isAdapted else { return attempt }
        }
    }

    /// - Returns: the task, and the memory of the arguments that it keeps.
    private func submit(
        _ request: InferenceRequest, _ model: LocalModel, to backend: any TaskBackend, holding slot: HeldSlot,
        deadlineSeconds: Double
    ) async throws(RoutingFailure) -> (any SubmittedTask, Reservation) {
        let trace = request.trace?.context ?? TraceContext(of: request.inFlight.client)
        let (body, memory) = (request.bodyBytes, request.inFlight.client.memory)
        return try await offLoop(.parsing(body.count)) { () throws(RoutingFailure) in
            // The body is nested in JSON twice.
            let (payload, work) = try RoutingFailure.ifShort { () throws(MemoryShortage) in
                (try memory.reserve(2 * body.count), try memory.reserve(forParsing: body))
            }
            defer { withExtendedLifetime(work) {} }
            let order = TaskOrder(
                path: request.attempt.form.route.path, body: Self.bodyText(request, model: model.upstreamModel),
                isStream: request.isStream, hasSalt: request.attempt.form.cacheEdits.salt != nil,
                requestID: request.requestID,
                trace: trace, deadlineSeconds: deadlineSeconds)
            do throws(TaskRefusal) {
                return (try backend.submit(order, holding: backend.outlivesClients ? slot : nil), payload)
            } catch { throw RoutingFailure(error) }
        }
    }

    /// Waits for the head of a task's response. The first-byte timeout counts from the start of the task.
    ///
    /// - Parameter wait: set once the task is known to have started.
    private func head(
        of task: any SubmittedTask, _ request: InferenceRequest, _ model: LocalModel, wait: inout FirstByteWait?
    ) async throws(TransportError) -> ResponseChannel.Head {
        let loop = request.loop
        let startedAt = loop.now
        while true {
            let before = loop.now
            let deadline = wait?.deadline ?? min(before &+ 250_000_000, request.deadline)
            let result: Result<ResponseChannel.Head, TransportError>
            do throws(TransportError) {
                result = .success(try await task.response.head(for: request.cancellation, deadline: deadline))
            } catch { result = .failure(error) }
            let expired = wait
            if wait == nil, task.reportsStart, task.hasStarted {
                wait = timer.beginWait(request, model.gate.load.firstByte, queues: false, now: before)
            }
            guard case .failure(let error) = result, error.code == .timedOut, loop.now < request.deadline else {
                return try result.get()
            }
            if let expired {
                wait?.deadline = try timer.extend(expired, of: request, after: error)
            } else if wait == nil, request.attempt.hasAlternative || task.reportsStart {
                // Globus Compute is down, or the user endpoint restarts.
                let isUnsent = request.attempt.hasAlternative && !task.isAccepted
                if loop.now &- startedAt >= (isUnsent ? task.acceptTimeout : state.timeouts.firstByte) {
                    throw error
                }
            }
        }
    }

    private func relay(
        _ task: any SubmittedTask, _ request: InferenceRequest, _ model: LocalModel, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let head: ResponseChannel.Head
        var wait: FirstByteWait?
        do throws(TransportError) {
            head = try await self.head(of: task, request, model, wait: &wait)
        } catch {
            if request.isAbandoned { return .clientGone }
            if let failure = request.inFlight.interruptionFailure(error, site: state.me.site) { return .failed(failure) }
            if let reason = task.stallReason(at: state.me.site) { return .failed(.stale(reason)) }
            if request.loop.now >= request.deadline { return .failed(.deadline) }
            let isLate = error.code == .timedOut
            if isLate, let wait { return .failed(timer.timeoutFailure(wait, site: state.me.site, now: request.loop.now)) }
            let reason = isLate ? "the task did not answer in time" : error.message
            return .failed(
                RoutingFailure(
                    .unreachable, status: isLate ? 504 : 502, "site \(state.me.site): \(reason) (\(task.logFields))"))
        }
        if head.status == 200 { wait?.recordNonStreamedResponse(now: request.loop.now) }
        let source = TaskResponse(task, head, client: request.cancellation)
        request.inFlight.tap.begin(
            isEventStream: source.isEventStream, publicName: model.publicName, hidesCache: request.hidesCacheEvidence)
        return await forwarder.relay(
            TimedResponse(source: source, clock: nil, inFlight: request.inFlight), request,
            site: state.me.site, server: nil, wait: wait, fields: fields)
    }

    /// The client's body with the model's name as its server knows it.
    private static func bodyText(_ request: InferenceRequest, model: String) -> String {
        let bytes = request.bodyBytes
        let changes = request.attempt.form.changes
        if !changes.isEmpty {
            let splices = changes.with(BodySplice(request.attempt.form.modelRange, Array(model.utf8)))
            return String(decoding: splices.applied(in: bytes), as: UTF8.self)
        }
        var text = String(decoding: bytes[..<request.attempt.form.modelRange.lowerBound], as: UTF8.self)
        text += model
        text += String(decoding: bytes[request.attempt.form.modelRange.upperBound...], as: UTF8.self)
        return text
    }
}

/// A task's response as the relay reads it, whether it came by callback or in the task's result.
private final class TaskResponse: ResponseSource {
    private let task: any SubmittedTask
    private let head: ResponseChannel.Head
    private let client: RequestCancellation
    /// The chunk returned last.
    private var chunk = ByteBuffer()

    /// - Parameter client: The cancellation of the request that waits for the response.
    init(_ task: any SubmittedTask, _ head: ResponseChannel.Head, client: RequestCancellation) {
        self.task = task
        self.head = head
        self.client = client
    }

    var status: Int { head.status }
    var isEventStream: Bool { head.contentType.lowercased().hasPrefix("text/event-stream") }
    var announcedLength: Int? { nil }
    var wordsOfBreak: ServerWords? { task.wordsOfBreak }
    var error: ServerError {
        ServerError(
            status: head.status, contentType: head.contentType, body: [], retryAfterSeconds: head.retryAfterSeconds,
            isEndpointFault: head.isEndpointFault && head.status >= 500)
    }

    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {
        sink.field("Content-Type", head.contentType)
        if let seconds = head.retryAfterSeconds { sink.field("Retry-After", seconds) }
        if head.isBuffered { sink.field("X-Mesh-Stream", "buffered") }
    }

    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer? {
        chunk.removeAll()
        guard try await task.response.take(into: &chunk, for: client, deadline: deadline) else { return nil }
        return chunk.readable
    }
}

extension RoutingFailure {
    fileprivate init(_ refusal: TaskRefusal) {
        let kind: Kind =
            switch refusal.kind {
            case .unsupported: .unsupported
            case .overloaded: .overloaded
            case .unreachable: .unreachable
            }
        self.init(kind, status: refusal.status, refusal.message, retryAfterSeconds: refusal.retryAfterSeconds)
    }
}
