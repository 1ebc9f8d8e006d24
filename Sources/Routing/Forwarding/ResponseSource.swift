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
