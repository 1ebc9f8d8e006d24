import Glibc

/// Receives response body chunks directly from the event loop, without waking the task that reads the response.
public protocol BodyForwarder: AnyObject {
    /// Deadline for the next chunk, in monotonic nanoseconds.
    var nextDeadline: UInt64 { get }
    /// - Parameter part: valid during the call only.
    func forward(_ part: UnsafeRawBufferPointer) -> Forwarding
}

/// The result of offering bytes to a receiver without waiting.
public enum Forwarding {
    case done
    /// The receiver took the bytes, but the task must wait until it has sent them.
    case blocked
    /// The receiver did not take the bytes.
    case declined
}

/// The HTTP client side of a connection, regardless of which side dialed it.
///
/// Write a request to `stream.output`, head first (`startRequest`, `field`, `endFields`), then call `stream.flush()`. Read the response with
/// `readHead` and `nextBodyPart`.
public final class HTTPClientConnection {
    public let stream: Stream
    public let upstream: Upstream
    /// The response head. Its ranges are offsets into `headBytes`.
    public private(set) var head = HTTPHead(.response)
    /// Whether the connection carried an earlier request. If so, a reset before the first byte is the server's idle timeout, not a failure.
    public private(set) var isReused = false
    /// Whether any byte of this response has arrived.
    public private(set) var sawFirstByte = false

    private let generation: UInt64
    private let retireAt: UInt64
    var idleSince: UInt64 = 0
    /// The pool entry that counts this connection; nil if it is not pooled.
    var poolEntry: UpstreamConnections? { didSet { poolEntry?.openCount += 1 } }
    /// The pool's watch, this connection's place in it, and what it knows of the current request.
    var watch: ConnectionWatch?
    var watchIndex = 0
    var liveness = ConnectionWatch.State()

    private enum Body { case none, length(Int), chunked, untilClose, complete }
    private var body = Body.none
    private var decoder = ChunkDecoder()
    /// Bytes at the front of the input that were returned to the caller. The next call consumes them.
    private var handedOut = 0
    private var hasFinalHead = false
    private var forwarder: (any BodyForwarder)?
    /// The input range of a chunk that the forwarder declined.
    private var declined: Range<Int>?

    /// Takes over a connected stream.
    public init(stream: Stream, upstream: Upstream, generation: UInt64 = 1, retireAt: UInt64 = .max) {
        self.stream = stream
        self.upstream = upstream
        self.generation = generation
        self.retireAt = retireAt
    }

    deinit {
        poolEntry?.openCount -= 1
        watch?.remove(at: watchIndex)
    }

    /// - Parameters:
    ///   - generation: the current TLS generation.
    ///   - grace: how many generations older the connection may be.
    func canServe(generation: UInt64, grace: UInt64 = 0, now: UInt64) -> Bool {
        stream.isOpen && !stream.hasFailed && !stream.peerHungUp && stream.input.isEmpty
            && self.generation &+ grace >= generation && now < retireAt
    }

    func belongsTo(generation: UInt64) -> Bool { self.generation == generation }

    /// Resets the state for a new request.
    func begin(isReused: Bool) {
        self.isReused = isReused
        stream.hangUpAction = nil
        stream.didReceive = false
        liveness = ConnectionWatch.State(isInUse: true)
        sawFirstByte = false
        hasFinalHead = false
        handedOut = 0
        declined = nil
        head.reset()
    }

    /// Whether the response was fully read and the server allows keep-alive.
    var isReusable: Bool {
        guard hasFinalHead, head.keepAlive, case .complete = body, stream.input.count == handedOut else { return false }
        consumeHandedOut()
        stream.input.releaseBlock()
        return true
    }

    /// Prepares for another request that must use this very connection. The last response must have been read to its end.
    package func beginNextRequest() throws(TransportError) {
        guard isReusable else { throw TransportError(.connectionLost, "the server has ended the connection") }
        begin(isReused: true)
    }

    private func consumeHandedOut() {
        stream.input.consume(handedOut)
        handedOut = 0
    }

    // MARK: Request

    /// - Parameter host: overrides the `Host` header, for peers that are identified only by certificate.
    public func startRequest(_ method: StaticString, _ target: UnsafeRawBufferPointer, host: StaticString? = nil) {
        stream.output.append(method)
        stream.output.append(" ")
        stream.output.append(target)
        stream.output.append(" HTTP/1.1\r\nHost: ")
        if let host { stream.output.append(host) } else { stream.output.append(upstream.authority) }
        stream.output.append("\r\n")
    }

    public func startRequest(_ method: StaticString, _ target: String, host: StaticString? = nil) {
        var target = target
        target.withUTF8 { startRequest(method, UnsafeRawBufferPointer($0), host: host) }
    }

    public func field(_ name: StaticString, _ value: String) {
        stream.output.append(name)
        stream.output.append(": ")
        stream.output.append(value)
        stream.output.append("\r\n")
    }

