import Base
import Transport

/// Delivers a node's events as they arrive.
final class EventStream: WebResponseSink {
    private let parser = Locked(EventParser())
    private let latestID: Locked<UInt64>
    /// Called on the HTTP client's thread. Returning false ends the stream.
    private let handle: @Sendable (NodeEvent) -> Bool

    /// Stall timeout. A node sends a keep-alive every 5 s.
    private static let stallSeconds = 15
    /// Maximum duration of one connection. After that, the stream is reopened from the last event.
    private static let maximumStreamSeconds = 86_400.0

    /// - Parameter last: the id of the event to start after, or 0 for all retained events.
    init(after last: UInt64, _ handle: @escaping @Sendable (NodeEvent) -> Bool) {
        latestID = Locked(last)
        self.handle = handle
    }

    /// The id of the most recently received event.
    var last: UInt64 { latestID.withLock { $0 } }

    func accepts(_ head: WebResponse) -> Bool {
        // Discard any partial event from the previous connection.
        parser.withLock { $0 = EventParser() }
        return head.status == 200
    }

    func take(_ chunk: UnsafeRawBufferPointer) -> Bool {
        guard let events = parser.withLock({ $0.take(chunk) }) else { return false }
        for event in events {
            if let id = event.id { latestID.withLock { $0 = id } }
            guard handle(event) else { return false }
        }
        return true
    }

    /// Listens until the stream ends.
    ///
    /// - Parameter follows: false to receive only the retained events.
    /// - Returns: the response status, and the body if it was not an event stream.
    func listen(to client: NodeClient, follows: Bool) throws(WebError) -> WebResponse {
        var request = client.request("GET", "/mesh/events\(follows ? "" : "?follow=false")")
        request.fields.append((name: "Last-Event-ID", value: "\(last)"))
        request.sink = self
        request.timeoutSeconds = Self.maximumStreamSeconds
        request.stallSeconds = Self.stallSeconds
        return try client.transfer(request)
    }
}

/// An event from a node's stream, or a notice that events were dropped.
struct NodeEvent: Equatable, Sendable {
    /// The event id, or nil for a notice that has only `droppedCount`.
    var id: UInt64?
    var kind = ""
    /// A JSON object.
    var data = ""
    /// Number of events that the node dropped.
    var droppedCount = 0
}

/// An incremental parser for server-sent events (WHATWG HTML, 9.2).
struct EventParser {
    private var line: [UInt8] = []
    private var event = NodeEvent()

    /// Maximum line length, in bytes. A node's events have a few hundred.
    static let maxLineBytes = 1 << 20

    /// - Returns: the events that this chunk completes, or nil if a line exceeds the length limit.
    mutating func take(_ chunk: some Sequence<UInt8>) -> [NodeEvent]? {
        var events: [NodeEvent] = []
        for byte in chunk {
            guard byte == UInt8(ascii: "\n") else {
                guard line.count < Self.maxLineBytes else { return nil }
                line.append(byte)
                continue
            }
            if line.last == UInt8(ascii: "\r") { line.removeLast() }
            if !line.isEmpty {
                take(line: String(decoding: line, as: UTF8.self))
            } else if event != NodeEvent() {
                events.append(event)
                event = NodeEvent()
            }
            line.removeAll(keepingCapacity: true)
        }
        return events
    }

    private mutating func take(line: String) {
        let colon = line.firstIndex(of: ":") ?? line.endIndex
        let value = line[colon...].dropFirst().drop { $0 == " " }
        switch line[..<colon] {
        case "":
            // `: 12 left out`
            if value.hasSuffix(" left out") { event.droppedCount = Int(value.prefix { $0 != " " }) ?? 0 }
        case "id": event.id = UInt64(value)
        case "event": event.kind = String(value)
        case "data": event.data += event.data.isEmpty ? String(value) : "\n\(value)"
        default: break
        }
    }
}
