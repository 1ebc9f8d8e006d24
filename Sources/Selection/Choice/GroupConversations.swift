import Base

/// Remembers which member of a model group had each conversation's last turn. The table has a fixed size, is shared by all workers, and newer
/// entries overwrite older ones.
public final class GroupConversations: Sendable {
    /// Each cell holds 40 bits of the key above the 24-bit tag of the member.
    private let cells: Locked<[UInt64]>
    private let mask: UInt64

    /// - Parameter count: the number of entries, a power of two.
    public init(count: Int = 16_384) {
        precondition(count > 0 && count & (count - 1) == 0, "the number of entries is a power of two")
        cells = Locked(Array(repeating: 0, count: count))
        mask = UInt64(count - 1)
    }

    /// The tag of the member that last served the key, or 0 if unknown.
    public func member(of key: UInt64) -> UInt32 {
        guard key != 0 else { return 0 }
        let value = cells.withLock { $0[Int(key & mask)] }
        return value >> 24 == key >> 24 ? UInt32(value & 0xff_ffff) : 0
    }

    public func served(_ key: UInt64, by tag: UInt32) {
        guard key != 0 else { return }
        cells.withLock { $0[Int(key & mask)] = key & ~0xff_ffff | UInt64(tag & 0xff_ffff) }
    }
}
