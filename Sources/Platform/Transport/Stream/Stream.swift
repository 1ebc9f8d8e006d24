import CLinux
import Glibc

/// A TCP connection, plain or TLS, on one loop: buffered reading and writing with deadlines.
///
/// It is independent of HTTP and of which side dialed, and is confined to its worker. A wait ends with data, end of stream, a deadline or `fail`.
/// At most one task may wait to read, and one to write.
public final class Stream: Source {
    let loop: Loop
    /// Bytes received and not yet consumed.
    public var input = ByteBuffer()
    /// Bytes to be sent by the next `flush`.
    public var output = ByteBuffer()

    var canRead = true
    var canWrite = true
    /// The peer will send no more, or the connection is gone.
    public internal(set) var peerHungUp = false
    public private(set) var isOpen = true
    private(set) var failure: TransportError?
    /// Whether a `flush` is waiting for the socket, so that part of its data may already be sent.
    var isWriting = false
    /// Set by each read that brings bytes, and cleared by `ConnectionWatch`.
    var didReceive = false
    /// Whether TCP probes a silent peer at short intervals.
    var isProbing = false

    /// The state of the output that `flushSoon` left to the loop.
    private enum DeferredOutput {
        case none
        /// The loop has not tried to send it yet.
        case due
        /// The socket did not take all of it, so the task must send the rest.
        case blocked
    }

    private var deferred = DeferredOutput.none
    /// The buffer space that a waiting `fill` wants, or 0 if none is waiting; and the number of bytes that the loop has read for it.
    private var wantedBytes: Int32 = 0
    private var prefetched: Int32?
    /// Bytes received since the owner last waited or yielded.
    private var burstBytes: Int32 = 0

    var readWaiter: UnsafeContinuation<Void, Never>?
    var writeWaiter: UnsafeContinuation<Void, Never>?
    /// Reads directly from the loop on behalf of the waiting task.
    unowned(unsafe) var forwarder: HTTPClientConnection?
    var timedOutReading = false
    var timedOutWriting = false
    var writeDeadline = UInt64.max
    /// The other of two streams that one task waits on.
    unowned(unsafe) var pairedStream: Stream?

    /// Monotonic nanoseconds after which a wait for data ends with `.timedOut`; the owner sets it.
    public var readDeadline = UInt64.max
    /// Nanoseconds that a full socket may block a `flush`.
    public var writeTimeout: UInt64 = 60_000_000_000

    /// Cancels the work done on behalf of this stream's peer, if there is any.
    public var receiver: RequestCancellation?
    /// Called once if the peer disconnects while the owner is waiting on something other than a stream.
    public var hangUpAction: (() -> Void)?

    var tls: TLSSession?
    /// The peer's authenticated identity from before `endTLS`.
    var formerPeer: (any Sendable)?

