import CLinux
import Glibc

/// How the end of a response body is signaled.
public enum ResponseFraming: Sendable {
    case length(Int)
    /// Chunked for HTTP/1.1, ended by closing for HTTP/1.0.
    case streamed
}

extension HTTPExchange {
    /// Starts a response with the status line and `Date`. Follow with calls to `field`, then `endFields`.
    public func startResponse(_ status: Int) {
        precondition(answer == .none, "an exchange has one response")
        self.status = status
        answer = .head
        omitsBody = request.head.method == .head
        stream.output.append("HTTP/1.1 ")
        stream.output.append(decimal: status)
        stream.output.append(HTTPStatus.reason(status))
        if sendsDate { worker.dateHeader.append(to: &stream.output) }
    }

    public func field(_ name: StaticString, _ value: StaticString) {
        stream.output.append(name)
        stream.output.append(": ")
        stream.output.append(value)
        stream.output.append("\r\n")
    }

    /// Adds a header. Control bytes in the value become spaces, which prevents header injection.
    public func field(_ name: StaticString, _ value: UnsafeRawBufferPointer) {
        stream.output.append(name)
        stream.output.append(": ")
        appendValue(value)
        stream.output.append("\r\n")
    }

    @_disfavoredOverload
    public func field(_ name: StaticString, _ value: String) {
        var value = value
        value.withUTF8 { field(name, UnsafeRawBufferPointer($0)) }
    }

    public func field(_ name: StaticString, _ value: Int) {
        stream.output.append(name)
        stream.output.append(": ")
        stream.output.append(decimal: value)
        stream.output.append("\r\n")
    }

    /// Forwards a header from another message.
    public func field(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
        stream.output.append(name)
        stream.output.append(": ")
        appendValue(value)
        stream.output.append("\r\n")
    }

    private func appendValue(_ value: UnsafeRawBufferPointer) {
        guard EightBytes.anyControl(value) else { return stream.output.append(value) }
        for byte in value { stream.output.append(byte: byte < 32 && byte != 9 || byte == 127 ? 32 : byte) }
    }

    /// Discards a response that has not been sent, so that another can replace it.
    public func retractResponse() {
        precondition(answer == .head, "only a response whose head is open can be retracted")
        stream.output.removeAll()
        answer = .none
        status = 0
    }

    /// Ends the head without sending it. The first `write` or `finishResponse` sends it.
    public func endFields(_ framing: ResponseFraming) {
        precondition(answer == .head, "the response head is not open")
        let hasNoBody = status == 204 || status == 304 || status < 200
        if !request.head.keepAlive || !canDrain { closesAfter = true }
        switch framing {
        case .length(let length):
            lengthLeft = length
            if !hasNoBody { field("Content-Length", length) }
        case .streamed:
            lengthLeft = -1
            if request.head.minorVersion == 0 {
                closesAfter = true
            } else if !omitsBody, !hasNoBody {
                isChunked = true
                field("Transfer-Encoding", "chunked")
            }
        }
        if closesAfter {
            field("Connection", "close")
        } else if request.head.minorVersion == 0 {
            field("Connection", "keep-alive")
        }
        stream.output.append("\r\n")
        if hasNoBody { omitsBody = true }
        answer = .body
    }

    /// Sends the head and what was written so far.
    public func flush() async throws(TransportError) {
        try await stream.flush()
    }

    /// Sends a body chunk immediately. Applies backpressure by returning only once the kernel has accepted it.
    public func write(_ bytes: UnsafeRawBufferPointer) async throws(TransportError) {
        if bytes.count <= Self.copiedBytes || omitsBody {
            append(bytes)
        } else {
            beginPiece(bytes.count)
            try await stream.flush(then: bytes)
            endPiece()
        }
        try await stream.flush()
    }

    /// Chunks up to this size are copied to the output buffer; larger ones are sent in place.
    private static let copiedBytes = 16_384

    /// Sends a body chunk without waiting.
    ///
    /// - Returns: false if it was not fully sent; `flush` must follow.
    public func writeNow(_ bytes: UnsafeRawBufferPointer) -> Bool {
        append(bytes)
        return flushNow()
    }

    private func flushNow() -> Bool {
        do throws(TransportError) { return try stream.flushNow() } catch {
            stream.fail(error)
            return false
        }
    }

    public func write(_ text: String) async throws(TransportError) { try await write(array: Array(text.utf8)) }

