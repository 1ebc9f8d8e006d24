import Transport

/// Wraps a response to measure the time to first token and the generation speed of a local server.
struct TimedResponse<Source: ResponseSource>: ResponseSource {
    let source: Source
    /// Nil if nothing is measured.
    let clock: FirstTokenClock?
    /// Holds a slot if the response comes from a local server.
    let inFlight: InFlightRequest

    private var loop: Loop { inFlight.worker.loop }
    var status: Int { source.status }
    var isEventStream: Bool { source.isEventStream }
    var announcedLength: Int? { source.announcedLength }
    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {
        source.copyFields(to: sink, from: sender)
    }

    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer? {
        let part = try await source.nextBodyPart(deadline: deadline)
        if let clock, part != nil, source.status < 300 { clock.firstToken(now: loop.now) }
        if let part, source.status < 300 { inFlight.notes.observe(part, now: loop.now) }
        return part
    }

    func takeWholeBody(limit: Int) -> UnsafeRawBufferPointer? {
        guard let body = source.takeWholeBody(limit: limit) else { return nil }
        if source.status < 300 {
            clock?.firstToken(now: loop.now)
            inFlight.notes.observe(whole: body, now: loop.now)
        }
        return body
    }

    func forward(to forwarder: any BodyForwarder) async { await source.forward(to: forwarder) }

    func didReceiveLastChunk() { inFlight.releaseSlot() }

    func ended(tokens: Int) { clock?.ended(tokens: tokens, now: loop.now) }
}

/// Reports one request's time to first token and generation speed to a gate.
final class FirstTokenClock {
    private let gate: Gate
    private let startedAt: UInt64
    private let promptTokens: Int
    /// Arrival time of the first token in monotonic nanoseconds, or 0 if it has not arrived.
    private var first: UInt64 = 0

    init(gate: Gate, startedAt: UInt64, promptTokens: Int) {
        self.gate = gate
        self.startedAt = startedAt
        self.promptTokens = promptTokens
    }

    func firstToken(now: UInt64) {
        guard first == 0 else { return }
        first = max(now, 1)
        gate.sawFirstToken(startedAt: startedAt, promptTokens: promptTokens, now: now)
        gate.speed.addFirstToken(seconds: Double(now - min(now, startedAt)) * 1e-9)
    }

    /// - Parameter tokens: the token count of the whole response.
    func ended(tokens: Int, now: UInt64) {
        guard first != 0, now > first else { return }
        gate.speed.add(tokens: tokens - 1, seconds: Double(now - first) * 1e-9)
    }
}
