import Base
import Gossip
import Transport

/// Relays a stream from entry nodes to a client, for `meshnode connect`. It passes on only complete events, and presents one response even if
/// another node continues it.
public final class EventRelay {
    /// The number of data events delivered to the client.
    public private(set) var events = 0
    private let partial: PartialResponse?
    private let dialect: Dialect
    private var buffer: [UInt8] = []
    private var boundaries = EventBoundaryScanner()
    private var hasFailed = false

    /// - Parameter resumable: The body of a chat request that has `Mesh-Resume: continue`.
    public init(_ dialect: Dialect, resumable: UnsafeRawBufferPointer?) {
        self.dialect = dialect
        partial = resumable.flatMap { PartialResponse(of: $0) }
    }

    /// Whether the client is known to have the last event.
    public var isOver: Bool { hasFailed || partial?.isFinished == true }
    public var canResume: Bool { !hasFailed && partial?.canResume == true }

    /// Discards a partial event from the previous node.
    public func begin() { (buffer, boundaries) = ([], EventBoundaryScanner()) }

    /// - Returns: The bytes to send to the client.
    public func take(_ part: UnsafeRawBufferPointer) throws(TransportError) -> [UInt8] {
        guard !hasFailed else { return [] }
        buffer += part
        let complete = Array(buffer.prefix(buffer.withUnsafeBytes { boundaries.completeEvents($0) }))
        buffer.removeFirst(complete.count)
        boundaries.consumed(complete.count)
        guard buffer.count <= RelayLimits.maxEventBytes else {
            throw TransportError(.limitExceeded, "an event is too large")
        }
        let fault = complete.withUnsafeBytes { bytes in
            var all = EventData(bytes)
            while let event = all.next() { if event.data != nil { events += 1 } }
            return partial?.take(bytes)
        }
        guard let partial else { return complete }
        let output = partial.output
        partial.sent()
        return output + (fault.map { lastEvent(code: $0.code, $0.message) } ?? [])
    }

    /// The request body for the rest of the response.
    ///
    /// - Parameter style: The `continuation` of `site` in `GET /v1/models/ID?continues=…`.
    public func continuation(of body: UnsafeRawBufferPointer, style: String, site: String) -> [UInt8]? {
        guard let partial, let style = PrefixStyle(rawValue: style) else { return nil }
        defer { partial.switchSite(at: site) }
        return partial.splices(style).applied(in: body)
    }

    /// The final event of a stream that cannot continue.
    public func lastEvent(code: String, _ message: String) -> [UInt8] {
        hasFailed = true
        let error =
            #""message":"\#(jsonEscaped(message))","type":"mesh_stream_interrupted","param":null,"code":"\#(jsonEscaped(code))""#
        return Array(dialect.lastEvent(error, of: BrokenStream(events: events)).utf8)
    }
}

extension [Candidate] {
    /// The prefix style with which all these candidates can continue a response begun by one of `origins`; nil if any cannot.
    public func continuation(of origins: [Candidate]) -> String? {
        guard let style = first?.variant.prefixStyle, !origins.isEmpty,
            allSatisfy({ one in one.variant.prefixStyle == style && origins.allSatisfy { $0.variant.isSame(as: one.variant) }
            })
        else { return nil }
        return style.rawValue
    }
}

/// Iterates over a buffer of complete server-sent events (WHATWG HTML §9.2.6).
struct EventData {
    struct Event {
        /// The whole event, including its terminating blank line.
        var bytes: UnsafeRawBufferPointer
        /// The value of the first `data:` line; nil if there is none, as in comments.
        var data: UnsafeRawBufferPointer?
        /// Whether the event has more than one data line.
        var isSplit = false
        /// Whether the event is empty.
        var isBlank = true
    }

    private let bytes: UnsafeRawBufferPointer
    private var at = 0

    init(_ bytes: UnsafeRawBufferPointer) { self.bytes = bytes }

    mutating func next() -> Event? {
        guard at < bytes.count else { return nil }
        let start = at
        var event = Event(bytes: bytes)
        while at < bytes.count {
            let line = nextLine()
            if line.isEmpty { break }
            event.isBlank = false
            guard line.starts(with: "data:".utf8) else { continue }
            let skipped = line.count > 5 && line[5] == 0x20 ? 6 : 5
            if event.data == nil {
                event.data = UnsafeRawBufferPointer(rebasing: line[skipped...])
            } else {
                event.isSplit = true
            }
        }
        event.bytes = UnsafeRawBufferPointer(rebasing: bytes[start..<at])
        return event
    }

    /// The next line without its terminator: LF, CRLF or CR.
    private mutating func nextLine() -> UnsafeRawBufferPointer {
        let end = bytes[at...].firstIndex { $0 == 10 || $0 == 13 } ?? bytes.count
        let line = UnsafeRawBufferPointer(rebasing: bytes[at..<end])
        at = end + 1
        if end < bytes.count, bytes[end] == 13, at < bytes.count, bytes[at] == 10 { at += 1 }
        at = min(at, bytes.count)
        return line
    }
}
