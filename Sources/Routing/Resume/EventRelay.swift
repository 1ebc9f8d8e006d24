import Base
import Dialects
import Gossip
import LocalModels
import Selection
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
            throw TransportError(.limitExceeded, "an event is larger than \(RelayLimits.maxEventBytes) bytes")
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
            #""message":"\#(jsonEscaped(dialect.worded(message, code: code)))","type":"mesh_stream_interrupted","param":null,"code":"\#(jsonEscaped(code))""#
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
