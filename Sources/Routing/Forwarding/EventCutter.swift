import Transport

/// Cuts the parts of a stream into whole events, and checks and counts them. An incomplete event waits in the request's scratch buffer.
final class EventCutter {
    let validator: StreamValidator?
    /// Set if the client did not ask for the usage event.
    var usageFilter: UsageEventFilter?
    fileprivate(set) var observer = StreamObserver()
    /// The valid events of the last `cut`, and whether each of them carries text.
    private(set) var events = UnsafeRawBufferPointer(start: nil, count: 0)
    private(set) var haveText = false
    /// Why the stream is invalid after those events, and the event that says so, if any.
    private(set) var fault: StreamFault?
    private(set) var faultEvent: UnsafeRawBufferPointer?
    private let inFlight: InFlightRequest
    private var boundaries = EventBoundaryScanner()
    /// How many bytes of the scratch buffer the last `cut` covers.
    private var cutBytes = 0

    init(_ request: InferenceRequest, _ validator: StreamValidator?) {
        inFlight = request.inFlight
        if request.attempt.form.usageSplice != nil {
            usageFilter = UsageEventFilter(keepsFingerprint: request.attempt.movesFingerprint)
        }
        self.validator = validator
    }

    var holdsBytes: Bool { !inFlight.scratch.isEmpty }
    /// Whether the stream is in the middle of its text, and nothing is held back.
    var isBetweenEvents: Bool { observer.tokens > 0 && !observer.finished && !holdsBytes && usageFilter?.holdsEvent != true }

    /// Finds the events that a part completes, and returns whether there are any. Call `didSend` once they are sent.
    ///
    /// - Parameter part: nil to cut what the scratch buffer holds.
    @inline(never)
    func cut(_ part: UnsafeRawBufferPointer?) -> Bool {
        if let part, !holdsBytes, boundaries.completeEvents(part) == part.count {
            boundaries.consumed(part.count)
            (events, cutBytes) = (part, 0)
        } else {
            // `completeEvents` remembers how much of the tail it has scanned, and only the tail is kept.
            if part == nil || !holdsBytes { boundaries = EventBoundaryScanner() }
            if let part { inFlight.scratch.append(part) }
            cutBytes = boundaries.completeEvents(inFlight.scratch.readable)
            guard cutBytes > 0 else { return false }
            events = UnsafeRawBufferPointer(rebasing: inFlight.scratch.readable[..<cutBytes])
        }
        if let validator { end(at: validator.validate(events), validator.fault) }
        let before = observer
        observer.observe(events)
        if observer.errors > before.errors || observer.finished, endAtFault() {
            observer = before
            observer.observe(events)
        }
        haveText = observer.otherData == before.otherData
        return true
    }

    /// Leaves out an error event and all that follows it, or the last event of a response that the server has aborted.
    @inline(never)
    private func endAtFault() -> Bool {
        if observer.errors > 0, let (fault, range) = StreamFault.first(in: events) {
            faultEvent = UnsafeRawBufferPointer(rebasing: events[range])
            end(at: range.lowerBound, fault)
            return true
        }
        guard observer.finished, inFlight.tap.wasAborted else { return false }
        var rest = EventData(events)
        var untilLast = StreamObserver()
        var validBytes = 0
        while let event = rest.next() {
            untilLast.observe(event.bytes)
            if untilLast.finished { break }
            validBytes += event.bytes.count
        }
        end(at: validBytes, .aborted)
        return true
    }

    private func end(at validBytes: Int, _ fault: StreamFault?) {
        events = UnsafeRawBufferPointer(rebasing: events[..<validBytes])
        self.fault = fault
    }

    @inline(never)
    func didSend() {
        inFlight.tap.didSend()
        guard cutBytes > 0 else { return }
        inFlight.scratch.consume(cutBytes)
        if !holdsBytes { inFlight.scratch.release() }
        boundaries.consumed(cutBytes)
    }
}

/// Sends the ordinary events of a stream to an HTTP client directly from the event loop. A token costs one `recv` and one `send`, and wakes no
/// task. It declines anything that `Relay` must inspect: a partial event, an error, the last event, or one that may have to be dropped or held back.
final class EventForwarder: BodyForwarder {
    var nextDeadline: UInt64 { min(client.stream.now &+ stall, deadline) }
    private let stream: EventCutter
    private let client: HTTPExchange
    private let tap: ResponseTap
    private let stall: UInt64
    private let deadline: UInt64
    private let dropsUsage: Bool
    private let holdsFinish: Bool

    /// - Parameters:
    ///   - stall: maximum time between two chunks, in nanoseconds.
    ///   - deadline: the deadline for the whole stream, in monotonic nanoseconds.
    init(_ stream: EventCutter, to client: HTTPExchange, tap: ResponseTap, stall: UInt64, deadline: UInt64) {
        self.stream = stream
        self.client = client
        self.tap = tap
        self.stall = stall
        self.deadline = deadline
        dropsUsage = stream.usageFilter != nil
        holdsFinish = stream.usageFilter?.keepsFingerprint == true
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
        guard boundaries.completeEvents(part) == part.count else { return .declined }
        let observer = stream.observer
        var after = observer
        after.observe(part)
        let isText = after.otherData == observer.otherData && after.tokens > observer.tokens
        guard !after.finished, after.errors == observer.errors, !dropsUsage || after.otherData == observer.otherData,
            !holdsFinish || !UsageEventFilter.mayFinish(part)
        else { return .declined }
        stream.observer = after
        let now = client.stream.now
        defer { tap.didSend() }
        return client.writeNow(isText ? tap.observe(text: part, now: now) : tap.observe(part, now: now)) ? .done : .blocked
    }
}
