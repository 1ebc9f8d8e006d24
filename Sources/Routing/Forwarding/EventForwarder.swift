import Transport

/// Sends the ordinary events of a stream to an HTTP client straight from the event loop: a token costs one `recv` and one `send`, and wakes no
/// task. It declines what `Relay` has to look at: half an event, the last one, and one that may have to be left out.
final class EventForwarder: BodyForwarder {
    /// Lent by the relay while it sleeps.
    var observer = StreamObserver()
    var nextDeadline: UInt64 { min(client.stream.now &+ stall, deadline) }
    private let client: HTTPExchange
    private let notes: AnswerNotes
    private let stall: UInt64
    private let deadline: UInt64
    private let dropsUsage: Bool

    /// - Parameters:
    ///   - stall: nanoseconds between two pieces of the stream.
    ///   - deadline: monotonic nanoseconds, for the whole stream.
    init(to client: HTTPExchange, notes: AnswerNotes, stall: UInt64, deadline: UInt64, dropsUsage: Bool) {
        self.client = client
        self.notes = notes
        self.stall = stall
        self.deadline = deadline
        self.dropsUsage = dropsUsage
    }

    /// Forwards events until there is something for the relay to do, and waits until the client has taken them.
    ///
    /// - Throws: the client has gone.
    func run(_ source: some AnswerSource) async throws(TransportError) {
        await source.forward(to: self)
        try await client.flush()
    }

    func forward(_ part: UnsafeRawBufferPointer) -> Forwarding {
        var boundaries = EventBoundaryScanner()
        guard boundaries.wholeEvents(part) == part.count else { return .declined }
        var after = observer
        after.observe(part)
        guard !after.finished, !dropsUsage || after.otherData == observer.otherData else { return .declined }
        observer = after
        notes.saw(part, now: client.stream.now)
        return client.writeNow(part) ? .done : .blocked
    }
}
