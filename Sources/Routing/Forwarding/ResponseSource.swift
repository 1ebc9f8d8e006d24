import Base
import CLinux
import Transport

/// The input of a `Relay`: a response whose head is known and whose body arrives in chunks.
protocol ResponseSource {
    var status: Int { get }
    /// The answer's content type begins with `text/event-stream`.
    var isEventStream: Bool { get }
    /// The body's length where it is known.
    var announcedLength: Int? { get }
    /// Copies the end-to-end headers, omitting hop-by-hop ones.
    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party)
    /// The next chunk of the body, or nil at its end. Valid until the next call.
    ///
    /// - Parameter deadline: the deadline for this chunk, in monotonic nanoseconds.
    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer?
    /// The whole body, if it has arrived and has at most `limit` bytes. Otherwise nil, and `nextBodyPart` delivers it.
    func takeWholeBody(limit: Int) -> UnsafeRawBufferPointer?
    /// Passes body chunks, possibly none, to `forwarder` for as long as it accepts them. `nextBodyPart` continues from there.
    func forward(to forwarder: any BodyForwarder) async
    /// Called when the last event of a stream, or a whole non-streamed response, has arrived and is about to be sent to the client.
    func didReceiveLastChunk()
    /// Called when a stream has completed, with its number of text chunks.
    func ended(tokens: Int)
}

extension ResponseSource {
    func takeWholeBody(limit: Int) -> UnsafeRawBufferPointer? { nil }
    func forward(to forwarder: any BodyForwarder) async {}
    func didReceiveLastChunk() {}
    func ended(tokens: Int) {}
}

extension HTTPClientConnection: ResponseSource {
    var status: Int { head.status }

    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {
        let bytes = headBytes
        for field in head.fields where Self.isReturnedToClient(field.name) {
            let name = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
            if field.name == .other,
                sender == .otherSite && !HeaderForwarding.isReturnedToClient(name) || equalsFolded(name, "cache-control")
                    // This node sets its own CORS policy.
                    || beginsFolded(name, "access-control-")
                    || equalsFolded(name, "x-accel-buffering") || Self.isRateLimitHeader(name)
                    || head.isHopByHop(field, in: bytes)
            {
                continue
            }
            sink.field(name: name, value: UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
        }
    }

    private static func isReturnedToClient(_ name: HTTPFieldName) -> Bool {
        name == .other || name == .contentType || name == .contentEncoding || name == .retryAfter
    }

    /// Whether a header reports the site's upstream rate limit, which users would mistake for their own quota.
    private static func isRateLimitHeader(_ name: UnsafeRawBufferPointer) -> Bool {
        func begins(_ word: StaticString) -> Bool {
            name.count > word.utf8CodeUnitCount
                && equalsFolded(UnsafeRawBufferPointer(rebasing: name.prefix(word.utf8CodeUnitCount)), word)
        }
        return begins("x-ratelimit-") || begins("anthropic-ratelimit-")
    }
}

/// Extra checks for the responses of one kind of server.
public struct ResponseRules: Sendable, Equatable {
    /// A chat or completion stream that sends `[DONE]` without a preceding `finish_reason` was truncated.
    public var needsFinishReason = false
    /// Errors come as events of a stream with status 200: `{"object":"error",…}`.
    public var hasErrorEvents = false

    /// The rules for servers that end their streams properly.
    public static let openAI = ResponseRules()

    /// A FIRST gateway ends a stream as if it were complete after 5 s without a chunk, and reports all stream errors as events.
    public static let first: ResponseRules = {
        var rules = ResponseRules()
        rules.needsFinishReason = true
        rules.hasErrorEvents = true
        return rules
    }()
}

/// Why a stream is invalid from some event on.
struct StreamFault: Equatable {
    /// The error code and message for the final event.
    var code: String
    var message: String
    /// The server's error event, or nil if the stream was truncated.
    var error: FirstError?
}

/// Checks a stream for the faults that its kind of server can produce.
final class StreamValidator {
    let rules: ResponseRules
    private var sawFinishReason = false
    /// Whether any response data has arrived.
    private(set) var sawData = false
    private(set) var fault: StreamFault?
    var hasFault: Bool { fault != nil }

    /// Returns nil if there is nothing to check.
    init?(_ rules: ResponseRules) {
        if rules == .openAI { return nil }
        self.rules = rules
    }