    public func write(array bytes: [UInt8]) async throws(TransportError) {
        // Copied into the output: an array's storage cannot be pointed to across a suspension.
        bytes.withUnsafeBytes { append($0) }
        try await stream.flush()
    }

    private func append(_ bytes: UnsafeRawBufferPointer) {
        guard !bytes.isEmpty, !omitsBody else { return }
        beginPiece(bytes.count)
        stream.output.append(bytes)
        endPiece()
    }

    private func beginPiece(_ count: Int) {
        precondition(answer == .body, "the response body is not open")
        bytesSent += count
        if isChunked {
            stream.output.append(hexadecimal: count)
            stream.output.append("\r\n")
        } else if lengthLeft >= 0 {
            precondition(count <= lengthLeft, "more body than announced")
            lengthLeft -= count
        }
    }

    private func endPiece() {
        if isChunked { stream.output.append("\r\n") }
    }

    /// Ends the body and flushes it. If a body is left unfinished, the connection closes so that the client sees the truncation.
    public func finishResponse() async throws(TransportError) {
        precondition(answer == .body, "the response body is not open")
        if isChunked { stream.output.append("0\r\n\r\n") }
        try await stream.flush()
        if lengthLeft <= 0 || omitsBody { answer = .done }
    }

    public func finishNow(body: UnsafeRawBufferPointer) -> Forwarding {
        guard body.count <= Self.copiedBytes, body.count == lengthLeft else { return .declined }
        append(body)
        // Reading the next request completes the flush, so that must be what comes next.
        let awaitsRequest = !closesAfter && self.body.isComplete && stream.input.count == self.body.rawStart
        guard awaitsRequest && stream.flushSoon() || flushNow() else { return .blocked }
        answer = .done
        return .done
    }

    /// Sends a complete response. Does not throw: `finish` detects a disconnected client.
    public func respond(status: Int, contentType: StaticString, body: [UInt8], fields: (HTTPExchange) -> Void = { _ in })
        async
    {
        startResponse(status)
        if !(body.isEmpty && (status == 204 || status == 304)) { field("Content-Type", contentType) }
        fields(self)
        endFields(.length(body.count))
        do throws(TransportError) {
            try await write(array: body)
            try await finishResponse()
        } catch {}
    }

    public func respond(
        status: Int, contentType: StaticString, body: String, fields: (HTTPExchange) -> Void = { _ in }
    ) async {
        await respond(status: status, contentType: contentType, body: Array(body.utf8), fields: fields)
    }

    /// Responds to a malformed request.
    func refuse(_ error: HTTPSyntaxError) async {
        closesAfter = true
        request.head.reset()
        // OpenAI's error format, which the clients of all routes understand.
        let type = error.status < 500 ? "invalid_request_error" : "server_error"
        let text = #"{"error":{"message":"\#(error.reason)","type":"\#(type)","param":null,"code":"bad_http"}}"#
        await respond(status: error.status, contentType: "application/json", body: text)
    }
}

/// Reason phrases (RFC 9110 §15), each with its leading space and CRLF.
enum HTTPStatus {
    static func reason(_ status: Int) -> StaticString {
        switch status {
        case 200: " OK\r\n"
        case 201: " Created\r\n"
        case 202: " Accepted\r\n"
        case 204: " No Content\r\n"
        case 206: " Partial Content\r\n"
        case 302: " Found\r\n"
        case 303: " See Other\r\n"
        case 304: " Not Modified\r\n"
        case 400: " Bad Request\r\n"
        case 401: " Unauthorized\r\n"
        case 403: " Forbidden\r\n"
        case 404: " Not Found\r\n"
        case 405: " Method Not Allowed\r\n"
        case 408: " Request Timeout\r\n"
        case 409: " Conflict\r\n"
        case 413: " Content Too Large\r\n"
        case 414: " URI Too Long\r\n"
        case 415: " Unsupported Media Type\r\n"
        case 416: " Range Not Satisfiable\r\n"
        case 417: " Expectation Failed\r\n"
        case 422: " Unprocessable Content\r\n"
        case 429: " Too Many Requests\r\n"
        case 431: " Request Header Fields Too Large\r\n"
        case 500: " Internal Server Error\r\n"
        case 501: " Not Implemented\r\n"
        case 502: " Bad Gateway\r\n"
        case 503: " Service Unavailable\r\n"
        case 504: " Gateway Timeout\r\n"
        case 505: " HTTP Version Not Supported\r\n"
        default: " -\r\n"
        }
    }
}

