import Base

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
