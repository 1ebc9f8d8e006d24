import Base
import Dispatch
import Glibc

/// Runs asynchronous work from synchronous code.
package enum Blocking {
    private final class Outcome<Value: Sendable, Failure: Error>: Sendable {
        let result = Locked<Result<Value, Failure>?>(nil)
        let finished = DispatchSemaphore(value: 0)
    }

    private static let pollMicroseconds: UInt32 = 20_000

    /// Polls for what another process does. Returns false if it has not happened in time.
    package static func wait(seconds: Int, until hasHappened: () -> Bool) -> Bool {
        let deadline = ContinuousClock.now + .seconds(seconds)
        while !hasHappened() {
            guard ContinuousClock.now < deadline else { return false }
            usleep(pollMicroseconds)
        }
        return true
    }

    /// Runs `work` on the concurrency pool and waits for it. Never call this on a thread of the pool or on an event loop.
    package static func run<Value: Sendable, Failure: Error>(
        _ work: @escaping @Sendable () async throws(Failure) -> Value
    ) throws(Failure) -> Value {
        let outcome = Outcome<Value, Failure>()
        Task.detached {
            let result: Result<Value, Failure>
            do throws(Failure) {
                result = .success(try await work())
            } catch { result = .failure(error) }
            outcome.result.withLock { $0 = result }
            outcome.finished.signal()
        }
        while true {
            outcome.finished.wait()
            if let result = outcome.result.withLock({ $0 }) { return try result.get() }
        }
    }
}
