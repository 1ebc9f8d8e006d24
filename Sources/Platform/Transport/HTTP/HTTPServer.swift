import Base
import CLinux
import Glibc

/// Handles requests on the connection's worker. It must send a response on every code path.
public protocol HTTPHandler: Sendable {
    func handle(_ exchange: HTTPExchange) async
    /// Reports, for logging, a connection that failed before HTTP: a failed TLS handshake or a rejected peer.
    func refused(_ error: TransportError, from address: SocketAddress?)
}

/// The HTTP server side of a connection, regardless of which side dialed it.
final class HTTPServerConnection {
    private let stream: Stream
    let service: HTTPService
    private let exchange: HTTPExchange
    private let worker: WorkerContext
    private var isIdle = true
    private var usedAt: UInt64
    var isDraining = false
    /// The TLS generation of the certificate that this connection was established with.
    private var generation: UInt64 = 0

    init(stream: Stream, service: HTTPService, worker: WorkerContext) {
        self.stream = stream
        self.service = service
        self.worker = worker
        usedAt = worker.loop.now
        exchange = HTTPExchange(stream: stream, service: service, worker: worker)
        stream.writeTimeout = service.timeouts.write
    }

    /// Serves requests until one side ends the connection.
    func run(handshakes: HandshakeQueue) async {
        // The attachment may retain the exchange.
        defer { exchange.attachment = nil }
        guard await accept(handshakes: handshakes) else { return }
        while await serveOne() {}
        stream.close()
    }

    /// Checks the client's address and completes the TLS handshake. Returns false if the connection was closed instead.
    @inline(never)
    private func accept(handshakes: HandshakeQueue) async -> Bool {
        let security = service.secured.current
        generation = security.generation
        // Get the address now: the kernel only reports it while the peer is connected.
        let address = service.admits == nil && security.tls == nil ? nil : stream.remoteAddress
        if let admits = service.admits, address.map({ !admits($0) }) ?? true {
            stream.close()
            service.handler.refused(
                TransportError(.limitExceeded, "connections from this address are not allowed"), from: address)
            return false
        }
        if let tls = security.tls {
            let deadline = worker.loop.now &+ service.timeouts.head
            do throws(TransportError) {
                if let policy = service.plainHTTP, try await stream.beginsWithHTTP(deadline: deadline) {
                    if let address, policy.isServed(address) { return true }
                    await refuse(by: policy.refusal)
                    return false
                }
                try await stream.startTLS(tls, queue: handshakes, deadline: deadline)
            } catch {
                stream.close()
                service.handler.refused(error, from: address)
                return false
            }
        }
        return true
    }

    /// Has a handler answer one request, and closes the connection.
    private func refuse(by handler: any HTTPHandler) async {
        exchange.begin()
        exchange.closesAfter = true
        if (try? await readHead()) == true {
            await handler.handle(exchange)
            try? await stream.finishFlush()
        }
        await stream.closeLingering()
    }

    /// Closes a busy connection after its request, and an idle one now or after one more request that may be in transit.
    ///
    /// - Returns: whether the connection is idle and may still deliver a request.
    func drain() -> Bool {
        isDraining = true
        exchange.closesAfter = true
        guard isIdle else { return false }
        guard service.timeouts.drainGrace > 0 else {
            stream.fail(.cancelled)
            return false
        }
        stream.readDeadline = min(stream.readDeadline, worker.loop.now &+ service.timeouts.drainGrace)
        stream.rearm()
        return true
    }

    /// When this client connection became idle; `.max` during a request and for connections from other nodes.
    var idleSince: UInt64 { isIdle && stream.failure == nil && stream.peerIdentity == nil ? usedAt : .max }

    /// The request that is being handled, if any.
    var openExchange: HTTPExchange? { isIdle ? nil : exchange }

    func closeIfIdle() -> Bool {
        guard idleSince != .max else { return false }
        stream.fail(.cancelled)
        return true
    }

    /// Serves one request. Returns false if the connection must close.
    @inline(__always)
    private func serveOne() async -> Bool {
        exchange.begin()
        exchange.closesAfter = isDraining
        do throws(HTTPSyntaxError) {
            guard try await readHead() else { return false }
        } catch {
            // The end of this request is unknown, so no further bytes may be parsed as a request.
            await exchange.refuse(error)
            await stream.closeLingering()
            return false
        }
        isIdle = false
        exchange.startedAt = worker.loop.now
        exchange.lastSentAt = exchange.startedAt
        // Our certificate was renewed, so make the client reconnect for further requests.
        if generation != service.secured.generation { exchange.closesAfter = true }
        if service.isCrowded { exchange.closesAfter = true }
        await service.handler.handle(exchange)
        isIdle = true
        usedAt = worker.loop.now
        let finish = await exchange.finish()
        if finish == .next { return true }
        try? await stream.finishFlush()
        if finish == .closeLingering { await stream.closeLingering(expecting: exchange.refusedBytes) }
        return false
    }

