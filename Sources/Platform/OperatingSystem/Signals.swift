import CLinux
import Glibc

/// Synchronous signal handling: signals are blocked in every thread and received by the main thread.
package enum Signals {
    /// The signal by which a node's other threads wake its main thread. Where it is not blocked, it is ignored.
    package static let refresh = SIGURG

    package static func requestRefresh() { kill(getpid(), refresh) }

    private static var handled: sigset_t {
        var set = sigset_t()
        sigemptyset(&set)
        for signal in [SIGINT, SIGTERM, SIGHUP, SIGCHLD, refresh] { sigaddset(&set, signal) }
        return set
    }

    /// Blocks the signals. Call this before any thread is created, so that all threads inherit the mask.
    package static func block() {
        var set = handled
        pthread_sigmask(SIG_BLOCK, &set, nil)
        signal(SIGPIPE, SIG_IGN)
        // If SIGCHLD were inherited as ignored, the kernel would discard our children's exit statuses.
        signal(SIGCHLD, SIG_DFL)
    }

    /// Unblocks the signals, so that they immediately end a command that waits for a user or another machine.
    package static func unblock() {
        var set = handled
        pthread_sigmask(SIG_UNBLOCK, &set, nil)
    }

    /// The next signal; nil after `milliseconds` without one.
    package static func wait(milliseconds: Int? = nil) -> Int32? {
        var set = handled
        guard let milliseconds else {
            var signal: Int32 = 0
            return sigwait(&set, &signal) == 0 ? signal : nil
        }
        var timeout = timespec(tv_sec: milliseconds / 1000, tv_nsec: milliseconds % 1000 * 1_000_000)
        let signal = sigtimedwait(&set, nil, &timeout)
        return signal > 0 ? signal : nil
    }

    /// Runs `work` and blocks the main thread until it has finished and `isDone` is true, for at most three seconds.
    package static func finish(until isDone: () -> Bool = { true }, _ work: @escaping @Sendable () async -> Void) {
        let flag = Flag()
        Task {
            await work()
            flag.raise()
        }
        let deadline = mesh_monotonic_ns() + 3_000_000_000
        while !(flag.isRaised && isDone()), mesh_monotonic_ns() < deadline { _ = wait(milliseconds: 5) }
    }
}
