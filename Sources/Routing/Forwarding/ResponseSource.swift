import Base
import Dialects
import LocalModels
import Selection
import Transport

/// The input of a `Relay`: a response whose head is known and whose body arrives in chunks.
protocol ResponseSource {
    var status: Int { get }
    /// Whether the content type begins with `text/event-stream`.
    var isEventStream: Bool { get }
    /// The body's length where it is known.
    var announcedLength: Int? { get }
    /// What the head of an error response says. Its body is still to be read.
    var error: ServerError { get }
    /// What the caller is told after `nextBodyPart` has thrown, if that quotes a server.
    var wordsOfBreak: ServerWords? { get }
    /// Copies the end-to-end headers, omitting hop-by-hop ones.
    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party)
    /// The next chunk of the body, or nil at its end. Valid until the next call.
    ///
    /// - Parameter deadline: the deadline for this chunk, in monotonic nanoseconds.
    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer?
    /// The whole body, if it has arrived and has at most `limit` bytes. Otherwise nil, and `nextBodyPart` delivers it.
    func takeCompleteBody(limit: Int) -> UnsafeRawBufferPointer?
    /// Passes body chunks, possibly none, to `forwarder` for as long as it accepts them. `nextBodyPart` continues from there.
    func forward(to forwarder: any BodyForwarder) async
    /// Called when the first event with generated text has arrived.
    func didReceiveText()
    /// Called when the last event of a stream, or a whole non-streamed response, has arrived and is about to be sent to the client.
    func didReceiveLastChunk()
    /// Called when a stream has completed, with its number of text chunks.
    func ended(tokens: Int)
}

extension ResponseSource {
    var error: ServerError { ServerError(status: status, body: []) }
    var wordsOfBreak: ServerWords? { nil }
    func didReceiveText() {}
    func takeCompleteBody(limit: Int) -> UnsafeRawBufferPointer? { nil }
    func forward(to forwarder: any BodyForwarder) async {}
    func didReceiveLastChunk() {}
    func ended(tokens: Int) {}
}

extension HTTPClientConnection: ResponseSource {
    var status: Int { head.status }

    var error: ServerError {
        let contentType = head.first(.contentType).map { String(decoding: headBytes[$0], as: UTF8.self) }
        return ServerError(
            status: status, contentType: contentType ?? "application/json", body: [],
            retryAfterSeconds: status == 429 || status == 503 ? retryAfterSeconds() : nil)
    }

    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {
        let bytes = headBytes
        for field in head.fields where Self.isReturnedToClient(field.name) {
            let name = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
            if field.name == .other,
                sender == .otherSite && !HeaderForwarding.isReturnedToClient(name) || equalsFolded(name, "cache-control")
                    // This node sets its own CORS policy.
                    || beginsFolded(name, "access-control-")
                    || CacheEvidence.isHeader(name)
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
        beginsFolded(name, "x-ratelimit-") || beginsFolded(name, "anthropic-ratelimit-")
    }
}

/// Passes a response through the request's tap, and measures the time to first token and the generation speed of a local server.
struct TimedResponse<Source: ResponseSource>: ResponseSource {
    let source: Source
    /// Nil if nothing is measured.
    let clock: FirstTokenClock?
    /// Holds a slot if the response comes from a local server.
    let inFlight: InFlightRequest
    var prompt: SentPrompt?

    private var loop: Loop { inFlight.worker.loop }
    var status: Int { source.status }
    var isEventStream: Bool { source.isEventStream }
    var announcedLength: Int? { inFlight.tap.mayChangeLength ? nil : source.announcedLength }
    var error: ServerError { source.error }
    var wordsOfBreak: ServerWords? { source.wordsOfBreak }
    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {
        source.copyFields(to: sink, from: sender)
    }

    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer? {
        while let part = try await source.nextBodyPart(deadline: deadline) {
            let observed = source.status < 300 ? inFlight.tap.observe(part, now: loop.now) : part
            if !observed.isEmpty { return observed }
        }
        return nil
    }

    func takeCompleteBody(limit: Int) -> UnsafeRawBufferPointer? {
        guard let body = source.takeCompleteBody(limit: limit) else { return nil }
        return source.status < 300 ? inFlight.tap.observe(body, now: loop.now) : body
    }

    func forward(to forwarder: any BodyForwarder) async { await source.forward(to: forwarder) }

    func didReceiveText() {
        prompt?.wasRead()
        clock?.firstToken(now: loop.now)
        inFlight.didGetFirstToken()
        inFlight.prompt?.wasRead = true
    }

    func didReceiveLastChunk() {
        if let prompt, inFlight.tap.reportedUsage.finish != nil { prompt.wasRead() }
        if inFlight.prompt != nil, status < 300 {
            inFlight.prompt?.wasRead = true
            inFlight.endPrompt()
        }
        inFlight.releaseSlot(isAnswered: status < 300)
    }

    func ended(tokens: Int) { clock?.ended(tokens: tokens, now: loop.now) }
}

/// Reports one stream's time to first token and generation speed.
final class FirstTokenClock {
    private let speed: GenerationSpeed
    private let limit: ServerLimit
    private let startedAt: UInt64
    /// Whether the server had no other stream when this one began.
    private let wasAlone: Bool
    /// Arrival time of the first token in monotonic nanoseconds, or 0 if it has not arrived.
    private var first: UInt64 = 0

    init(_ speed: GenerationSpeed, _ limit: ServerLimit, startedAt: UInt64) {
        self.speed = speed
        self.limit = limit
        self.startedAt = startedAt
        wasAlone = limit.estimate.withLock { $0.begin(at: startedAt) }
    }

    deinit { limit.estimate.withLock { $0.end(startedAt: startedAt, sawText: first != 0) } }

    func firstToken(now: UInt64) {
        guard first == 0 else { return }
        first = max(now, 1)
        limit.estimate.withLock { $0.sawText(startedAt: startedAt, wasAlone: wasAlone, now: now) }
        speed.addFirstToken(seconds: Double(now - min(now, startedAt)) * 1e-9)
    }

    /// - Parameter tokens: the token count of the whole response.
    func ended(tokens: Int, now: UInt64) {
        guard first != 0, now > first else { return }
        speed.add(tokens: tokens - 1, seconds: Double(now - first) * 1e-9)
    }
}
