import CLinux
import Glibc
import Synchronization

/// Joins two raw connections and copies bytes both ways without inspecting them. Backpressure and half-close are propagated.
///
/// Confined to one loop. It buffers only for a slow peer, at most one chunk per direction.
public final class Splice {
    private let loop: Loop
    private let first: SpliceEnd
    private let second: SpliceEnd
    private var waiter: UnsafeContinuation<Void, Never>?
    private var isAwake = true
    private var failure: TransportError?
    private var lastTrafficAt: UInt64
    private let idleLimit: UInt64
    private let count: (Int) -> Void

    /// Maximum chunks copied before yielding to other connections.
    private static let maxChunksPerTurn = 16

    /// - Parameters:
    ///   - idleLimit: nanoseconds without traffic in either direction after which both connections are closed.
    ///   - count: called with the number of bytes copied.
    /// - Returns: nil if a socket was already taken or the loop is full.
    public init?(
        _ first: OwnedSocket, _ second: OwnedSocket, on loop: Loop, idleLimit: UInt64, count: @escaping (Int) -> Void
    ) {
        guard let one = SpliceEnd(first, loop: loop) else { return nil }
        guard let other = SpliceEnd(second, loop: loop) else {
            one.close()
            return nil
        }
        self.loop = loop
        self.first = one
        self.second = other
        self.idleLimit = idleLimit
        self.count = count
        lastTrafficAt = loop.now
        one.splice = self
        other.splice = self
    }

    /// Copies bytes until both directions have ended, one end fails, the idle limit passes or `fail` is called. Closes both connections.
    ///
    /// - Returns: the error that ended the splice, or nil after a clean close.
    public func run() async -> TransportError? {
        defer {
            first.close()
            second.close()
        }
        while true {
            if let failure { return failure }
            isAwake = false
            let isBusy = move()
            if first.hasFailed || second.hasFailed { return .connectionLost }
            first.propagateHalfClose(second)
            second.propagateHalfClose(first)
            if first.isDone, second.isDone { return nil }
            if isBusy {
                await Task.yield()
                continue
            }
            if loop.now &- lastTrafficAt >= idleLimit {
                return TransportError(.timedOut, "no traffic for \(idleLimit / 1_000_000_000) s")
            }
            await sleep()
        }
    }

    /// Copies available data. Returns true if more may be ready immediately.
    private func move() -> Bool {
        var chunks = 0
        var isMoving = true
        while isMoving, chunks < Self.maxChunksPerTurn {
            isMoving = false
            for (from, to) in [(first, second), (second, first)] {
                guard case .moved(let bytes) = from.pump(to: to) else { continue }
                isMoving = true
                chunks += 1
                lastTrafficAt = loop.now
                if bytes > 0 { count(bytes) }
            }
        }
        return isMoving
    }

    private func sleep() async {
        guard !isAwake else { return }
        loop.arm(first, at: lastTrafficAt &+ idleLimit)
        await withUnsafeContinuation { waiter = $0 }
    }

    func wake() {
        isAwake = true
        guard let waiter else { return }
        self.waiter = nil
        waiter.resume()
    }

    /// Aborts the splice.
    func fail(_ error: TransportError) {
        if failure == nil { failure = error }
        wake()
    }
}

/// One of the two connections of a splice.
final class SpliceEnd: Source, AuthenticatedConnection {
    weak var splice: Splice?
    let peerIdentity: (any Sendable)?
    /// Bytes read from the other end that this socket has not accepted yet.
    private var pending = ByteBuffer()
    /// Whether the peer has closed its sending direction.
    private(set) var receivedEOF = false
    /// Whether the connection has failed.
    private(set) var hasFailed = false
    private var isWriteShutDown = false
    private let loop: Loop

    /// Maximum bytes per read.
    static let chunkBytes = 65_536

    /// Fails if the socket was already taken or the loop accepts no more connections.
    init?(_ socket: OwnedSocket, loop: Loop) {
        guard let descriptor = socket.take() else { return nil }
        self.loop = loop
        peerIdentity = socket.peer
        super.init(descriptor: descriptor)
        guard loop.add(self, events: MESH_EPOLLIN | MESH_EPOLLOUT | MESH_EPOLLRDHUP | MESH_EPOLLET) else {
            Glibc.close(descriptor)
            return nil
        }
        if peerIdentity != nil { loop.authenticatedConnections[ObjectIdentifier(self)] = self }
    }