    /// Returns false if the connection closed cleanly before a request.
    private func readHead() async throws(HTTPSyntaxError) -> Bool {
        let idle = service.timeouts.idle
        stream.readDeadline = worker.loop.now &+ (isDraining ? min(idle, service.timeouts.drainGrace) : idle)
        var sawFirstByte = false
        while true {
            if !stream.input.isEmpty {
                if try exchange.request.head.parse(stream.input.readable, limits: service.limits) { return true }
                if !sawFirstByte {
                    sawFirstByte = true
                    stream.readDeadline = worker.loop.now &+ service.timeouts.head
                }
            }
            do throws(TransportError) {
                if try await stream.fill() == 0 { return false }
            } catch {
                if error.code == .timedOut, sawFirstByte {
                    throw HTTPSyntaxError(status: 408, reason: "the request head did not arrive in time")
                }
                return false
            }
        }
    }
}

// MARK: - Writing the response

/// How the end of a response body is signaled.
public enum ResponseFraming: Sendable {
    case length(Int)
    /// Chunked for HTTP/1.1, ended by closing for HTTP/1.0.
    case streamed
}

extension HTTPExchange {
    /// Starts a response with the status line and `Date`. Follow with calls to `field`, then `endFields`.
    public func startResponse(_ status: Int) {
        precondition(responseState == .none, "an exchange has one response")
        self.status = status
        responseState = .head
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
        precondition(responseState == .head, "only a response whose head is open can be retracted")
        stream.output.removeAll()
        responseState = .none
        status = 0
        respondsWithEvents = false
    }

    /// Ends the head without sending it. The first `write` or `finishResponse` sends it.
    public func endFields(_ framing: ResponseFraming) {
        precondition(responseState == .head, "the response head is not open")
        let hasNoBody = status == 204 || status == 304 || status < 200
        if !request.head.keepAlive || !canDrain { closesAfter = true }
        switch framing {
        case .length(let length):
            remainingLength = length
            if !hasNoBody { field("Content-Length", length) }
        case .streamed:
            remainingLength = -1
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
        responseState = .body
    }

    /// Sends the head and what was written so far.
    public func flush() async throws(TransportError) {
        try await stream.flush()
    }

    /// Sends a body chunk immediately. Applies backpressure by returning only once the kernel has accepted it.
    public func write(_ bytes: UnsafeRawBufferPointer) async throws(TransportError) {
        if bytes.count <= Self.maxCopiedBytes || omitsBody {
            append(bytes)
        } else {
            beginPiece(bytes.count)
            try await stream.flush(then: bytes)
            endPiece()
        }
        try await stream.flush()
    }

    /// Chunks up to this size are copied to the output buffer; larger ones are sent in place.
    private static let maxCopiedBytes = 16_384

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
        // Copied into the output, a piece at a time: an array's storage cannot be pointed to across a suspension.
        var rest = bytes[...]
        while true {
            rest.prefix(Stream.maxBurstBytes).withUnsafeBytes { append($0) }
            rest = rest.dropFirst(Stream.maxBurstBytes)
            try await stream.flush()
            if rest.isEmpty { return }
            await stream.yieldWhileWriting()
        }
    }

    private func append(_ bytes: UnsafeRawBufferPointer) {
        guard !bytes.isEmpty, !omitsBody else { return }
        beginPiece(bytes.count)
        stream.output.append(bytes)
        endPiece()
    }

    private func beginPiece(_ count: Int) {
        precondition(responseState == .body, "the response body is not open")
        bytesSent += count
        lastSentAt = stream.now
        if isChunked {
            stream.output.append(hexadecimal: count)
            stream.output.append("\r\n")
        } else if remainingLength >= 0 {
            precondition(count <= remainingLength, "more body than announced")
            remainingLength -= count
        }
    }

    private func endPiece() {
        if isChunked { stream.output.append("\r\n") }
    }

    /// Ends the body and flushes it. If a body is left unfinished, the connection closes so that the client sees the truncation.
    public func finishResponse() async throws(TransportError) {
        precondition(responseState == .body, "the response body is not open")
        if isChunked { stream.output.append("0\r\n\r\n") }
        try await stream.flush()
        if remainingLength <= 0 || omitsBody { responseState = .done }
    }

    public func finishNow(body: UnsafeRawBufferPointer) -> Forwarding {
        guard body.count <= Self.maxCopiedBytes, body.count == remainingLength else { return .declined }
        append(body)
        // Reading the next request completes the flush, so that must be what comes next.
        let awaitsRequest = !closesAfter && self.body.isComplete && stream.input.count == self.body.rawStart
        guard awaitsRequest && stream.flushSoon() || flushNow() else { return .blocked }
        responseState = .done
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

    /// Sends a minimal response, for frequent messages between nodes: no reason phrase (RFC 9112 §4), no `Content-Type`, and no `Date`, since
    /// nothing caches it. An empty body is sent as `204` without a length.
    ///
    /// The head is 17 bytes for an empty body, 36 for a body under 10 bytes, and one more for each further digit of the length.
    ///
    /// - Parameter status: defaults to 200, or 204 for an empty body.
    public func respondTersely(_ body: [UInt8], status: Int? = nil) async {
        precondition(responseState == .none, "an exchange has one response")
        self.status = status ?? (body.isEmpty ? 204 : 200)
        responseState = .head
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
        case 426: " Upgrade Required\r\n"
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
        bytes = Array("Date: \(Timestamp.httpDate(seconds: UInt64(clamping: now)))\r\n".utf8)
    }
}
