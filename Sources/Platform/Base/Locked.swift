import Glibc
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
        #if DEBUG
            let address = withUnsafePointer(to: mutex) { Int(bitPattern: $0) }
            return try mutex.withLock { (value) throws(Failure) in
                ThreadSanitizer.acquire?(address)
                defer { ThreadSanitizer.release?(address) }
                return try body(&value)
            }
        #else
            return try mutex.withLock(body)
        #endif
    }
}

#if DEBUG
    /// The sanitizer cannot see inside `Mutex`, and would take each access under it for a race. Both functions are nil without it.
    @usableFromInline
    enum ThreadSanitizer {
        @usableFromInline typealias Annotation = @convention(c) @Sendable (_ address: Int) -> Void

        @usableFromInline static let acquire = unsafeBitCast(dlsym(nil, "__tsan_acquire"), to: Annotation?.self)
        @usableFromInline static let release = unsafeBitCast(dlsym(nil, "__tsan_release"), to: Annotation?.self)
    }
#endif

extension Locked: Sendable where Value: ~Copyable {}

/// A value that is read often and replaced rarely, always as a whole. Used for settings that an operator can change at run time.
public final class Snapshot<Value: Sendable>: Sendable {
    @usableFromInline
    let held: Locked<Value>

    @inlinable
    public init(_ value: Value) { held = Locked(value) }

    // Inlinable, so that callers in other modules need not look up the type at each call.
    @inlinable
    public var current: Value { held.withLock { $0 } }

    @inlinable
    public func replace(with value: Value) { held.withLock { $0 = value } }
}
