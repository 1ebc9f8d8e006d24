import CLinux
import Glibc
import Synchronization

/// The sockets of one listening address, one for each loop.
public struct ListeningSocket: Sendable {
    public let address: SocketAddress
    let descriptors: [Int32]
    /// Whether all loops share one inherited socket instead of having one each.
    let shared: Bool

    /// Binds `address` once for each of `count` loops. With port 0 the kernel chooses the port.
    ///
    /// SO_REUSEPORT would let another process of the same user silently share the port, so a probe socket without it is bound first to detect a
    /// port in use.
    public static func bind(_ address: SocketAddress, count: Int) throws(TransportError) -> ListeningSocket {
        precondition(count > 0)
        let probe = try open(address, reusePort: false)
        guard let bound = SocketAddress.of(probe, remote: false) else {
            close(probe)
            throw TransportError(.system, "cannot listen on \(address): \(systemMessage())")
        }
        close(probe)
        return try bind(besideOwn: bound, count: count)
    }

    /// Like `bind`, for a port on which this process may be listening already, at a narrower address.
    public static func bind(besideOwn bound: SocketAddress, count: Int) throws(TransportError) -> ListeningSocket {
        var descriptors: [Int32] = []
        for _ in 0..<count {
            do throws(TransportError) {
                let descriptor = try open(bound, reusePort: true)
                descriptors.append(descriptor)
                guard listen(descriptor, 1024) == 0 else {
                    throw TransportError(.system, "cannot listen on \(bound): \(systemMessage())")
                }
            } catch {
                for descriptor in descriptors { close(descriptor) }
                throw error
            }
        }
        return ListeningSocket(address: bound, descriptors: descriptors, shared: false)
    }

    /// Takes over a listening socket that this process was started with (systemd's LISTEN_FDS protocol: descriptors from 3 up).
    public static func inherited(descriptor: Int32) throws(TransportError) -> ListeningSocket {
        var listening: Int32 = 0
        var length = socklen_t(MemoryLayout<Int32>.size)
        guard getsockopt(descriptor, SOL_SOCKET, SO_ACCEPTCONN, &listening, &length) == 0, listening == 1,
            let address = SocketAddress.of(descriptor, remote: false)
        else { throw TransportError(.system, "inherited descriptor \(descriptor) is not a listening TCP socket") }
        _ = fcntl(descriptor, F_SETFL, fcntl(descriptor, F_GETFL) | O_NONBLOCK)
        _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
        return ListeningSocket(address: address, descriptors: [descriptor], shared: true)
    }

    private static func open(_ address: SocketAddress, reusePort: Bool) throws(TransportError) -> Int32 {
        let descriptor = openSocket(address.family)
        guard descriptor >= 0 else { throw TransportError(.system, "cannot open a socket: \(systemMessage())") }
        _ = mesh_setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, 1)
        if reusePort { _ = mesh_setsockopt(descriptor, SOL_SOCKET, SO_REUSEPORT, 1) }
        if address.family == AF_INET6 { _ = mesh_setsockopt(descriptor, Int32(IPPROTO_IPV6), IPV6_V6ONLY, 1) }
        guard address.withSockaddr({ Glibc.bind(descriptor, $0, $1) }) == 0 else {
            let reason = systemMessage()
            close(descriptor)
            throw TransportError(.system, "cannot listen on \(address): \(reason)")
        }
        return descriptor
    }

    /// Closes the sockets of loops that never started.
    public func close() {
        for descriptor in descriptors { Glibc.close(descriptor) }
    }

    private static func close(_ descriptor: Int32) { Glibc.close(descriptor) }
}

