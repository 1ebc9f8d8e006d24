import API
import APITypes
import NodeCore
import Synchronization
import Transport

extension OperationsCapability {
    func registerEvents(in registry: inout Registry) {
        registry.route(
            "events", .get, "/mesh/events", role: .viewer, handler: streamEvents,
            .init(
                .mesh, "Stream mesh events",
                text:
                    "Server-sent events until you disconnect. `event` is `node`, `model`, `route` (a request that entered here has ended), "
                    + "`certificate`, `batch` or `operator`; `data` is a JSON object. IDs are consecutive: a gap and a comment show "
                    + "how many events were dropped.",
                query: [
                    .init(
                        name: "Last-Event-ID", text: "replay the retained events after this id; `0` for all",
                        schema: .pattern("^[0-9]{1,19}$"), isHeader: true),
                    .init(
                        name: "follow", text: "`false` sends the retained events and ends the stream",
                        schema: .word(["true", "false"])),
                ],
                responses: [.init(type: "text/event-stream", schema: .text)]))
    }

    /// Interval for keep-alives on an idle stream and for re-checking the reader's access, in nanoseconds.
    private static let keepAliveNanoseconds: UInt64 = 5_000_000_000

    /// `GET /mesh/events[?follow=false]`: streams mesh events as server-sent events until the client disconnects. With `follow=false`, sends only
    /// the retained events.
    func streamEvents(_ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        let follows = exchange.query("follow") ?? "true"
        guard follows == "true" || follows == "false" else {
            throw APIError(400, code: "invalid_parameter", parameter: "follow", "follow must be true or false")
        }
        let last = try lastEvent(exchange, fallback: follows == "true" ? api.events.latest : api.events.firstID - 1)
        guard let reader = api.events.join() else {
            throw APIError(
                503, type: "server_error", code: "too_many_readers",
                "\(api.events.limits.readers) clients already read this node's events, which is the limit",
                retryAfterSeconds: 10)
        }
        // A subscriber does not count as in flight, so a draining node does not wait for it.
        api.inFlight.subtract(1, ordering: .relaxed)
        defer {
            api.events.leave(reader)
            api.inFlight.add(1, ordering: .relaxed)
        }
        exchange.startResponse(200)
        exchange.field("Content-Type", "text/event-stream")
        exchange.field("Cache-Control", "no-store")
        // Keeps nginx from buffering the stream.
        exchange.field("X-Accel-Buffering", "no")
        call.fields(exchange)
        exchange.endFields(.streamed)
        do throws(TransportError) {
            if exchange.request.head.method != .head {
                try await sendEvents(call, after: last, reader, follows: follows == "true")
            }
            try await exchange.finishResponse()
        } catch {}
    }

    /// Sends events until the reader disconnects or loses access or, if it does not follow, has all retained events.
    private func sendEvents(
        _ call: HTTPCall, after last: UInt64, _ reader: UInt64, follows: Bool
    ) async throws(TransportError) {
        let exchange = call.exchange
        var last = last
        var checkedAt = exchange.worker.loop.now
        try await exchange.write(":\n\n")
        while true {
            switch api.events.read(after: last, reader) {
            case .events(let events):
                try await exchange.write(Self.text(events, after: last))
                last = events.last?.id ?? last
            case .wait(let waiter):
                guard follows else { return }
                switch await waiter.wait(
                    for: exchange.cancellation, deadline: exchange.worker.loop.now &+ Self.keepAliveNanoseconds)
                {
                case .granted: break
                case .timedOut: try await exchange.write(":\n\n")
                case .clientGone: return
                }
            }
            let now = exchange.worker.loop.now
            guard now &- checkedAt >= Self.keepAliveNanoseconds else { continue }
            checkedAt = now
            // The token may have expired or been blocked.
            do throws(APIError) { try await api.authorize(call, .viewer, "/mesh/events") } catch { return }
        }
    }

    /// - Parameter last: the ID of the last event that the reader received.
    static func text(_ events: [MeshEvent], after last: UInt64) -> String {
        var text = ""
        var expected = last + 1
        for event in events {
            if event.id > expected { text += ": \(event.id - expected) left out\n\n" }
            text += "id: \(event.id)\nevent: \(event.kind.rawValue)\ndata: \(event.data)\n\n"
            expected = event.id + 1
        }
        return text
    }

    /// The event ID to resume after. A future ID came from another node, so the stream starts from now.
    ///
    /// - Parameter fallback: the default if the request has no `Last-Event-ID`.
    private func lastEvent(_ exchange: HTTPExchange, fallback: UInt64) throws(APIError) -> UInt64 {
        guard let text = exchange.text(named: "last-event-id") else { return fallback }
        guard let id = UInt64(text) else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "Last-Event-ID",
                "Last-Event-ID must be the id of an event, or 0 for all retained events")
        }
        return min(max(id, api.events.firstID - 1), api.events.latest)
    }
}
