import Base
import Glibc

/// A request and its response on a server connection. The object is reused for each request and confined to its worker.
public final class HTTPExchange {
    public let stream: Stream
    public let worker: WorkerContext
    let service: HTTPService

    /// The request as received.
    public let request: RequestBytes
    /// Cancels the work done on the client's behalf.
    public let cancellation: RequestCancellation

    // Request body. Offsets are relative to the start of the stream's input.
    var body = BodyProgress()
    /// The memory of a large body.
    private var reservation: Reservation?
    /// The size of a body that its client may go on sending although it was refused.
    private(set) var refusedBytes = 0

    // Response.
    enum ResponseState { case none, head, body, done }
    var responseState = ResponseState.none
    var isChunked = false
    var omitsBody = false
    var remainingLength = 0
    /// Whether the response is an event stream written in whole events, so that comments can be inserted between them.
    public var respondsWithEvents = false
    /// Per-connection state of a higher layer, preserved across requests.
    public var attachment: AnyObject?
    /// The keep-alive timer; created on first use.
    var keepAliveTimer: KeepAliveTimer?
    /// When a part of the response or a keep-alive was last written, in monotonic nanoseconds.
    var lastSentAt: UInt64 = 0
    /// Whether responses on this connection have a `Date` header. Other nodes do not read it.
    public var sendsDate = true
    /// Whether the connection closes after this response.
    public var closesAfter = false
    /// The response status; 0 until a response is started.
    public internal(set) var status = 0
    /// Response body bytes sent.
    public internal(set) var bytesSent = 0
    /// Whether the response head is committed, so that only its body can follow.
    public var isHeadCommitted: Bool { responseState == .body || responseState == .done }
    /// Monotonic nanoseconds when the head was complete.
    public internal(set) var startedAt: UInt64 = 0

    init(stream: Stream, service: HTTPService, worker: WorkerContext) {
        self.stream = stream
        self.service = service
        self.worker = worker
        request = RequestBytes(stream, service.memory)
        cancellation = RequestCancellation(loop: worker.loop)
        stream.receiver = cancellation
        if stream.peerHungUp { cancellation.receiverLeft() }
    }

    func begin() {
        cancellation.clearInterruption()
        request.head.reset()
        body = BodyProgress()
        request.detachedHead = nil
        responseState = .none
        isChunked = false
        omitsBody = false
        remainingLength = 0
        status = 0
        bytesSent = 0
        respondsWithEvents = false
        startedAt = worker.loop.now
    }

    /// The bytes that the head's ranges point into; valid until the next read from the client.
    public var headBytes: UnsafeRawBufferPointer {
        stream.input.readable
    }

    /// Calls `body` with the head's bytes, also after the request's body was streamed.
    public func withHead<Result>(_ body: (borrowing HTTPHead, UnsafeRawBufferPointer) -> Result) -> Result {
        request.withHead(body)
    }

    public func text(_ name: HTTPFieldName) -> String? { request.text(name) }
    public func texts(_ name: HTTPFieldName) -> [String] { request.texts(name) }
    public func text(named name: StaticString) -> String? { request.text(named: name) }
    public func texts(named name: StaticString) -> [String] { request.texts(named: name) }

    /// The target's path as sent, without the query.
    public func withPath<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        withHead { head, bytes in
            var target = UnsafeRawBufferPointer(rebasing: bytes[head.target])
            if let first = target.first, first != UInt8(ascii: "/"), first != UInt8(ascii: "*") {
                target = Self.afterAuthority(target)
            }
            guard let start = target.baseAddress, let mark = memchr(start, 0x3F, target.count) else { return body(target) }
            return body(UnsafeRawBufferPointer(start: start, count: UnsafeRawPointer(mark) - start))
        }
    }

    public var path: String { withPath { String(decoding: $0, as: UTF8.self) } }

    /// A query parameter, percent-decoded; nil if it is absent or not UTF-8.
    public func query(_ name: String) -> String? { queries(name, atMost: 1).first ?? nil }

    /// All values of a query parameter, percent-decoded, in order; nil for one that is not UTF-8.
    public func queries(_ name: String, atMost limit: Int) -> [String?] {
        withHead { head, bytes in
            let target = bytes[head.target]
            guard let mark = target.firstIndex(of: UInt8(ascii: "?")) else { return [] }
            var values: [String?] = []
            for pair in target[target.index(after: mark)...].split(separator: UInt8(ascii: "&")) where values.count < limit {
                let parts = pair.split(separator: UInt8(ascii: "="), maxSplits: 1, omittingEmptySubsequences: false)
                guard decodePercent(parts[0], plusIsSpace: true) == name else { continue }
                values.append(parts.count == 2 ? decodePercent(parts[1], plusIsSpace: true) : "")
            }
            return values
        }
    }

    /// The path of an absolute-form target (RFC 9112 §3.2.2).
    private static func afterAuthority(_ target: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        var slashes = 0
        for (index, byte) in target.enumerated() where byte == UInt8(ascii: "/") {
            slashes += 1
            if slashes == 3 { return UnsafeRawBufferPointer(rebasing: target[index...]) }
        }
        return UnsafeRawBufferPointer(rebasing: target[target.count...])
    }

    /// Whether the client is known to have disconnected.
    public var clientIsGone: Bool { cancellation.receiverIsGone }
}

