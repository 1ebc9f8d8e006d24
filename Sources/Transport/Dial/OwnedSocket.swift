import Glibc
import Synchronization

/// An open socket in transit between owners, for example between two loops. It is closed if nobody takes it.
public final class OwnedSocket: Sendable {
    private let descriptor: Int32
    private let isTaken = Atomic<Bool>(false)
    /// The peer's TLS-verified identity when the socket was released; nil if unknown.
    public let peer: (any Sendable)?

    init(descriptor: Int32, peer: (any Sendable)?) {
        self.descriptor = descriptor
        self.peer = peer
    }

    deinit { if !isTaken.load(ordering: .relaxed) { close(descriptor) } }

    /// Transfers ownership of the descriptor to the caller; nil if it was already taken.
    func take() -> Int32? {
        isTaken.exchange(true, ordering: .sequentiallyConsistent) ? nil : descriptor
    }

    /// Wraps the socket in a raw stream on `loop`; nil if the loop accepts no more connections.
    public func stream(on loop: Loop) -> Stream? {
        take().flatMap { Stream(descriptor: $0, loop: loop) }
    }
}

extension OwnedSocket {
    /// Creates a connected socket pair; nil if file descriptors are exhausted.
    public static func pair() -> (OwnedSocket, OwnedSocket)? {
        var ends: [Int32] = [-1, -1]
        let kind = Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue)
        guard socketpair(AF_UNIX, kind, 0, &ends) == 0 else { return nil }
        return (OwnedSocket(descriptor: ends[0], peer: nil), OwnedSocket(descriptor: ends[1], peer: nil))
    }
}
