import Base
import Gossip
public import Transport

/// A stream on its way from entry nodes to a client, for `meshnode connect`: whole events only, and one answer even if it goes on at
/// another node.
public final class EventRelay {
    /// Events with data that the client has.
    public private(set) var events = 0
    private let answer: AnswerSoFar?
    private let dialect: Dialect
    private var held: [UInt8] = []
    private var boundaries = EventBoundaryScanner()
    private var hasFailed = false

    /// - Parameter resumable: the body of a chat request that has `Mesh-Resume: continue`.
    public init(_ dialect: Dialect, resumable: UnsafeRawBufferPointer?) {
        self.dialect = dialect
        answer = resumable.flatMap { AnswerSoFar(of: $0) }
    }

    /// Whether the client is known to have the last event.
    public var isOver: Bool { hasFailed || answer?.isFinished == true }
    public var canGoOn: Bool { !hasFailed && answer?.canGoOn == true }

    /// Forgets what an earlier node sent of an event.
    public func begin() { (held, boundaries) = ([], EventBoundaryScanner()) }

    /// - Returns: what to send to the client.
    public func take(_ part: UnsafeRawBufferPointer) throws(TransportError) -> [UInt8] {
        guard !hasFailed else { return [] }
        held += part
        let whole = Array(held.prefix(held.withUnsafeBytes { boundaries.wholeEvents($0) }))
        held.removeFirst(whole.count)
        boundaries.consumed(whole.count)
        guard held.count <= RelayLimits.heldEventBytes else { throw TransportError(.limitExceeded, "an event is too large") }
        let fault = whole.withUnsafeBytes { bytes in
            var all = EventData(bytes)
            while let event = all.next() { if event.data != nil { events += 1 } }
            return answer?.take(bytes)
        }
        guard let answer else { return whole }
        let output = answer.output
        answer.sent()
        return output + (fault.map { lastEvent(code: $0.code, $0.message) } ?? [])
    }

    /// The request for the rest of the answer.
    ///
    /// - Parameter style: the `continuation` of `site` in `GET /v1/models/ID?continues=…`.
    public func continuation(of body: UnsafeRawBufferPointer, style: String, site: String) -> [UInt8]? {
        guard let answer, let style = PrefixStyle(rawValue: style) else { return nil }
        defer { answer.goesOn(at: site) }
        return answer.splices(style).made(in: body)
    }

    /// Ends a stream that cannot go on.
    public func lastEvent(code: String, _ message: String) -> [UInt8] {
        hasFailed = true
        let error =
            #""message":"\#(jsonEscaped(message))","type":"mesh_stream_interrupted","param":null,"code":"\#(jsonEscaped(code))""#
        return Array(dialect.lastEvent(error, of: BrokenStream(events: events)).utf8)
    }
}

extension [Candidate] {
    /// How all of these are asked to go on with an answer that one of `origins` began; nil if one of them cannot.
    public func continuation(of origins: [Candidate]) -> String? {
        guard let style = first?.variant.prefixStyle, !origins.isEmpty,
            allSatisfy({ one in one.variant.prefixStyle == style && origins.allSatisfy { $0.variant.isSame(as: one.variant) }
            })
        else { return nil }
        return style.rawValue
    }
}
