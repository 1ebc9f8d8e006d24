import Base

/// A handle to one task. All methods may be called from any thread.
public final class ComputeTask: Sendable {
    /// Unique within one service; never reused.
    public let number: UInt64
    private let service: ComputeService
    private let state = Locked(State())

    /// A task's progress, as reported by the service.
    public enum Stage: Int, Sendable, Comparable {
        case waiting, submitted, running, ended
        public static func < (a: Stage, b: Stage) -> Bool { a.rawValue < b.rawValue }
    }

    private struct StageWaiter {
        let number: Int
        let stage: Stage
        let continuation: CheckedContinuation<Stage, Never>
    }

    private struct State {
        var stage = Stage.waiting
        var stageWaiters: [StageWaiter] = []
        var lastWaiter = 0
        var outcome: ComputeOutcome?
        var waiters: [CheckedContinuation<ComputeOutcome, Never>] = []
        var id: String?
        var waited: Duration?
        var resubmissions = 0
    }

    init(number: UInt64, service: ComputeService) {
        self.number = number
        self.service = service
    }

    /// Waits until the task has a result, fails, passes its deadline, or is settled or abandoned. Cancelling the caller does not end the wait;
    /// `abandon` does.
    public func outcome() async -> ComputeOutcome {
        await withCheckedContinuation { continuation in
            let known = state.withLock { state in
                if state.outcome == nil { state.waiters.append(continuation) }
                return state.outcome
            }
            if let known { continuation.resume(returning: known) }
        }
    }

    /// Waits until the task reaches `stage` or ends. `.running` is reported only for batches, and not for all of them.
    ///
    /// - Parameter seconds: The timeout; nil waits indefinitely.
    /// - Returns: The stage reached.
    public func reached(_ stage: Stage, withinSeconds seconds: Double? = nil) async -> Stage {
        let number = newWaiter()
        let timer = seconds.map { seconds in
            Task {
                try? await Task.sleep(for: .seconds(seconds))
                self.resume { $0.number == number }
            }
        }
        defer { timer?.cancel() }
        return await withCheckedContinuation { continuation in
            let known = state.withLock { state -> Stage? in
                guard state.stage < stage else { return state.stage }
                state.stageWaiters.append(StageWaiter(number: number, stage: stage, continuation: continuation))
                return nil
            }
            if let known { continuation.resume(returning: known) }
        }
    }

    private func newWaiter() -> Int {
        state.withLock { state in
            state.lastWaiter += 1
            return state.lastWaiter
        }
    }

    private func advance(to stage: Stage) {
        state.withLock { $0.stage = max($0.stage, stage) }
        resume { $0.stage <= stage }
    }

    private func resume(_ matches: (StageWaiter) -> Bool) {
        let (stage, waiters) = state.withLock { state in
            let waiters = state.stageWaiters.filter(matches)
            state.stageWaiters.removeAll(where: matches)
            return (state.stage, waiters)
        }
        for waiter in waiters { waiter.continuation.resume(returning: stage) }
    }

    func markRunning() { advance(to: .running) }

    /// Records that a callback reported the function as running, so it is never resubmitted.
    public func started() { service.feed { machine, now in machine.onStarted(self.number, now: now) } }

    /// Records that the function has sent all output, so its result is fetched soon.
    public func ending() { service.feed { machine, now in machine.onEnding(self.number, now: now) } }

    /// Records that a callback delivered the complete response, so the result is not urgent. The outcome is `.released`.
    public func settled() { service.feed { machine, now in machine.onSettled(self.number, now: now) } }

    /// Abandons the task, withdrawing it if it was not yet submitted. The outcome is `.released`.
    public func abandon() { service.feed { machine, now in machine.onAbandoned(self.number, now: now) } }

    /// Time from enqueueing to submission; nil until the service has accepted the task.
    public var waitedForSubmission: Duration? { state.withLock { $0.waited } }
    /// The service's id; nil until it has accepted the task.
    public var taskID: String? { state.withLock { $0.id } }
    public var hasEnded: Bool { state.withLock { $0.outcome != nil } }
    public var resubmissions: Int { state.withLock { $0.resubmissions } }

    func markAccepted(id: String, waitedSeconds: Double, resubmissions: Int) {
        state.withLock { state in
            state.id = id
            state.waited = .nanoseconds(Int64(min(max(waitedSeconds, 0), 1e8) * 1e9))
            state.resubmissions = resubmissions
        }
        advance(to: .submitted)
    }

    func finish(_ outcome: ComputeOutcome) {
        let waiters = state.withLock { state in
            guard state.outcome == nil else { return [CheckedContinuation<ComputeOutcome, Never>]() }
            state.outcome = outcome
            defer { state.waiters = [] }
            return state.waiters
        }
        for waiter in waiters { waiter.resume(returning: outcome) }
        advance(to: .ended)
    }
}