/// How far a request's body has been read.
struct BodyProgress {
    enum Framing { case unknown, length(Int), chunked }
    var framing = Framing.unknown
    /// End of the buffered, decoded bytes, which start right after the head.
    var decodedEnd = 0
    /// Where bytes not yet decoded begin.
    var rawStart = 0
    var isComplete = false
    var decoder = ChunkDecoder()
    var sentContinue = false
    /// The body's framing is invalid, so the bytes that follow cannot be read as a request.
    var isBroken = false
}

extension HTTPExchange {
    /// The announced length; nil for a chunked body.
    public var announcedLength: Int? { request.head.isChunked ? nil : request.head.contentLength ?? 0 }

    private func prepareBody() {
        guard case .unknown = body.framing else { return }
        body.decodedEnd = request.head.length
        body.rawStart = request.head.length
        if request.head.isChunked {
            body.framing = .chunked
        } else {
            body.framing = .length(request.head.contentLength ?? 0)
            body.isComplete = (request.head.contentLength ?? 0) == 0
        }
    }

    /// Buffers the whole body and returns its range in `headBytes`.
    ///
    /// - Parameter limit: maximum size in bytes.
    /// - Throws: a status and reason: 413 above the limit, 503 if too many bodies are buffered, 400 for a bad chunk, 408 on timeout, 499 if the
    ///   client disconnected and no response is possible.
    public func readBody(limit: Int) async throws(HTTPSyntaxError) -> Range<Int> {
        while true {
            if let range = try bufferedBody(limit: limit) { return range }
            if stream.input.spareCapacity == 0 { try growForBody(limit: limit) }
            try await receive(1)
        }
    }

    /// Makes room for more of the body. Memory is charged as the body arrives, so announcing a large one reserves nothing.
    private func growForBody(limit: Int) throws(HTTPSyntaxError) {
        let received = stream.input.count - request.head.length
        let size = min(max(grownCapacity(for: received), MemoryAccount.freeBytes), announcedLength ?? .max)
        try reserve(min(size, limit), of: announcedLength ?? limit)
        stream.input.reserveCapacity(request.head.length + size)
    }

    /// Like `readBody`, but returns nil instead of waiting for more of the body.
    public func bufferedBody(limit: Int) throws(HTTPSyntaxError) -> Range<Int>? {
        prepareBody()
        if case .length(let length) = body.framing {
            guard length <= limit else { throw tooLarge(limit) }
            guard stream.input.count >= request.head.length + length else { return nil }
            body.decodedEnd = request.head.length + length
            body.rawStart = body.decodedEnd
            body.isComplete = true
        } else {
            try decodeBuffered(limit: limit)
        }
        return body.isComplete ? request.head.length..<body.decodedEnd : nil
    }

    /// Reserves the memory for `replaceBody`: twice the size, since the new body is made elsewhere first.
    ///
    /// - Throws: as `readBody` does.
    public func reserveBody(size: Int, limit: Int) throws(HTTPSyntaxError) {
        guard size <= limit else { throw tooLarge(limit) }
        try reserve(max(size * 2, body.rawStart), of: 0)
    }