extension HTTPExchange {
    /// Sends a minimal response, for frequent messages between nodes: no reason phrase (RFC 9112 §4), no `Content-Type`, and no `Date`, since
    /// nothing caches it. An empty body is sent as `204` without a length.
    ///
    /// The head is 17 bytes for an empty body, 36 for a body under 10 bytes, and one more for each further digit of the length.
    ///
    /// - Parameter status: defaults to 200, or 204 for an empty body.
    public func respondTersely(_ body: [UInt8], status: Int? = nil) async {
        precondition(answer == .none, "an exchange has one response")
        self.status = status ?? (body.isEmpty ? 204 : 200)
        answer = .head
        omitsBody = request.head.method == .head
        stream.output.append("HTTP/1.1 ")
        stream.output.append(decimal: self.status)
        stream.output.append(" \r\n")
        endFields(.length(body.count))
        do throws(TransportError) {
            try await write(array: body)
            try await finishResponse()
        } catch {}
    }
}

/// Periodically signals to a client that its response is still pending.
final class InterimTimer: TimerNode {
    /// Set only while keep-alives are wanted. A weak reference would slow down every retain and release of the exchange.
    var exchange: HTTPExchange?
    var interval: UInt64 = 0
    /// Response bytes sent as of the previous check.
    var sentBefore = 0

    override func expired() { exchange?.interimIsDue() }
}

extension HTTPExchange {
    /// Sends a keep-alive after every `interval` nanoseconds of silence, so that proxies do not close the connection as idle: `102` (RFC 2518
    /// §10.1) before the response, or a comment between the events of a stream. Stops when the response ends. Only for clients that accept
    /// interim responses, that is, other nodes.
    public func startKeepAlives(every interval: UInt64) {
        let timer = interim ?? InterimTimer()
        interim = timer
        timer.exchange = self
        timer.interval = interval
        timer.sentBefore = bytesSent
        worker.loop.arm(timer, at: worker.loop.now &+ interval)
    }

    func stopKeepAlives() {
        guard let interim else { return }
        worker.loop.disarm(interim)
        interim.exchange = nil
    }

    func interimIsDue() {
        guard let interim, answer != .done, stream.isOpen else { return }
        // Never interleave with a partial write. A slow reader still has data to read and needs no keep-alive.
        if !stream.isWriting, stream.isSocketWritable, let keepAliveBytes = keepAliveBytes(sentBefore: interim.sentBefore) {
            // Part of it may have been sent, so the stream is unusable.
            guard stream.sendNow(keepAliveBytes) else { return stream.fail(.connectionLost) }
        }
        interim.sentBefore = bytesSent
        worker.loop.arm(interim, at: worker.loop.now &+ interim.interval)
    }

    /// The keep-alive that can be sent now, if any.
    private func keepAliveBytes(sentBefore: Int) -> StaticString? {
        // The response head may be in the output buffer, but none of it has been sent.
        if answer != .body || (bytesSent == 0 && !stream.output.isEmpty) { return Self.processing }
        guard respondsWithEvents, isChunked, stream.output.isEmpty, bytesSent == sentBefore else { return nil }
        return Self.comment
    }

    /// An HTTP chunk that holds an empty event-stream comment.
    private static let comment: StaticString = "3\r\n:\n\n\r\n"

    /// Sends one interim response now.
    public func sendInterim() async throws(TransportError) {
        precondition(answer == .none, "an interim response must precede the final response")
        stream.output.append(Self.processing)
        try await stream.flush()
    }

    private static let processing: StaticString = "HTTP/1.1 102 Processing\r\n\r\n"
}

/// The `Date` field (RFC 9110 §6.6.1), rendered once a second.
final class DateHeaderCache {
    private var second: Int = -1
    private var bytes: [UInt8] = []

    func append(to buffer: inout ByteBuffer) {
        let now = time(nil)
        if now != second {
            second = now
            render(now)
        }
        buffer.append(bytes)
    }

    private func render(_ now: Int) {
        var moment = now
        var parts = tm()
        gmtime_r(&moment, &parts)
        var text = [CChar](repeating: 0, count: 64)
        let count = strftime(&text, 64, "Date: %a, %d %b %Y %H:%M:%S GMT\r\n", &parts)
        bytes = text[..<count].map { UInt8(bitPattern: $0) }
    }
}