    /// Takes over an open non-blocking socket.
    public init?(descriptor: Int32, loop: Loop) {
        self.loop = loop
        super.init(descriptor: descriptor)
        _ = mesh_setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NODELAY, 1)
        guard loop.add(self, events: MESH_EPOLLIN | MESH_EPOLLOUT | MESH_EPOLLRDHUP | MESH_EPOLLET) else {
            Glibc.close(descriptor)
            isOpen = false
            return nil
        }
    }

    deinit {
        if isOpen { Glibc.close(descriptor) }
    }

    public var remoteAddress: SocketAddress? { SocketAddress.of(descriptor, remote: true) }
    public var localAddress: SocketAddress? { SocketAddress.of(descriptor, remote: false) }
    /// Monotonic nanoseconds as of the loop's last wake.
    public var now: UInt64 { loop.now }
    public var isSecure: Bool { tls != nil }

    // MARK: Loop events

    override func ready(_ events: UInt32) {
        if events & (MESH_EPOLLRDHUP | MESH_EPOLLHUP | MESH_EPOLLERR) != 0, !peerHungUp {
            peerHungUp = true
            peerLeft()
        }
        if events & ~MESH_EPOLLOUT != 0 {
            canRead = true
            if readWaiter != nil, forwarder?.forwardReceived() != true {
                prefetch()
                wakeReader()
            }
        }
        if events & ~MESH_EPOLLIN != 0 {
            canWrite = true
            wakeWriter()
        }
    }

    /// Reads for a waiting `fill`, so that the loop makes the system calls of all ready streams before any of their tasks runs.
    private func prefetch() {
        guard wantedBytes > 0, !peerHungUp else { return }
        do throws(TransportError) { prefetched = try fillNow(Int(wantedBytes)).map(Int32.init) } catch { fail(error) }
    }

    override func expired() {
        let now = loop.now
        if readWaiter != nil, readDeadline <= now {
            timedOutReading = true
            wakeReader()
        }
        if writeWaiter != nil, writeDeadline <= now {
            timedOutWriting = true
            wakeWriter()
        }
        rearm()
    }

    private func wakeReader() {
        guard let waiter = readWaiter else { return }
        readWaiter = nil
        if let pairedStream {
            pairedStream.readWaiter = nil
            pairedStream.pairedStream = nil
            self.pairedStream = nil
        }
        waiter.resume()
    }

    private func wakeWriter() {
        guard let waiter = writeWaiter else { return }
        writeWaiter = nil
        waiter.resume()
    }

    /// Arms the timer for the earliest deadline of the pending waits.
    func rearm() {
        let earliest = min(readWaiter == nil ? .max : readDeadline, writeWaiter == nil ? .max : writeDeadline)
        if earliest != .max { loop.arm(self, at: earliest) }
    }

    // MARK: Closing

    private func peerLeft() {
        receiver?.receiverLeft()
        if let action = hangUpAction {
            hangUpAction = nil
            action()
        }
    }

    /// Fails all pending and future operations. The owner must still call `close`.
    public func fail(_ error: TransportError) {
        sendDeferred()
        guard failure == nil else { return }
        failure = error
        receiver?.receiverLeft()
        wakeReader()
        wakeWriter()
    }

    /// Whether `fail` was called, leaving the stream unusable.
    public var hasFailed: Bool { failure != nil }

    func checkOpen() throws(TransportError) {
        if let failure { throw failure }
        guard isOpen else { throw TransportError.connectionLost }
    }

    /// Closes the connection, sending close_notify first if it uses TLS.
    public func close() {
        guard isOpen else { return }
        sendDeferred()
        isOpen = false
        closeSecure()
        loop.authenticatedConnections[ObjectIdentifier(self)] = nil
        loop.remove(self)
        Glibc.close(descriptor)
        input.release()
        output.release()
        hangUpAction = nil
        fail(.connectionLost)
    }

    /// Detaches the socket without closing it; nil if the stream has buffered bytes or is closed.
    ///
    /// - Parameter keepingTLS: whether its TLS session goes with it. Otherwise a stream that has one is not released.
    public func release(keepingTLS: Bool = false) -> OwnedSocket? {
        guard isOpen, failure == nil, tls == nil || keepingTLS, input.isEmpty, output.isEmpty else { return nil }
        isOpen = false
        loop.authenticatedConnections[ObjectIdentifier(self)] = nil
        loop.remove(self)
        let socket = OwnedSocket(descriptor: descriptor, peer: formerPeer, tls: tls)
        tls = nil
        hangUpAction = nil
        fail(.connectionLost)
        return socket
    }
}

/// Reading and writing.
extension Stream {
    /// Maximum bytes per read, so that one fast peer cannot monopolize a loop.
    static let maxReadBytes = 65_536
    /// After this many bytes without a wait, a task yields its loop.
    static let maxBurstBytes = 1 << 20

    /// Reads available bytes into `input`, waiting if there are none. Returns the number added, or 0 at end of stream.
    ///
    /// - Parameter wanted: the minimum buffer space to offer.
    public func fill(_ wanted: Int = 1024) async throws(TransportError) -> Int {
        while true {
            if let received = try takePrefetched(orRead: wanted) {
                if deferred != .none { try await finishFlush() }
                burstBytes &+= Int32(truncatingIfNeeded: received)
                if burstBytes > Self.maxBurstBytes { await yieldAfterReading() }
                return received
            }
            burstBytes = 0
            if deferred == .blocked {
                try await finishFlush()
            } else if tls?.mustSendFirst == true {
                try await waitWritable()
            } else {
                try checkReadDeadline()
                wantedBytes = Int32(clamping: wanted)
                await waitForBytes()
                wantedBytes = 0
            }
        }
    }

    @inline(never)
    private func yieldAfterReading() async {
        burstBytes = 0
        await loop.yield()
    }

    private func takePrefetched(orRead wanted: Int) throws(TransportError) -> Int? {
        guard let received = prefetched.take() else { return try fillNow(wanted) }
        try checkOpen()
        return Int(received)
    }

    /// Reads available bytes into `input` without waiting.
    ///
    /// - Returns: the number of bytes added, 0 at end of stream, or nil if the read would block.
    func fillNow(_ wanted: Int = 1024) throws(TransportError) -> Int? {
        try checkOpen()
        let received: Int?
        if let tls { received = try receiveSecure(tls, wanted) } else { received = canRead ? try receive(wanted) : nil }
        if received != nil { (timedOutReading, didReceive) = (false, true) } else { input.releaseBlock() }
        return received
    }

    private func receive(_ wanted: Int) throws(TransportError) -> Int? {
        let space = input.room(wanted)
        let room = min(space.count, Self.maxReadBytes)
        while true {
            let received = recv(descriptor, space.baseAddress, room, 0)
            if received >= 0 {
                // A short read drained the socket; epoll will report the next byte.
                if received > 0, received < room, !peerHungUp { canRead = false }
                input.commit(received)
                return received
            }
            switch mesh_errno() {
            case EAGAIN:
                canRead = false
                return nil
            case EINTR: continue
            default: throw TransportError(.connectionLost, "receiving failed: \(systemMessage())")
            }
        }
    }

