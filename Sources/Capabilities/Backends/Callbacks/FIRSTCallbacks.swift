import API
import APITypes
import Base
import Globus
import Synchronization
import Transport
import Trust

/// The callbacks of FIRST's functions (its `views/streaming.py`). Responses match what they expect byte for byte.
enum FIRSTCallback {
    case data, error, done

    /// Maximum body size in bytes; a larger body gets 413.
    var maxBodyBytes: Int { self == .data ? 150_000 : 15_000 }
}

extension CallbackRoutes {
    func registerFIRSTCallbacks(in registry: inout Registry) {
        let kinds: [(FIRSTCallback, name: String, path: String, what: String)] = [
            (.data, "firstData", "data", "a response chunk"), (.error, "firstError", "error", "a failure"),
            (.done, "firstDone", "done", "the end of a response"),
        ]
        for (kind, name, path, what) in kinds {
            registry.replicas.passedRequests[name] = { await receiveFIRSTCallback($0, kind, passingOnAs: nil) }
            registry.route(
                name, .post, "/resource_server/api/streaming/\(path)/", role: nil,
                handler: { await receiveFIRSTCallback($0.exchange, kind, passingOnAs: name) },
                .init(
                    .callbacks, "Receive \(what) from FIRST's functions", body: .init(schema: [:]),
                    response: ["status": .text]))
        }
    }

    /// `POST /resource_server/api/streaming/{data,error,done}/`.
    ///
    /// - Parameter passedName: nil if another replica has passed the request on already.
    private func receiveFIRSTCallback(_ exchange: HTTPExchange, _ kind: FIRSTCallback, passingOnAs passedName: String?) async
    {
        guard let secret = internalSecret else {
            return await exchange.refuse(404, "unknown_route", "this node runs no FIRST functions")
        }
        guard hasSecret(exchange, "x-internal-secret", secret) else {
            counters.refused.add(1, ordering: .relaxed)
            return await exchange.refuse(401, "unauthorized", "the internal secret is missing or wrong")
        }
        let bytes: [UInt8]
        let body: WireValue
        do throws(HTTPSyntaxError) {
            let range = try await exchange.readBody(limit: kind.maxBodyBytes)
            bytes = Array(exchange.headBytes[range])
            do throws(WireError) {
                body = try WireJSON.parse(bytes)
            } catch { throw HTTPSyntaxError(status: 400, reason: "the body is not valid JSON: \(error.message)") }
        } catch { return await exchange.refuse(error.status, "bad_request", error.reason) }
        guard let name = body["task_id"]?.text else {
            return await exchange.refuse(400, "bad_request", "task_id is missing")
        }
        if let passedName, let replicas, let replica = await replica(awaiting: name) {
            let names: [StaticString] = ["x-internal-secret", "x-stream-task-token"]
            let fields = names.compactMap { name in exchange.text(named: name).map { (name, $0) } }
            return await replicas.pass(exchange, body: bytes, as: passedName, fields: fields, to: replica, timeout: timeout)
        }
        guard let callback = callbacks.find(name) else {
            counters.unknown.add(1, ordering: .relaxed)
            return await exchange.refuse(404, "unknown_task", "this node has no pending task with this id")
        }
        let isAuthorized = exchange.withHead { head, bytes in
            head.first(named: "x-stream-task-token", in: bytes).map {
                callback.matchesSecret(UnsafeRawBufferPointer(rebasing: bytes[$0]))
            }
        }
        guard isAuthorized == true else {
            counters.refused.add(1, ordering: .relaxed)
            return await exchange.refuse(
                isAuthorized == nil ? 401 : 403, "unauthorized", "the task's token is missing or wrong")
        }
        callback.didStart()
        switch kind {
        case .data where callback.isDone:
            await exchange.refuse(410, "task_ended", "this stream has already been marked done")
        case .data:
            guard let text = body["data"]?.text else {
                return await exchange.refuse(400, "bad_request", "data is missing")
            }
            guard await forwardEvents(text, to: callback, exchange) else {
                return await exchange.refuse(410, "task_ended", "the client is no longer waiting for this response")
            }
            await exchange.respond(status: 200, contentType: "application/json", body: #"{"status": "received"}"#)
        case .error:
            fail(callback, body["error"]?.text ?? "the function reported an error")
            await exchange.respond(status: 200, contentType: "application/json", body: okBody(name))
        case .done:
            // The stream ends only with the task's result, which shows whether every part arrived.
            callback.didFinish(Array("data: [DONE]\n\n".utf8))
            await exchange.respond(status: 200, contentType: "application/json", body: okBody(name))
        }
    }

    private func okBody(_ name: String) -> String { #"{"status": "ok", "task_id": "\#(jsonEscaped(name))"}"# }

    private func hasSecret(_ exchange: HTTPExchange, _ field: StaticString, _ secret: [UInt8]) -> Bool {
        exchange.withHead { head, bytes in
            guard let range = head.first(named: field, in: bytes) else { return false }
            return constantTimeEqual(Array(bytes[range]), secret)
        }
    }

    /// Turns lines back into events and holds back `[DONE]`. Returns false if the client has gone.
    private func forwardEvents(_ text: String, to callback: Callback, _ exchange: HTTPExchange) async -> Bool {
        let channel = callback.response
        if !channel.hasHead { _ = channel.begin(ResponseChannel.Head(status: 200, contentType: "text/event-stream")) }
        var events: [UInt8] = []
        var name = ""
        for line in text.split(whereSeparator: { $0 == "\n" || $0 == "\r\n" || $0 == "\r" }) {
            if line.hasPrefix("event:") {
                name = line + "\n"
            } else if line == "data: [DONE]" {
                callback.holdEnd(Array("data: [DONE]\n\n".utf8))
            } else if line.hasPrefix("data:") {
                events += Array((name + line + "\n\n").utf8)
                name = ""
            }
        }
        // Wait for buffer space first, so that accepted data is never reported as rejected.
        if events.isEmpty { return !channel.isAbandoned }
        let deadline = exchange.worker.loop.now &+ timeout
        guard await channel.room(for: exchange.cancellation, deadline: deadline) else { return false }
        return channel.offer(events)
    }

    /// Fails the callback, with the upstream's status and message if the text contains them.
    private func fail(_ callback: Callback, _ text: String) {
        let failure = RemoteFailure(exceptionText: text)
        let status = failure.upstreamStatus.flatMap { (400...599).contains($0) ? $0 : nil } ?? 502
        callback.fail(with: failure, status: status)
    }
}