/// A non-blocking TCP socket, closed on exec.
func openSocket(_ family: Int32) -> Int32 {
    socket(family, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
}

/// Accepts connections from one listening socket on one loop.
final class Acceptor: Source {
    private let loop: Loop
    private let accepted: (Int32) -> Void
    /// Whether another process shares the socket and its accept queue.
    private let isShared: Bool
    /// Where the accepted connections wait, if anywhere.
    private let queue: HandshakeQueue?
    private var pause: Pause?
    private var isOpen = true

    /// Maximum connections accepted before yielding to other work.
    private static let maxAcceptsPerEvent = 64

    init(descriptor: Int32, isShared: Bool, loop: Loop, queue: HandshakeQueue? = nil, accepted: @escaping (Int32) -> Void) {
        self.queue = queue
        self.isShared = isShared
        self.loop = loop
        self.accepted = accepted
        super.init(descriptor: descriptor)
    }

    func start() { if !loop.add(self, events: MESH_EPOLLIN) { backOff() } }

    override func ready(_ events: UInt32) {
        for _ in 0..<Self.maxAcceptsPerEvent {
            if let queue, !queue.hasRoom { return awaitRoom(in: queue) }
            let connection = mesh_accept4(descriptor)
            if connection >= 0 {
                accepted(connection)
                // Yield, because the connections evicted for this one close in the next loop iteration.
                if Descriptors.isScarce(connection) { return }
                continue
            }
            switch mesh_errno() {
            case EINTR, ECONNABORTED: continue
            case EMFILE, ENFILE, ENOBUFS, ENOMEM: return backOff()
            default: return
            }
        }
    }

    private func awaitRoom(in queue: HandshakeQueue) {
        loop.remove(self)
        queue.onceThereIsRoom { [weak self] in
            if let self, self.isOpen { self.start() }
        }
    }

    /// Pauses accepting when descriptors run out. Otherwise epoll would report the same pending connection forever.
    private func backOff() {
        loop.remove(self)
        let pause = Pause { [weak self] in
            guard let self else { return }
            self.pause = nil
            if self.isOpen { self.start() }
        }
        self.pause = pause
        loop.arm(pause, at: loop.now &+ 100_000_000)
    }

    /// Accepts the queued connections, which closing would reset, then closes the socket.
    func close() {
        guard isOpen else { return }
        isOpen = false
        if let pause { loop.disarm(pause) }
        loop.remove(self)
        var queued: [Int32] = []
        if !isShared {
            mesh_drop_incoming(descriptor)
            while case let connection = mesh_accept4(descriptor), connection >= 0 { queued.append(connection) }
        }
        Glibc.close(descriptor)
        for connection in queued { accepted(connection) }
    }

    private final class Pause: TimerNode {
        let resume: () -> Void
        init(resume: @escaping () -> Void) {
            self.resume = resume
            super.init()
        }
        override func expired() { resume() }
    }
}

/// Reserves the last file descriptors for operators, logs and databases.
///
/// The kernel assigns the lowest free number, so a new descriptor's number is a lower bound on how many are open. No counting is needed.
public enum Descriptors {
    private static let maxOpen = Atomic<Int>(Int(Int32.max))

    /// Maximum number of open descriptors.
    public static var limit: Int { maxOpen.load(ordering: .relaxed) }

    /// Raises the soft limit to the hard limit, up to about a million, and enables the reserve.
    public static func raiseLimit() {
        mesh_raise_descriptor_limit(1 << 20)
        maxOpen.store(Int(min(mesh_descriptor_limit(), 1 << 30)), ordering: .relaxed)
    }

    /// Those that waiting requests may hold. With these, descriptors are not scarce yet.
    public static var forWaitingRequests: Int { limit / 3 * 2 }

    /// Whether descriptors are so scarce that a new client must evict an idle one.
    static func isScarce(_ descriptor: Int32) -> Bool { descriptor >= limit / 4 * 3 }
    static func allowsOutgoing(_ descriptor: Int32) -> Bool { descriptor < limit - min(limit / 8, 128) }
    /// Whether a client may use this descriptor at all. Higher ones are reserved for files.
    static func allowsIncoming(_ descriptor: Int32) -> Bool { descriptor < limit - min(limit / 16, 64) }
}