    /// Puts other bytes in the place of the body that `readBody` has returned, and returns their range.
    public func replaceBody(with bytes: [UInt8]) throws(HTTPSyntaxError) -> Range<Int> {
        guard stream.input.count == body.rawStart else {
            throw HTTPSyntaxError(status: 400, reason: "no request may follow this one before its response")
        }
        stream.input.removeLast(stream.input.count - request.head.length)
        stream.input.reserveCapacity(request.head.length + bytes.count)
        stream.input.append(bytes)
        (body.decodedEnd, body.rawStart) = (stream.input.count, stream.input.count)
        try? reservation?.resize(to: stream.input.capacity)
        return request.head.length..<body.decodedEnd
    }

    /// If the response comes before the whole body, lets the client finish sending. It reads the response only then.
    ///
    /// - Parameter limit: the largest body that is waited for.
    public func expectWholeBody(limit: Int) {
        refusedBytes = request.head.expectsContinue ? 0 : min(request.head.contentLength ?? 0, limit)
    }

    private func decode(_ bytes: UnsafeRawBufferPointer) throws(HTTPSyntaxError) -> ChunkDecoder.Step {
        do throws(HTTPSyntaxError) {
            return try body.decoder.step(bytes)
        } catch {
            body.isBroken = true
            throw error
        }
    }

    /// Decodes the received chunks and compacts their data right after the head.
    private func decodeBuffered(limit: Int) throws(HTTPSyntaxError) {
        while !body.isComplete, body.rawStart < stream.input.count {
            let raw = stream.input.readable
            let step = try decode(UnsafeRawBufferPointer(rebasing: raw[body.rawStart...]))
            if !step.data.isEmpty {
                guard body.decodedEnd - request.head.length + step.data.count <= limit else { throw tooLarge(limit) }
                let bytes = stream.input.mutableReadable
                if let base = bytes.baseAddress {
                    memmove(base + body.decodedEnd, base + body.rawStart + step.data.lowerBound, step.data.count)
                }
                body.decodedEnd += step.data.count
            }
            body.rawStart += step.consumed
            body.isComplete = step.finished
        }
        guard !body.isComplete else { return }
        // Only framing follows the decoded bytes.
        stream.input.removeLast(stream.input.count - body.decodedEnd)
        body.rawStart = body.decodedEnd
    }

    /// The next body chunk for handlers that stream, or nil at the end. Valid until the next call.
    ///
    /// - Parameters:
    ///   - limit: maximum size of the whole body, in bytes.
    ///   - timeout: nanoseconds to wait for the chunk; if nil, the listener's body timeout.
    public func nextBodyPart(limit: Int, timeout: UInt64? = nil) async throws(HTTPSyntaxError) -> UnsafeRawBufferPointer? {
        if request.detachedHead == nil {
            prepareBody()
            request.detachedHead = Array(stream.input.readable[..<request.head.length])
            stream.input.consume(request.head.length)
            body.decodedEnd = 0
            body.rawStart = 0
        }
        stream.input.consume(body.rawStart)
        body.rawStart = 0
        while !body.isComplete {
            if stream.input.isEmpty { try await receive(16_384, timeout: timeout) }
            switch body.framing {
            case .length(let left):
                let taken = min(left, stream.input.count)
                body.decodedEnd += taken
                body.rawStart = taken
                body.framing = .length(left - taken)
                body.isComplete = left == taken
                guard body.decodedEnd <= limit else { throw tooLarge(limit) }
                return UnsafeRawBufferPointer(rebasing: stream.input.readable[..<taken])
            default:
                let step = try decode(stream.input.readable)
                body.isComplete = step.finished
                if step.data.isEmpty {
                    stream.input.consume(step.consumed)
                    continue
                }
                body.rawStart = step.consumed
                body.decodedEnd += step.data.count
                guard body.decodedEnd <= limit else { throw tooLarge(limit) }
                return UnsafeRawBufferPointer(rebasing: stream.input.readable[step.data])
            }
        }
        return nil
    }

    /// Reads more from the client, first sending `100 Continue` if the client expects it.
    private func receive(_ wanted: Int, timeout: UInt64? = nil) async throws(HTTPSyntaxError) {
        do throws(TransportError) {
            if request.head.expectsContinue { try await sendContinue() }
            stream.readDeadline = worker.loop.now &+ (timeout ?? service.timeouts.body)
            defer { stream.readDeadline = .max }
            if try await stream.fill(wanted) == 0 { throw TransportError.endOfStream }
        } catch {
            if error.code == .timedOut {
                throw HTTPSyntaxError(status: 408, reason: "the request body did not arrive in time")
            }
            throw HTTPSyntaxError(status: 499, reason: "the client went away while sending its body")
        }
    }