    public func field(_ name: StaticString, _ value: UnsafeRawBufferPointer) {
        stream.output.append(name)
        stream.output.append(": ")
        stream.output.append(value)
        stream.output.append("\r\n")
    }

    public func field(_ name: StaticString, _ value: Int) {
        stream.output.append(name)
        stream.output.append(": ")
        stream.output.append(decimal: value)
        stream.output.append("\r\n")
    }

    public func endFields() { stream.output.append("\r\n") }

    // MARK: Response

    public var headBytes: UnsafeRawBufferPointer { stream.input.readable }

    /// Reads the response head, skipping 1xx responses unless asked to stop at them.
    ///
    /// - Parameters:
    ///   - toHead: the request was HEAD, so the response has no body.
    ///   - stopAtContinue: also return on `100 Continue` and `103 Early Hints`.
    ///   - switching: also return on `101`, because an upgrade was requested.
    ///   - interimTimeout: each interim response resets the deadline to this many nanoseconds from now.
    ///   - interim: called for each interim response.
    ///   - deadline: monotonic nanoseconds for the whole head.
    /// - Returns: the status.
    public func readHead(
        toHead: Bool = false, stopAtContinue: Bool = false, switching: Bool = false, interimTimeout: UInt64? = nil,
        interim: () -> Void = {}, deadline: UInt64
    ) async throws(TransportError) -> Int {
        stream.readDeadline = deadline
        defer { stream.readDeadline = .max }
        while true {
            if !stream.input.isEmpty, try parse() {
                if let status = try handleHead(toHead, stopAtContinue, switching) { return status }
                interim()
                if let interimTimeout { stream.readDeadline = stream.now &+ interimTimeout }
                continue
            }
            if try await stream.fill() == 0 { throw prematureCloseError }
            sawFirstByte = true
        }
    }

    /// Processes the response bytes received so far, without waiting.
    ///
    /// - Returns: the status once the head has arrived and, for a successful event stream, the first body byte too; otherwise nil.
    public func firstByteNow() throws(TransportError) -> Int? {
        while !hasFinalHead {
            if !stream.input.isEmpty, try parse() {
                _ = try handleHead(false, false, false)
                continue
            }
            guard let received = try stream.fillNow() else { return nil }
            if received == 0 { throw prematureCloseError }
            sawFirstByte = true
        }
        guard head.status == 200, isEventStream else { return head.status }
        while mustWait {
            guard let received = try stream.fillNow() else { return nil }
            // `nextBodyPart` decides whether the end of the stream is an error.
            if received == 0 { break }
        }
        return head.status
    }

    /// Whether the response's content type starts with `text/event-stream`.
    public var isEventStream: Bool {
        guard let range = head.first(.contentType) else { return false }
        return equalsFolded(UnsafeRawBufferPointer(rebasing: headBytes[range].prefix(17)), "text/event-stream")
    }

    private var prematureCloseError: TransportError {
        sawFirstByte
            ? TransportError(.connectionLost, "the server closed the connection before the end of the response headers")
            : .endOfStream
    }

    /// Handles a parsed head. Returns the status, or nil for an interim response that another head will follow.
    private func handleHead(
        _ toHead: Bool, _ stopAtContinue: Bool, _ switching: Bool
    ) throws(TransportError) -> Int? {
        let status = head.status
        if status >= 200 {
            hasFinalHead = true
            startBody(toHead: toHead)
            return status
        }
        guard status != 101 || switching else {
            throw TransportError(.protocolViolation, "the server switched protocols without an upgrade request")
        }
        stream.input.consume(head.length)
        head.reset()
        // An interim response does not count as the first byte of the response.
        sawFirstByte = !stream.input.isEmpty
        return status == 101 || (stopAtContinue && (status == 100 || HTTPExchange.Notice(rawValue: status) != nil))
            ? status : nil
    }

    private func parse() throws(TransportError) -> Bool {
        do throws(HTTPSyntaxError) {
            return try head.parse(stream.input.readable, limits: HTTPLimits())
        } catch {
            throw TransportError(.protocolViolation, "the server's response is not HTTP: \(error.reason)")
        }
    }

    private func startBody(toHead: Bool) {
        handedOut = head.length
        if toHead || head.status == 204 || head.status == 304 {
            body = .complete
        } else if head.isChunked {
            decoder.reset()
            body = .chunked
        } else if let length = head.contentLength {
            body = length == 0 ? .complete : .length(length)
        } else {
            body = .untilClose
        }
    }

    /// The body length, if the server declared it.
    public var announcedLength: Int? {
        switch body {
        case .length(let length): length
        case .complete: 0
        default: nil
        }
    }

    /// True when `nextBodyPart` would have to wait.
    public var mustWait: Bool {
        if case .complete = body { return false }
        return stream.input.count == handedOut
    }

