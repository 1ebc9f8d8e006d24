import API
import BackendsSettings
import Base
import Globus
import Gossip
import OperatingSystem
import Synchronization
import Transport

/// The routes by which functions at a Globus Compute endpoint stream their responses back.
struct CallbackRoutes: Sendable {
    /// Maximum size of one response, in bytes.
    private static let maxResponseBytes = 256 << 20
    private static let clientGone = HTTPSyntaxError(status: 409, reason: "the client is no longer waiting for this response")

    /// The tasks that may call back.
    let callbacks: CallbackTable
    let counters: CallbackCounters
    /// Timeout between two chunks of a response, in nanoseconds.
    let timeout: UInt64
    /// The secret that FIRST's functions authenticate with; nil if this node uses none of them.
    let internalSecret: [UInt8]?
    /// Behind a site's one name, a callback may reach another replica than the one that waits for it.
    var replicas: Replicas?

    private static let awaitsTask = ReplicaQuestion<String, Bool>("awaitsTask")
    private static let passedAnswer = "functionAnswer"

    func register(in registry: inout Registry) {
        registerFIRSTCallbacks(in: &registry)
        registry.metrics.append(addMetrics)
        registry.replicas.answer(Self.awaitsTask) { name, _ in callbacks.find(name) != nil }
        registry.replicas.passedRequests[Self.passedAnswer] = { exchange in
            await receiveFunctionResponse(exchange, ofTask: exchange.text(named: "meshnode-task") ?? "")
        }
        registry.route(
            "functionAnswer", .post, "/resource_server/api/meshnode/answer/{task}", role: nil,
            handler: receiveFunctionResponse,
            .init(
                .callbacks, "Receive a Globus task's response", text: "MeshNode's own functions send it in frames.",
                body: .init(type: "application/octet-stream", schema: .text), response: .anything))
    }

    private func addMetrics(to page: inout MetricsPage) {
        page.counter(
            "meshnode_callbacks_unknown_total", "Callbacks for unknown Globus tasks.",
            counters.unknown.load(ordering: .relaxed))
        page.counter(
            "meshnode_callbacks_refused_total", "Callbacks with a wrong secret.", counters.refused.load(ordering: .relaxed))
    }

    /// `POST /resource_server/api/meshnode/answer/{task}`: receives a response streamed in frames by MeshNode's function, for as long as it
    /// takes.
    func receiveFunctionResponse(_ call: HTTPCall) async {
        let exchange = call.exchange
        let name = String(exchange.path.dropFirst(GlobusBackend.responsePath.utf8.count))
        guard let replicas, let replica = await replica(awaiting: name) else {
            return await receiveFunctionResponse(exchange, ofTask: name)
        }
        let fields: [(StaticString, String)] = [
            ("Meshnode-Task", name), ("Authorization", exchange.text(.authorization) ?? ""),
        ]
        await replicas.pass(exchange, as: Self.passedAnswer, fields: fields, to: replica, timeout: firstChunkTimeout)
    }

    /// Nil if the task is this node's, or no replica's.
    func replica(awaiting name: String) async -> NodeID? {
        guard callbacks.find(name) == nil else { return nil }
        return await replicas?.askAll(Self.awaitsTask, name).answers.first(where: \.answer)?.node
    }

    /// The function connects before it asks its server, which may take as long as the task may run.
    private var firstChunkTimeout: UInt64 { timeout + nanoseconds(GlobusComputeBackend.deadlineSecondsRange.upperBound) }

