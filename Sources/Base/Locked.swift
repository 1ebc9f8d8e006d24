import Synchronization

/// Mutable state that is only accessible under a lock. All state shared between threads uses this type.
///
/// It wraps `Mutex` so that `withLock` is never inlined into its caller. A `Mutex` identifies its owner by thread-local storage. If its code is
/// inlined into an `async` function, the optimizer caches that storage's address across a suspension point; the function then resumes on another
/// thread, and the lock traps or stays locked.
public struct Locked<Value: ~Copyable>: ~Copyable {
    @usableFromInline
    let mutex: Mutex<Value>

    @inlinable
    public init(_ value: consuming sending Value) { mutex = Mutex(value) }

    /// Runs `body` while no other thread can reach the value. Callers may specialize this function, but never inline it.
    @inlinable
    @inline(never)
    public borrowing func withLock<Result: ~Copyable, Failure: Error>(
        _ body: (inout sending Value) throws(Failure) -> sending Result
    ) throws(Failure) -> sending Result {
        try mutex.withLock(body)
    }
}

extension Locked: Sendable where Value: ~Copyable {}
