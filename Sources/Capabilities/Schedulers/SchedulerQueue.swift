import Base
import Glibc
import LocalModels
import Transport

/// Runs the commands of one scheduler, a few at a time, however many models and jobs there are.
///
/// sshd drops logins from the tenth at once on, and each command of PBS holds one of a login node's 512 reserved ports for a minute. With
/// these limits, a node makes at most 180 calls and 60 listings a minute.
final class SchedulerQueue: Sendable {
    struct Command: Sendable {
        /// A command is dropped while another with the same key waits.
        let key: String
        let run: @Sendable () -> Void
    }

    private struct State {
        var waiting: [Command] = []
        var workers = 0
        var isListing = false
        var listedAt = -Double.infinity
    }

    static let maxConcurrentCommands = 3
    /// A worker begins a command, and the queue a listing, at most once in this time.
    private static let spacingSeconds = 1.0

    private let state = Locked(State())

    /// Call `startWorkers` afterwards.
    func add(_ command: Command) {
        state.withLock { state in
            if !state.waiting.contains(where: { $0.key == command.key }) { state.waiting.append(command) }
        }
    }

    /// Commands for which no thread can be started wait for the next call.
    func startWorkers() {
        let missing = state.withLock { state in
            let missing = min(state.waiting.count, Self.maxConcurrentCommands - state.workers)
            state.workers += missing
            return missing
        }
        for _ in 0..<missing where !startThread(name: "scheduler", work) { state.withLock { $0.workers -= 1 } }
    }

    private func work() {
        while let command = takeNext() {
            let nextAt = JobClock.now + Self.spacingSeconds
            command.run()
            usleep(UInt32(max(nextAt - JobClock.now, 0) * 1e6))
        }
    }

    /// Returns nil when the worker is to end.
    private func takeNext() -> Command? {
        state.withLock { state in
            if !state.waiting.isEmpty { return state.waiting.removeFirst() }
            state.workers -= 1
            return nil
        }
    }

    /// Runs a listing beside the commands, so that none can hold it up. Does nothing while another runs, or has just begun.
    func list(now: Double, _ run: @escaping @Sendable () -> Void) {
        let mayBegin = state.withLock { state in
            guard !state.isListing, now - state.listedAt >= Self.spacingSeconds else { return false }
            state.isListing = true
            state.listedAt = now
            return true
        }
        guard mayBegin else { return }
        let isStarted = startThread(name: "scheduler") {
            run()
            self.state.withLock { $0.isListing = false }
        }
        if !isStarted { state.withLock { $0.isListing = false } }
    }
}