    private func receiveFunctionResponse(_ exchange: HTTPExchange, ofTask name: String) async {
        guard let callback = await authenticate(exchange, name) else { return }
        guard callback.claim() else {
            return await exchange.refuse(409, "callback_taken", "this task's response was already delivered")
        }
        // Before reading the first frame: a task whose client has gone is cut off at once, but still proves that a worker exists.
        callback.didStart()
        let canceller = StreamCanceller(exchange.stream)
        callback.response.onAbandoned { canceller.cut() }
        do throws(HTTPSyntaxError) {
            try await read(exchange, into: callback)
        } catch {
            callback.response.end(
                error.status == 499
                    ? TransportError(.connectionLost, "the worker at the endpoint exited before the response was complete")
                    : TransportError(.protocolViolation, "the function sent an invalid response: \(error.reason)"))
            // Respond before closing the connection, so that the function cancels its own request at once.
            return await exchange.refuse(error.status == 499 ? 400 : error.status, "bad_answer", error.reason)
        }
        await exchange.respond(status: 200, contentType: "application/json", body: #"{"status":"ok"}"#)
    }

    /// Authenticates the request and returns its callback. Otherwise sends an error and returns nil.
    private func authenticate(_ exchange: HTTPExchange, _ name: String) async -> Callback? {
        guard let callback = callbacks.find(name) else {
            counters.unknown.add(1, ordering: .relaxed)
            await exchange.refuse(404, "unknown_task", "this node has no pending task with this id")
            return nil
        }
        let isAuthorized = exchange.withHead { head, bytes in
            guard let value = head.first(.authorization), value.count > 7,
                equalsFolded(UnsafeRawBufferPointer(rebasing: bytes[value.prefix(7)]), "bearer ")
            else { return false }
            return callback.matchesSecret(UnsafeRawBufferPointer(rebasing: bytes[value.dropFirst(7)]))
        }
        guard isAuthorized else {
            counters.refused.add(1, ordering: .relaxed)
            await exchange.refuse(401, "wrong_task_token", "the task's token is missing or wrong")
            return nil
        }
        return callback
    }

    private func read(_ exchange: HTTPExchange, into callback: Callback) async throws(HTTPSyntaxError) {
        var frames = ResponseFrameDecoder()
        let channel = callback.response
        var timeout = firstChunkTimeout
        while let chunk = try await exchange.nextBodyPart(limit: Self.maxResponseBytes, timeout: timeout) {
            timeout = self.timeout
            var position = 0
            reading: while true {
                let event: ResponseFrameDecoder.Event
                do throws(ResponseFrameDecoder.Malformed) {
                    event = try frames.next(chunk, &position)
                } catch { throw HTTPSyntaxError(status: 400, reason: error.reason) }
                switch event {
                case .needsMore: break reading
                case .data(let range):
                    guard channel.offer(chunk[range]) else { throw Self.clientGone }
                case .frame(let kind, let payload): try handleFrame(kind, payload, frames, callback)
                }
            }
            // Backpressure: read more only after the client has consumed the buffered data.
            if frames.hasEnded { continue }
            guard await channel.room(for: exchange.cancellation, deadline: .max) else { throw Self.clientGone }
        }
        guard frames.hasEnded else {
            throw HTTPSyntaxError(status: 400, reason: "the response ended without its last frame")
        }
    }

    private func handleFrame(
        _ kind: ResponseFrameDecoder.Kind, _ payload: [UInt8], _ frames: ResponseFrameDecoder, _ callback: Callback
    ) throws(HTTPSyntaxError) {
        let value: WireValue
        do throws(WireError) {
            value = try WireJSON.parse(payload)
        } catch { throw HTTPSyntaxError(status: 400, reason: "a frame is not valid JSON") }
        switch kind {
        case .head:
            let head = FunctionResponseHead.head(
                status: value["status"]?.integer, contentType: value["contentType"]?.text,
                retryAfter: value["retryAfter"]?.integer)
            guard let head else { throw HTTPSyntaxError(status: 400, reason: "the head has no status") }
            guard callback.begin(head) else { throw Self.clientGone }
        case .end:
            guard value["bytes"]?.integer == frames.dataCount else {
                throw HTTPSyntaxError(status: 400, reason: "bytes of the response are missing")
            }
            callback.response.end()
        case .error:
            let message = value["message"]?.text ?? "the function failed"
            callback.fail(TaskFailure(functionCode: value["code"]?.text ?? "upstream_broken", message: message))
        case .started: callback.reportJob(in: value)
        case .data: break
        }
    }

}