    /// Sends all of `output`.
    @inlinable
    @inline(__always)
    public func flush() async throws(TransportError) {
        while try !flushNow() { try await waitToSend() }
    }

    /// Sends as much of `output` as the socket takes, without waiting.
    ///
    /// - Returns: true if all is sent.
    @usableFromInline
    func flushNow() throws(TransportError) -> Bool {
        while !output.isEmpty {
            guard let sent = try send(output.readable) else { return false }
            output.consume(sent)
        }
        output.releaseBlock()
        return true
    }

    /// Maximum size of output that `flushSoon` takes. An idle socket has room for it.
    static let maxDeferredBytes = 8192

    /// Leaves sending `output` to the loop, which does so for many streams in a row before it waits again. The kernel's code and the program's then
    /// displace each other less often from the processor's caches.
    ///
    /// `output` must stay as it is until `fill` or `finishFlush` has returned. An error fails the stream.
    ///
    /// - Returns: false if the caller must `flush` instead.
    public func flushSoon() -> Bool {
        guard output.count <= Self.maxDeferredBytes, deferred == .none, !peerHungUp, failure == nil else { return false }
        deferred = .due
        loop.sendSoon(self)
        return true
    }

    /// Sends what `flushSoon` has left, as far as the socket takes it.
    func sendDeferred() {
        guard deferred == .due else { return }
        deferred = .none
        do throws(TransportError) {
            guard try !flushNow() else { return }
            deferred = .blocked
            wakeReader()
        } catch { fail(error) }
    }

    /// Returns once the output of `flushSoon` is sent.
    @inline(never)
    func finishFlush() async throws(TransportError) {
        guard deferred != .none else { return }
        deferred = .none
        try await flush()
    }

    /// Sends `output` and then `bytes` without copying them. They must stay valid until this returns.
    public func flush(then bytes: UnsafeRawBufferPointer) async throws(TransportError) {
        try await flush()
        var (position, burstEnd) = (0, min(Self.maxBurstBytes, bytes.count))
        while position < bytes.count {
            if position == burstEnd {
                await yieldWhileWriting()
                burstEnd = min(position + Self.maxBurstBytes, bytes.count)
            } else if let sent = try send(UnsafeRawBufferPointer(rebasing: bytes[position..<burstEnd])) {
                position += sent
            } else {
                try await waitToSend()
            }
        }
    }

    /// Yields the loop in the middle of a message.
    @inline(never)
    func yieldWhileWriting() async {
        isWriting = true
        await loop.yield()
        isWriting = false
    }

    /// Waits after `send` has sent nothing. TLS may have to receive first.
    @usableFromInline
    @inline(never)
    func waitToSend() async throws(TransportError) {
        isWriting = true
        defer { isWriting = false }
        if tls?.mustReceiveFirst == true { try await waitReadable() } else { try await waitWritable() }
    }

    /// - Returns: the number of bytes sent, or nil if the write would block.
    private func send(_ bytes: UnsafeRawBufferPointer) throws(TransportError) -> Int? {
        try checkOpen()
        if let tls { return try sendSecure(tls, bytes) }
        while true {
            let sent = Glibc.send(descriptor, bytes.baseAddress, bytes.count, Int32(MSG_NOSIGNAL))
            if sent >= 0 { return sent }
            switch mesh_errno() {
            case EAGAIN:
                canWrite = false
                return nil
            case EINTR: continue
            default: throw TransportError(.connectionLost, "sending failed: \(systemMessage())")
            }
        }
    }

    /// Whether the socket can accept a small write without blocking.
    var isSocketWritable: Bool {
        var wanted = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        return poll(&wanted, 1, 0) == 1 && wanted.revents & Int16(POLLOUT) != 0
    }

    /// Sends a few bytes immediately, ahead of `output`. Returns false if a write is in progress or the socket did not accept them all; nothing
    /// more may be sent then.
    func sendNow(_ text: StaticString) -> Bool {
        guard isOpen, failure == nil, !isWriting else { return false }
        let bytes = UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount)
        return (try? send(bytes)) == bytes.count
    }

    /// Half-closes the connection and briefly discards incoming data before closing, so that the peer can read our last bytes. Closing a socket
    /// with unread data would reset the connection.
    ///
    /// - Parameter expected: how many more bytes are worth waiting for, because the peer reads only after it has sent them.
    public func closeLingering(expecting expected: Int = 0) async {
        shutDownSecure()
        shutdown(descriptor, Int32(SHUT_WR))
        readDeadline = loop.now &+ (expected > 0 ? 30_000_000_000 : 1_000_000_000)
        var left = expected + 1 << 20
        input.removeAll()
        do {
            while left > 0 {
                let received = try await fill(expected > 0 ? Self.maxReadBytes : 1024)
                if received == 0 { break }
                left -= received
                input.removeAll()
            }
        } catch {}
        close()
    }
}