    /// The next body chunk, or nil at the end. The chunk is valid until the next call, and calling this invalidates the head.
    ///
    /// - Parameter deadline: monotonic nanoseconds for this chunk.
    public func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer? {
        if let range = declined {
            declined = nil
            return UnsafeRawBufferPointer(rebasing: stream.input.readable[range])
        }
        while true {
            consumeHandedOut()
            if case .complete = body { return nil }
            if stream.input.isEmpty {
                stream.readDeadline = deadline
                defer { stream.readDeadline = .max }
                if try await stream.fill(stream.canRead ? Self.burstBytes : 1) == 0 {
                    guard case .untilClose = body else {
                        throw TransportError(
                            .connectionLost, "the server closed the connection before the end of the response")
                    }
                    body = .complete
                    return nil
                }
            }
            if let range = try take() { return UnsafeRawBufferPointer(rebasing: stream.input.readable[range]) }
        }
    }

    /// The whole body, if it has a declared length of at most `limit` bytes and has arrived. It is valid until the connection is released, and
    /// calling this invalidates the head.
    public func takeCompleteBody(limit: Int) -> UnsafeRawBufferPointer? {
        guard case .length(let length) = body, length == head.contentLength, length <= limit,
            stream.input.count - handedOut >= length
        else { return nil }
        consumeHandedOut()
        (handedOut, body) = (length, .complete)
        return UnsafeRawBufferPointer(rebasing: stream.input.readable[..<length])
    }

    /// Read size for a body that arrives faster than it is consumed.
    private static let burstBytes = 16_384

    /// Passes body chunks to `forwarder` as they arrive, without waking this task for each one. Returns when the forwarder blocks or declines a
    /// chunk, or when the body ends, fails or times out. `nextBodyPart` continues from there.
    public func forward(to forwarder: any BodyForwarder) async {
        self.forwarder = forwarder
        stream.forwarder = self
        if declined == nil, forwardReceived() { await stream.waitForBytes() }
        stream.forwarder = nil
        stream.readDeadline = .max
        self.forwarder = nil
    }

    /// - Returns: true if all received data was forwarded and more is expected.
    func forwardReceived() -> Bool {
        guard let forwarder else { return false }
        var wanted = 1
        var isProgress = stream.readDeadline == .max
        do throws(TransportError) {
            while true {
                consumeHandedOut()
                if case .complete = body { return false }
                if stream.input.isEmpty {
                    guard let received = try stream.fillNow(wanted) else { break }
                    if received == 0 { return false }
                    wanted = Self.burstBytes
                }
                guard let range = try take() else { continue }
                isProgress = true
                let result = forwarder.forward(UnsafeRawBufferPointer(rebasing: stream.input.readable[range]))
                if result == .declined { declined = range }
                if result != .done { return false }
            }
        } catch {
            // `nextBodyPart` throws it.
            handedOut = stream.input.count
            stream.fail(error)
            return false
        }
        stream.input.release()
        if isProgress { stream.readDeadline = forwarder.nextDeadline }
        return stream.tls?.mustSendFirst != true
    }

    /// The range of the input that is body data; nil if the input was only framing.
    private func take() throws(TransportError) -> Range<Int>? {
        switch body {
        case .none, .complete: return nil
        case .length(let left):
            let taken = min(left, stream.input.count)
            handedOut = taken
            body = taken == left ? .complete : .length(left - taken)
            return 0..<taken
        case .untilClose:
            handedOut = stream.input.count
            return 0..<handedOut
        case .chunked: return try takeChunks()
        }
    }

    /// Compacts the data of all received chunks, so that it is forwarded in one piece.
    private func takeChunks() throws(TransportError) -> Range<Int>? {
        let bytes = stream.input.mutableReadable
        guard let base = bytes.baseAddress else { return nil }
        var data: Range<Int>?
        while handedOut < bytes.count {
            let before = decoder
            let step: ChunkDecoder.Step
            do throws(HTTPSyntaxError) {
                step = try decoder.step(UnsafeRawBufferPointer(rebasing: bytes[handedOut...]))
            } catch {
                guard data != nil else {
                    throw TransportError(.protocolViolation, "the server's response is not HTTP: \(error.reason)")
                }
                // Return the valid data first. The next call hits the error again.
                decoder = before
                break
            }
            let start = handedOut + step.data.lowerBound
            if let held = data {
                memmove(base + held.upperBound, base + start, step.data.count)
                data = held.lowerBound..<held.upperBound + step.data.count
            } else if !step.data.isEmpty {
                data = start..<start + step.data.count
            }
            handedOut += step.consumed
            if step.finished {
                body = .complete
                break
            }
        }
        return data
    }
}

extension HTTPClientConnection {
    /// Forwards a header from another message unchanged.
    public func field(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
        stream.output.append(name)
        stream.output.append(": ")
        stream.output.append(value)
        stream.output.append("\r\n")
    }
}