    override func ready(_ events: UInt32) { splice?.wake() }
    override func expired() { splice?.wake() }
    func abort(_ error: TransportError) { splice?.fail(error) }

    func close() {
        splice = nil
        loop.authenticatedConnections[ObjectIdentifier(self)] = nil
        loop.remove(self)
        Glibc.close(descriptor)
    }

    enum Step {
        /// Nothing can be copied right now.
        case idle
        case moved(Int)
    }

    /// Copies at most one chunk from this end to `other`.
    func pump(to other: SpliceEnd) -> Step {
        if !other.pending.isEmpty {
            let sent = other.send(other.pending.readable)
            guard sent > 0 else { return .idle }
            other.pending.consume(sent)
            // Only hold memory while the peer is slow.
            if other.pending.isEmpty { other.pending.release() }
            return .moved(0)
        }
        guard !receivedEOF, !hasFailed, !other.hasFailed else { return .idle }
        return withUnsafeTemporaryAllocation(byteCount: Self.chunkBytes, alignment: 16) { room in
            while true {
                let received = recv(descriptor, room.baseAddress, room.count, 0)
                if received > 0 {
                    let bytes = UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer(room)[..<received])
                    let sent = other.send(bytes)
                    if sent < received { other.pending.append(UnsafeRawBufferPointer(rebasing: bytes[sent...])) }
                    return .moved(received)
                }
                if received == 0 {
                    receivedEOF = true
                    return .idle
                }
                switch mesh_errno() {
                case EINTR: continue
                case EAGAIN: return .idle
                default:
                    hasFailed = true
                    return .idle
                }
            }
        }
    }

    /// The number of bytes that the kernel took.
    private func send(_ bytes: UnsafeRawBufferPointer) -> Int {
        while true {
            let sent = Glibc.send(descriptor, bytes.baseAddress, bytes.count, Int32(MSG_NOSIGNAL))
            if sent >= 0 { return sent }
            switch mesh_errno() {
            case EINTR: continue
            case EAGAIN: return 0
            default:
                hasFailed = true
                return 0
            }
        }
    }

    /// Propagates the half-close of `other` once all earlier bytes are sent.
    func propagateHalfClose(_ other: SpliceEnd) {
        guard other.receivedEOF, pending.isEmpty, !isWriteShutDown else { return }
        isWriteShutDown = true
        shutdown(descriptor, Int32(SHUT_WR))
    }

    var isDone: Bool { receivedEOF && pending.isEmpty }
}

/// An open socket in transit between owners, for example between two loops. It is closed if nobody takes it.
public final class OwnedSocket: Sendable {
    private let descriptor: Int32
    private let isTaken = Atomic<Bool>(false)
    /// The peer's TLS-verified identity when the socket was released; nil if unknown.
    public let peer: (any Sendable)?

    /// The TLS session that continues on the socket, if any. No loop uses it until `stream` has handed it to exactly one.
    private nonisolated(unsafe) let tls: TLSSession?

    init(descriptor: Int32, peer: (any Sendable)?, tls: TLSSession? = nil) {
        self.descriptor = descriptor
        self.tls = tls
        self.peer = peer
    }

    deinit { if !isTaken.load(ordering: .relaxed) { close(descriptor) } }

    /// Transfers ownership of the descriptor to the caller; nil if it was already taken.
    func take() -> Int32? {
        isTaken.exchange(true, ordering: .sequentiallyConsistent) ? nil : descriptor
    }

    /// Wraps the socket in a stream on `loop`; nil if the loop accepts no more connections.
    public func stream(on loop: Loop) -> Stream? {
        let stream = take().flatMap { Stream(descriptor: $0, loop: loop) }
        stream?.tls = tls
        return stream
    }

    /// Whether the peer has neither sent anything nor closed the connection. Only for a socket that was not taken.
    public var isQuiet: Bool {
        var event = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        return poll(&event, 1, 0) == 0
    }

    /// Creates a connected socket pair; nil if file descriptors are exhausted.
    public static func pair() -> (OwnedSocket, OwnedSocket)? {
        var ends: [Int32] = [-1, -1]
        let kind = Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue)
        guard socketpair(AF_UNIX, kind, 0, &ends) == 0 else { return nil }
        return (OwnedSocket(descriptor: ends[0], peer: nil), OwnedSocket(descriptor: ends[1], peer: nil))
    }
}
