import Synchronization

/// A number of bytes that cached responses share.
final class ByteBudget: Sendable {
    let bytes: Int
    private let held = Atomic<Int>(0)

    init(bytes: Int) { self.bytes = bytes }

    func take(_ count: Int) -> Bool {
        if held.add(count, ordering: .relaxed).newValue <= bytes { return true }
        held.subtract(count, ordering: .relaxed)
        return false
    }

    func release(_ count: Int) { held.subtract(count, ordering: .relaxed) }
    var inUse: Int { held.load(ordering: .relaxed) }
}
