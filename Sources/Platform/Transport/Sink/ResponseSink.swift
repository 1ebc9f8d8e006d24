/// The destination of one response: an HTTP connection, a batch line, or a response shared by several clients. Confined to its loop.
///
/// Write the status, then the headers, then the body. Until the head is closed, the response can be retracted so that another backend can
/// respond.
public protocol ResponseSink: AnyObject {
    /// The response status; 0 until a response is started.
    var status: Int { get }
    /// Whether the response head is committed, so that only its body can follow.
    var isHeadCommitted: Bool { get }
    /// Whether the response is an event stream written in whole events, so that comments can be inserted between them.
    var respondsWithEvents: Bool { get set }

    func startResponse(_ status: Int)
    /// Adds a header. Control bytes in the value become spaces, which prevents header injection.
    func field(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer)
    func retractResponse()
    func endFields(_ framing: ResponseFraming)
    /// Sends what was written so far.
    func flush() async throws(TransportError)
    /// Returns when the receiver has taken the bytes, which are valid during the call only.
    func write(_ bytes: UnsafeRawBufferPointer) async throws(TransportError)
    func write(array bytes: [UInt8]) async throws(TransportError)
    func finishResponse() async throws(TransportError)
    /// Writes a whole body of the announced length and ends the response, as far as that needs no waiting. After `.blocked`, call
    /// `finishResponse`; after `.declined`, call `write` first.
    func finishNow(body: UnsafeRawBufferPointer) -> Forwarding
    /// Disconnects a receiver that has stopped reading.
    func abort(_ error: TransportError)
    /// Sends the receiver a keep-alive after every `interval` nanoseconds of silence.
    func startKeepAlives(every interval: UInt64)
}

extension HTTPExchange: ResponseSink {
    public func abort(_ error: TransportError) { stream.fail(error) }
}

extension ResponseSink {
    public func finishNow(body: UnsafeRawBufferPointer) -> Forwarding { .declined }

    public func field(_ name: StaticString, _ value: UnsafeRawBufferPointer) {
        field(name: UnsafeRawBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount), value: value)
    }

    public func field(_ name: StaticString, _ value: String) {
        var value = value
        value.withUTF8 { field(name, UnsafeRawBufferPointer($0)) }
    }

    public func field(_ name: StaticString, _ value: Int) { field(name, String(value)) }

    public func write(array bytes: [UInt8]) async throws(TransportError) {
        // An array's storage cannot be pointed to across a suspension.
        let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: bytes.count, alignment: 1)
        defer { copy.deallocate() }
        copy.copyBytes(from: bytes)
        try await write(UnsafeRawBufferPointer(copy))
    }

    public func write(_ text: String) async throws(TransportError) { try await write(array: Array(text.utf8)) }

    /// Sends a complete response. Does not throw: the request's originator detects a disconnected receiver.
    public func respond(
        status: Int, contentType: StaticString, body: [UInt8], fields: (any ResponseSink) -> Void = { _ in }
    ) async {
        startResponse(status)
        if !(body.isEmpty && (status == 204 || status == 304)) {
            field("Content-Type", UnsafeRawBufferPointer(start: contentType.utf8Start, count: contentType.utf8CodeUnitCount))
        }
        fields(self)
        endFields(.length(body.count))
        do throws(TransportError) {
            try await write(array: body)
            try await finishResponse()
        } catch {}
    }

    public func respond(
        status: Int, contentType: StaticString, body: String, fields: (any ResponseSink) -> Void = { _ in }
    ) async {
        await respond(status: status, contentType: contentType, body: Array(body.utf8), fields: fields)
    }
}
