import Base
import CLinux
import Glibc
import Transport

/// Cuts the parts of a stream into whole events, and checks and counts them. An incomplete event waits in the request's scratch buffer.
final class EventCutter {
    let watch: StreamValidator?
    fileprivate(set) var observer = StreamObserver()
    /// The valid events of the last `cut`, and whether each of them carries text.
    private(set) var events = UnsafeRawBufferPointer(start: nil, count: 0)
    private(set) var haveText = false
    private(set) var hasSent = false
    private let inFlight: InFlightRequest
    private var boundaries = EventBoundaryScanner()
    /// How many bytes of the scratch buffer the last `cut` covers.
    private var cutBytes = 0

    init(_ inFlight: InFlightRequest, _ watch: StreamValidator?) {
        self.inFlight = inFlight
        self.watch = watch
    }

    var holdsBytes: Bool { !inFlight.scratch.isEmpty }
    /// Whether the stream has begun, has not ended, and no event is incomplete.
    var isBetweenEvents: Bool { hasSent && !observer.finished && !holdsBytes }

    /// Finds the events that a part completes, and returns whether there are any. Call `didSend` once they are sent.
    ///
    /// - Parameter part: nil to cut what the scratch buffer holds.
    @inline(never)
    func cut(_ part: UnsafeRawBufferPointer?) -> Bool {
        if let part, !holdsBytes, boundaries.wholeEvents(part) == part.count {
            boundaries.consumed(part.count)
            (events, cutBytes) = (part, 0)
        } else {
            // `wholeEvents` remembers how much of the tail it has scanned, and only the tail is kept.
            if part == nil || !holdsBytes { boundaries = EventBoundaryScanner() }
            if let part { inFlight.scratch.append(part) }
            cutBytes = boundaries.wholeEvents(inFlight.scratch.readable)
            guard cutBytes > 0 else { return false }
            events = UnsafeRawBufferPointer(rebasing: inFlight.scratch.readable[..<cutBytes])
        }
        if let valid = watch?.validate(events) { events = UnsafeRawBufferPointer(rebasing: events[..<valid]) }
        let others = observer.otherData
        observer.observe(events)
        haveText = observer.otherData == others
        return true
    }

    @inline(never)
    func didSend() {
        hasSent = true
        guard cutBytes > 0 else { return }
        inFlight.scratch.consume(cutBytes)
        if !holdsBytes { inFlight.scratch.release() }
        boundaries.consumed(cutBytes)
    }
}

/// Sends the ordinary events of a stream to an HTTP client directly from the event loop. A token costs one `recv` and one `send`, and wakes no
/// task. It declines anything that `Relay` must inspect: a partial event, the last event, or one that may have to be dropped.
final class EventForwarder: BodyForwarder {

    var nextDeadline: UInt64 { min(client.stream.now &+ stall, deadline) }
    private let stream: EventCutter
    private let client: HTTPExchange
    private let notes: ResponseTap
    private let stall: UInt64
    private let deadline: UInt64
    private let dropsUsage: Bool

    /// - Parameters:
    ///   - stall: maximum time between two chunks, in nanoseconds.
    ///   - deadline: the deadline for the whole stream, in monotonic nanoseconds.
    init(
        _ stream: EventCutter, to client: HTTPExchange, notes: ResponseTap, stall: UInt64, deadline: UInt64, dropsUsage: Bool
    ) {
        self.stream = stream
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
        let observer = stream.observer
        var after = observer
        after.observe(part)
        let isText = after.otherData == observer.otherData && after.tokens > observer.tokens
        guard !after.finished, !dropsUsage || after.otherData == observer.otherData else { return .declined }
        stream.observer = after
        if isText { notes.observe(text: part, now: client.stream.now) } else { notes.observe(part, now: client.stream.now) }
        return client.writeNow(part) ? .done : .blocked
    }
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
    func validate(_ events: UnsafeRawBufferPointer) -> Int {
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
        if rules.hasErrorEvents, contains(data, "\"error\""),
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

    private func contains(_ data: UnsafeRawBufferPointer, _ word: StaticString) -> Bool {
        memmem(data.baseAddress, data.count, word.utf8Start, word.utf8CodeUnitCount) != nil
    }

    private func index(of word: StaticString, in data: UnsafeRawBufferPointer) -> Int? {
        guard let base = data.baseAddress,
            let found = memmem(base, data.count, word.utf8Start, word.utf8CodeUnitCount)
        else { return nil }
        return UnsafeRawPointer(found) - base
    }
}
