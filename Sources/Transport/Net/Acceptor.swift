import CLinux
import Glibc

/// Takes connections from one listening socket on one loop.
final class Acceptor: Source {
    private let loop: Loop
    private let accepted: (Int32) -> Void
    /// Whether another process holds the socket too, and its queue with it.
    private let isShared: Bool
    private var pause: Pause?
    private var isOpen = true

    /// Taken in one go before other work has its turn.
    private static let inARow = 64

    init(descriptor: Int32, isShared: Bool, loop: Loop, accepted: @escaping (Int32) -> Void) {
        self.isShared = isShared
        self.loop = loop
        self.accepted = accepted
        super.init(descriptor: descriptor)
    }

    func start() { if !loop.add(self, events: MESH_EPOLLIN) { rest() } }

    override func ready(_ events: UInt32) {
        for _ in 0..<Self.inARow {
            let connection = mesh_accept4(descriptor)
            if connection >= 0 {
                accepted(connection)
                // The connections that make room for it close in the loop's next turn.
                if Descriptors.isScarce(connection) { return }
                continue
            }
            switch mesh_errno() {
            case EINTR, ECONNABORTED: continue
            case EMFILE, ENFILE, ENOBUFS, ENOMEM: return rest()
            default: return
            }
        }
    }

    /// No descriptor is left: the kernel would wake us for the same connection again and again.
    private func rest() {
        loop.remove(self)
        let pause = Pause { [weak self] in
            guard let self else { return }
            self.pause = nil
            if self.isOpen { self.start() }
        }
        self.pause = pause
        loop.arm(pause, at: loop.now &+ 100_000_000)
    }

    /// Takes the connections that wait, which closing would reset, and closes.
    ///
    /// - Returns: whether there were any.
    func close() -> Bool {
        guard isOpen else { return false }
        isOpen = false
        if let pause { loop.disarm(pause) }
        loop.remove(self)
        var waiting: [Int32] = []
        if !isShared {
            mesh_drop_incoming(descriptor)
            while case let connection = mesh_accept4(descriptor), connection >= 0 { waiting.append(connection) }
        }
        Glibc.close(descriptor)
        for connection in waiting { accepted(connection) }
        return !waiting.isEmpty
    }

    private final class Pause: TimerNode {
        let over: () -> Void
        init(over: @escaping () -> Void) {
            self.over = over
            super.init()
        }
        override func expired() { over() }
    }
}
