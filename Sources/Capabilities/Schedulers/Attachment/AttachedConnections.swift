import Base
import CLinux
import Transport

/// The spare connections that a job has opened to this node. Taking one replaces dialing its server.
final class AttachedConnections: StreamDialer {
    private struct State {
        /// Oldest first, each with the time of its arrival in monotonic nanoseconds.
        var spare: [(socket: OwnedSocket, since: UInt64)] = []
        var waiters: [OneShotWaiter] = []
        var reportedAt = mesh_monotonic_ns()
    }

    private let state = Locked(State())

    static let maxSpare = 64
    /// A spare connection is closed at this age, before a proxy or a firewall forgets it. In nanoseconds.
    private static let spareLifetime: UInt64 = 45_000_000_000
    /// A job counts as gone after this time without a report, in nanoseconds.
    private static let silenceLimit: UInt64 = 10_000_000_000

    var isSilent: Bool { mesh_monotonic_ns() &- state.withLock { $0.reportedAt } > Self.silenceLimit }

    func didReport() {
        state.withLock { state in
            let now = mesh_monotonic_ns()
            state.reportedAt = now
            state.spare.removeAll { $0.since &+ Self.spareLifetime < now }
        }
    }

    func add(_ socket: OwnedSocket) {
        state.withLock { state in
            if state.spare.count >= Self.maxSpare { state.spare.removeFirst() }
            state.spare.append((socket, mesh_monotonic_ns()))
            while !state.waiters.isEmpty, !state.waiters.removeFirst().grant() {}
        }
    }

    /// Closes the spare connections, and fails those who wait for one.
    func close() {
        state.withLock { state in
            (state.spare, state.reportedAt) = ([], mesh_monotonic_ns() &- 2 * Self.silenceLimit)
            while let waiter = state.waiters.popLast() { waiter.grant() }
        }
    }

    func dial(with dialer: Dialer, isForRequest: Bool, deadline: UInt64) async throws(TransportError) -> Stream {
        while true {
            guard !isSilent else { throw TransportError(.connectionLost, "its job no longer reports") }
            let waiter = OneShotWaiter()
            if let socket = take(orWaitWith: waiter) {
                guard let stream = socket.stream(on: dialer.loop) else {
                    throw TransportError(.system, "no more connections fit")
                }
                return stream
            }
            let outcome = await waiter.wait(for: RequestCancellation(loop: dialer.loop), deadline: deadline)
            guard outcome != .granted else { continue }
            state.withLock { $0.waiters.removeAll { $0 === waiter } }
            throw TransportError(.timedOut, "its job opens no connection")
        }
    }

    /// The job replaces a connection only once a request has come on it. One that stayed with a worker would be missed by the others.
    func takeBack(_ stream: Stream) -> Bool {
        guard let socket = stream.release(keepingTLS: true) else { return false }
        add(socket)
        return true
    }

    private func take(orWaitWith waiter: OneShotWaiter) -> OwnedSocket? {
        state.withLock { state in
            while let socket = state.spare.popLast()?.socket { if socket.isQuiet { return socket } }
            state.waiters.append(waiter)
            return nil
        }
    }
}
