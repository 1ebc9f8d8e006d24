import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

/// The relay of `meshnode connect`. It continues a stream by the same rules as a node.
public final class EventRelay: StreamRelay {
    public private(set) var events = 0
    private let partial: PartialResponse?
    private let dialect: Dialect
    private var buffer: [UInt8] = []
    private var boundaries = EventBoundaryScanner()
    private var hasFailed = false

    public init(_ dialect: Dialect, resumable: UnsafeRawBufferPointer?) {
        self.dialect = dialect
        partial = resumable.flatMap { PartialResponse(of: $0) }
    }

    public var isOver: Bool { hasFailed || partial?.isFinished == true }
    public var canResume: Bool { !hasFailed && partial?.canResume == true }

    public func begin() { (buffer, boundaries) = ([], EventBoundaryScanner()) }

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
        return output + (fault.map { lastEvent(code: $0.code, saying: $0.words ?? ServerWords($0.message)) } ?? [])
    }

    public func continuation(of body: UnsafeRawBufferPointer, style: String, site: String) -> [UInt8]? {
        guard let partial, let style = PrefixStyle(rawValue: style) else { return nil }
        defer { partial.switchSite(at: site) }
        return partial.splices(style).applied(in: body)
    }

    public func lastEvent(code: String, _ message: String) -> [UInt8] { lastEvent(code: code, saying: ServerWords(message)) }

    private func lastEvent(code: String, saying message: ServerWords) -> [UInt8] {
        hasFailed = true
        let code = ServerWords(code)
        return dialect.lastEvent(message: dialect.worded(message, code: code), code: code, of: BrokenStream(events: events))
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
