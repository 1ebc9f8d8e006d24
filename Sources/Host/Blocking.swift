import Base
import Dispatch

/// Runs asynchronous work from synchronous code.
package enum Blocking {
    private final class Outcome<Value: Sendable, Failure: Error>: Sendable {
        let result = Locked<Result<Value, Failure>?>(nil)
        let finished = DispatchSemaphore(value: 0)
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
