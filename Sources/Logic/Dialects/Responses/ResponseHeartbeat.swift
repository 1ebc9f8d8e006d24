import Base
import CLinux
import Transport

/// Fills the silences of a response's stream with events that change nothing. Clients such as Codex take no comment for a sign of life.
///
/// It sees all that the client gets. Once it has added an event, it numbers the later ones anew. If it has had to open the stream, it also drops
/// the server's `response.created`, and keeps the ID that the client knows.
package final class ResponseHeartbeat {
    /// Events above this size are not kept, and a silence after them has only comments.
    private static let maxKeptBytes = 512 << 10
    /// A larger buffer is not kept for the next event.
    private static let maxIdleBytes = 4096

    private let id: String
    private let isStored: Bool
    private let previous: String?
    /// The events that were sent last; nil before the first. They are read only in a silence.
    private var latest: [UInt8]?
    private var didOpenStream = false
    /// Nil while the events keep their own numbers.
    private var nextNumber: Int?

    /// - Parameter previous: the response that this one continues.
    package init(id: String, isStored: Bool, previous: String?) {
        self.id = id
        self.isStored = isStored
        self.previous = previous
    }

    /// An event for a silence; nil if none fits.
    ///
    /// - Parameter request: the settings that the response echoes.
    package func beat(model: String, request: () -> WireValue) -> [UInt8]? {
        guard let latest else {
            didOpenStream = true
            let frame = ResponseFrame(request: request(), name: "", createdAt: mesh_realtime_ns() / 1_000_000_000)
            let response = frame.object(.inProgress, model: model).with("id", .string(id)).with("store", .bool(isStored))
                .with("previous_response_id", previous.map(WireValue.string) ?? .null)
            return write(.members(["type": .string("response.created"), "response": response]), number: 0)
        }
        guard let event = latest.withUnsafeBytes(Self.lastEvent), let idle = Self.idleEvent(after: event),
            let number = nextNumber ?? event["sequence_number"]?.integer.map({ $0 &+ 1 })
        else { return nil }
        return write(idle, number: number)
    }

    /// OpenAI's SDK for JavaScript takes the output of `response.in_progress` for all that there is, so that fits only before the first item.
    private static func idleEvent(after event: WireValue) -> WireValue? {
        switch event["type"]?.text {
        case "response.created", "response.in_progress": event.with("type", .string("response.in_progress"))
        case "response.output_text.delta": event.with("delta", .string("")).with("logprobs", .list([]))
        case "response.reasoning_text.delta", "response.reasoning_summary_text.delta", "response.refusal.delta",
            "response.function_call_arguments.delta":
            event.with("delta", .string(""))
        case "response.output_item.added" where event["item"]?["type"]?.text == "function_call":
            .members([
                "type": .string("response.function_call_arguments.delta"), "item_id": event["item"]?["id"] ?? .null,
                "output_index": event["output_index"] ?? .null, "delta": .string(""),
            ])
        case "response.completed", "response.incomplete", "response.failed", "error", nil: nil
        // OpenAI's own event, which Open Responses does not have.
        default: .members(["type": .string("keepalive")])
        }
    }

    private func write(_ event: WireValue, number: Int) -> [UInt8] {
        nextNumber = number &+ 1
        let data = event.with("sequence_number", .integer(Int64(number))).json
        let bytes = Array("event: \(event["type"]?.text ?? "")\ndata: ".utf8) + data + Array("\n\n".utf8)
        latest = bytes
        return bytes
    }

    private static func lastEvent(in bytes: UnsafeRawBufferPointer) -> WireValue? {
        var events = EventData(bytes)
        var last: EventData.Event?
        while let event = events.next() { if event.data != nil { last = event } }
        return last.flatMap { try? WireJSON.parse($0.text) }
    }

    /// Takes complete events on their way to the client.
    ///
    /// - Returns: what to send instead; nil to send them as they are. Comments alone are dropped, so that they do not hide a silence.
    package func pass(_ bytes: UnsafeRawBufferPointer) -> [UInt8]? {
        guard nextNumber != nil else { return keepLatest(of: bytes) ? nil : [] }
        var output: [UInt8] = []
        var events = EventData(bytes)
        while let event = events.next() { event.withData { renumber($0, into: &output) } }
        output.withUnsafeBytes { _ = keepLatest(of: $0) }
        return output
    }

    /// Returns false if no event has data.
    private func keepLatest(of bytes: UnsafeRawBufferPointer) -> Bool {
        // Nearly all begin with the name of an event.
        guard bytes.first == UInt8(ascii: "e") || bytes.contains(text: "data:") else { return false }
        Self.replace(&latest, with: bytes)
        return true
    }

    private static func replace(_ kept: inout [UInt8]?, with bytes: UnsafeRawBufferPointer) {
        var buffer = kept.take() ?? []
        buffer.removeAll(keepingCapacity: buffer.capacity <= maxIdleBytes)
        if bytes.count <= maxKeptBytes { buffer.append(contentsOf: bytes) }
        kept = buffer
    }

    private func renumber(_ data: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        var splices: [BodySplice] = []
        if let event = JSONMembers(data, ["type", "sequence_number", "response"]), let type = event.text("type"),
            let number = nextNumber
        {
            if didOpenStream, type == "response.created" { return }
            nextNumber = number &+ 1
            splices.append(event.setting("sequence_number", to: "\(number)".utf8))
            if didOpenStream, let response = event.object("response", ["id"]) {
                splices.append(response.setting("id", to: jsonQuoted(id).utf8))
            }
            output += "event: \(jsonEscaped(type))\n".utf8
        }
        output += "data: ".utf8
        // The data may have had several lines.
        splices.inOrder.forEachPiece(of: data) {
            output += $0.lazy.map { $0 == UInt8(ascii: "\n") ? UInt8(ascii: " ") : $0 }
        }
        output += "\n\n".utf8
    }
}