    private func tooLarge(_ limit: Int) -> HTTPSyntaxError {
        HTTPSyntaxError(status: 413, reason: "the request body is larger than the \(limit) bytes allowed here")
    }

    /// - Parameter total: the size that the body may reach.
    private func reserve(_ bytes: Int, of total: Int) throws(HTTPSyntaxError) {
        guard bytes > MemoryAccount.freeBytes else { return }
        let held = reservation ?? Reservation(request.memory)
        reservation = held
        do throws(MemoryShortage) { try held.resize(to: bytes) } catch {
            refusedBytes = total
            throw HTTPSyntaxError(status: error.status, reason: error.message)
        }
    }

    /// An unread body up to this size is drained after the response, so that the connection can be reused.
    private static let maxDrainBytes = 65_536

    /// Whether the rest of the request body can be drained. If not, the connection must close.
    var canDrain: Bool {
        prepareBody()
        if body.isComplete { return true }
        guard !body.isBroken, request.detachedHead == nil, case .length(let length) = body.framing else { return false }
        return length <= Self.maxDrainBytes && (!request.head.expectsContinue || body.sentContinue)
    }

    enum Finish { case next, close, closeLingering }

    /// Ends the exchange: ensures that a response was sent and positions the input at the next request.
    @inline(__always)
    func finish() async -> Finish {
        reservation = nil
        request.endAccount()
        stopKeepAlives()
        guard stream.isOpen, responseState == .done, body.isComplete else { return await finishIncomplete() }
        return skipRequest()
    }

    @inline(never)
    private func finishIncomplete() async -> Finish {
        guard stream.isOpen else { return .close }
        if responseState == .none {
            closesAfter = true
            await respond(status: 500, contentType: "text/plain", body: "the handler produced no response\n")
        }
        guard responseState == .done else { return .close }
        prepareBody()
        if !body.isComplete {
            guard !closesAfter, canDrain, (try? await readBody(limit: Self.maxDrainBytes)) != nil else {
                return .closeLingering
            }
        }
        return skipRequest()
    }

    private func skipRequest() -> Finish {
        if closesAfter { return stream.input.count > body.rawStart ? .closeLingering : .close }
        stream.input.consume(body.rawStart)
        // A pipelined request must not keep the memory of a large body.
        if body.rawStart > MemoryAccount.freeBytes { stream.input.shrinkToFit() }
        return .next
    }

    /// Stops reading ahead, because the client may end TLS after our `101` and continue with raw bytes. Call this while the client is waiting for
    /// the response.
    public func prepareToSwitch() { stream.stopReadingAhead() }

    /// Ends HTTP on this connection and completes the exchange: responds with `101`, shuts down TLS cleanly and returns the socket.
    ///
    /// - Parameter deadline: monotonic nanoseconds.
    /// - Throws: if the client disconnected or did not wait for the response. The connection is then closed.
    public func switchToRaw(deadline: UInt64) async throws(TransportError) -> OwnedSocket {
        try await switchProtocols(to: "meshnode-raw", endingTLSBy: deadline)
    }

    /// Ends HTTP on this connection with `101` and returns the socket with its TLS session, so that this side can send the requests.
    public func reverseRoles() async throws(TransportError) -> OwnedSocket {
        try await switchProtocols(to: "meshnode-reverse", endingTLSBy: nil)
    }

    private func switchProtocols(to name: String, endingTLSBy deadline: UInt64?) async throws(TransportError) -> OwnedSocket
    {
        precondition(responseState == .none, "an exchange has one response")
        do throws(TransportError) {
            guard request.head.contentLength ?? 0 == 0, !request.head.isChunked, stream.input.count == request.head.length
            else {
                throw TransportError(.protocolViolation, "an upgrade request must not have a body")
            }
            stream.input.consume(request.head.length)
            status = 101
            responseState = .done
            closesAfter = true
            stream.output.append("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: \(name)\r\n\r\n")
            try await stream.flush()
            if let deadline { try await stream.endTLS(deadline: deadline) }
            guard let socket = stream.release(keepingTLS: deadline == nil) else { throw TransportError.connectionLost }
            return socket
        } catch {
            stream.close()
            throw error
        }
    }
}
