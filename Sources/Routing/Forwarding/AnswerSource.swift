import Transport

/// What `Relay` carries to a client: an answer whose head is known, and its body piece by piece.
protocol AnswerSource {
    var status: Int { get }
    /// The answer's content type begins with `text/event-stream`.
    var isEventStream: Bool { get }
    /// The body's length where it is known.
    var announcedLength: Int? { get }
    /// Passes on the fields that belong to the answer itself, not to the hop it came over.
    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party)
    /// The next piece of the body; nil at its end. Valid until the next call.
    ///
    /// - Parameter deadline: monotonic nanoseconds for this piece.
    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer?
    /// Hands pieces of the body to `forwarder` for as long as that works; `nextBodyPart` goes on from there. It may hand over none.
    func forward(to forwarder: any BodyForwarder) async
    /// The last event of a stream has come, or the whole of another answer: it goes to the client now.
    func lastHasCome()
    /// It was a stream, of so many pieces of text, and has come whole.
    func ended(tokens: Int)
}

extension AnswerSource {
    func forward(to forwarder: any BodyForwarder) async {}
    func lastHasCome() {}
    func ended(tokens: Int) {}
}

extension HTTPClientConnection: AnswerSource {
    var status: Int { head.status }

    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {
        let bytes = headBytes
        for field in head.fields where Self.comesBack(field.name) {
            let name = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
            if field.name == .other,
                sender == .otherSite && !HeaderForwarding.comesBack(name) || equalsFolded(name, "cache-control")
                    // Which pages may read an answer is for this node to say.
                    || beginsFolded(name, "access-control-")
                    || equalsFolded(name, "x-accel-buffering") || Self.tellsQuota(name)
                    || head.isHopByHop(field, in: bytes)
            {
                continue
            }
            sink.field(name: name, value: UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
        }
    }

    private static func comesBack(_ name: HTTPFieldName) -> Bool {
        name == .other || name == .contentType || name == .contentEncoding || name == .retryAfter
    }

    /// How much this site has left at the server would look like what its user has left here.
    private static func tellsQuota(_ name: UnsafeRawBufferPointer) -> Bool {
        func begins(_ word: StaticString) -> Bool {
            name.count > word.utf8CodeUnitCount
                && equalsFolded(UnsafeRawBufferPointer(rebasing: name.prefix(word.utf8CodeUnitCount)), word)
        }
        return begins("x-ratelimit-") || begins("anthropic-ratelimit-")
    }
}
