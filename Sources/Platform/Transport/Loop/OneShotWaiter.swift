import Base

/// Suspends one task until any thread signals an event, such as a free slot or a response.
///
/// The wait ends exactly once: by `grant`, at the deadline, or when the client disconnects. `grant` reports whether it was in time.
public final class OneShotWaiter: Sendable {
    public enum Outcome: Sendable { case granted, timedOut, clientGone }

    private enum Phase {
        case idle
        case waiting(UnsafeContinuation<Outcome, Never>)
        case ended(Outcome)
    }

    private final class Timer: TimerNode {
        let owner: OneShotWaiter
        init(_ owner: OneShotWaiter) {
            self.owner = owner
            super.init()
        }
        override func expired() { _ = owner.end(.timedOut) }
    }

    private let phase = Locked(Phase.idle)

    public init() {}

    /// Ends the wait. Returns false if it had already ended.
    @discardableResult
    public func grant() -> Bool { end(.granted) }

    /// Waits on the worker of `client`.
    ///
    /// - Parameter deadline: monotonic nanoseconds.
    public func wait(for client: RequestCancellation, deadline: UInt64) async -> Outcome {
        if client.reason != nil { _ = end(.clientGone) }
        let timer = Timer(self)
        client.loop.arm(timer, at: deadline)
        client.action = { [self] in _ = end(.clientGone) }
        defer {
            client.loop.disarm(timer)
            client.action = nil
        }
        return await withUnsafeContinuation { continuation in
            let ended: Outcome? = phase.withLock {
                if case .ended(let outcome) = $0 { return outcome }
                $0 = .waiting(continuation)
                return nil
            }
            if let ended { continuation.resume(returning: ended) }
        }
    }

    private func end(_ outcome: Outcome) -> Bool {
        let (isFirst, waiter): (Bool, UnsafeContinuation<Outcome, Never>?) = phase.withLock {
            switch $0 {
            case .ended: return (false, nil)
            case .idle:
                $0 = .ended(outcome)
                return (true, nil)
            case .waiting(let continuation):
                $0 = .ended(outcome)
                return (true, continuation)
            }
        }
        waiter?.resume(returning: outcome)
        return isFirst
    }
}
