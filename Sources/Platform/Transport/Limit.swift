import Synchronization

/// A limit that can be changed at run time.
public final class Limit: Sendable {
    private let held: Atomic<Int>

    public init(_ value: Int) { held = Atomic(value) }

    public var value: Int {
        get { held.load(ordering: .relaxed) }
        set { held.store(newValue, ordering: .relaxed) }
    }
}