    /// Checks complete events.
    ///
    /// - Returns: the number of valid bytes. If that is less than all, `fault` has the reason.
    func look(_ events: UnsafeRawBufferPointer) -> Int {
        var eventStart = 0
        var lineStart = 0
        while lineStart < events.count {
            let end = events[lineStart...].firstIndex(of: UInt8(ascii: "\n")) ?? events.count
            var line = UnsafeRawBufferPointer(rebasing: events[lineStart..<end])
            if line.last == UInt8(ascii: "\r") { line = UnsafeRawBufferPointer(rebasing: line.dropLast()) }
            lineStart = end + 1
            if line.isEmpty {
                eventStart = lineStart
                continue
            }
            fault = find(line)
            if fault != nil { return eventStart }
        }
        return events.count
    }

    private func find(_ line: UnsafeRawBufferPointer) -> StreamFault? {
        guard line.starts(with: "data:".utf8) else { return nil }
        let data = UnsafeRawBufferPointer(rebasing: line.dropFirst(line.count > 5 && line[5] == 32 ? 6 : 5))
        if data.elementsEqual("[DONE]".utf8) {
            guard rules.needsFinishReason, !sawFinishReason else { return nil }
            return StreamFault(
                code: "upstream_truncated", message: "the server ended the stream before the answer was finished")
        }
        if rules.hasErrorEvents, holds(data, "\"error\""),
            let error = (try? WireJSON.parse(Array(data))).flatMap({ FirstError(event: $0) })
        {
            return StreamFault(code: "upstream_error", message: error.message, error: error)
        }
        sawData = true
        if !sawFinishReason { sawFinishReason = hasFinishReason(data) }
        return nil
    }

    /// Whether any choice has a string `finish_reason`. Quotes inside strings are escaped, so a match can only be a member.
    private func hasFinishReason(_ data: UnsafeRawBufferPointer) -> Bool {
        var rest = data[...]
        let name: StaticString = "\"finish_reason\":"
        while let found = index(of: name, in: UnsafeRawBufferPointer(rebasing: rest)) {
            rest = rest.dropFirst(found + name.utf8CodeUnitCount)
            let value = rest.drop { $0 == 32 }
            if value.first == UInt8(ascii: "\"") { return true }
        }
        return false
    }

    private func holds(_ data: UnsafeRawBufferPointer, _ word: StaticString) -> Bool {
        memmem(data.baseAddress, data.count, word.utf8Start, word.utf8CodeUnitCount) != nil
    }

    private func index(of word: StaticString, in data: UnsafeRawBufferPointer) -> Int? {
        guard let base = data.baseAddress,
            let found = memmem(base, data.count, word.utf8Start, word.utf8CodeUnitCount)
        else { return nil }
        return UnsafeRawPointer(found) - base
    }
}

/// Sends the ordinary events of a stream to an HTTP client directly from the event loop. A token costs one `recv` and one `send`, and wakes no
/// task. It declines anything that `Relay` must inspect: a partial event, the last event, or one that may have to be dropped.
final class EventForwarder: BodyForwarder {
    /// Borrowed from the relay while that is suspended.
    var observer = StreamObserver()
    var nextDeadline: UInt64 { min(client.stream.now &+ stall, deadline) }
    private let client: HTTPExchange
    private let notes: ResponseTap
    private let stall: UInt64
    private let deadline: UInt64
    private let dropsUsage: Bool

    /// - Parameters:
    ///   - stall: maximum time between two chunks, in nanoseconds.
    ///   - deadline: the deadline for the whole stream, in monotonic nanoseconds.
    init(to client: HTTPExchange, notes: ResponseTap, stall: UInt64, deadline: UInt64, dropsUsage: Bool) {
        self.client = client
        self.notes = notes
        self.stall = stall
        self.deadline = deadline
        self.dropsUsage = dropsUsage
    }

    /// Forwards events until the relay is needed, then flushes them to the client.
    ///
    /// - Throws: if the client has disconnected.
    func run(_ source: some ResponseSource) async throws(TransportError) {
        await source.forward(to: self)
        try await client.flush()
    }

    func forward(_ part: UnsafeRawBufferPointer) -> Forwarding {
        var boundaries = EventBoundaryScanner()
        guard boundaries.wholeEvents(part) == part.count else { return .declined }
        var after = observer
        after.observe(part)
        let isText = after.otherData == observer.otherData && after.tokens > observer.tokens
        guard !after.finished, !dropsUsage || after.otherData == observer.otherData else { return .declined }
        observer = after
        if isText { notes.saw(text: part, now: client.stream.now) } else { notes.saw(part, now: client.stream.now) }
        return client.writeNow(part) ? .done : .blocked
    }
}
