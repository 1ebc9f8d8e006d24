import Base

/// Remembers which member of a model group had each conversation's last turn. The table has a fixed size, and is shared by all workers.
///
/// A key belongs to one bucket, which keeps its most recently served conversations.
public final class GroupConversations: Sendable {
    static let bucketSize = 8

    /// Each cell holds 40 bits of the key above the 24-bit tag of the member. A bucket begins with its latest.
    private let cells: Locked<[UInt64]>
    private let buckets: UInt64

    public init(buckets: Int = 2048) {
        cells = Locked(Array(repeating: 0, count: buckets * Self.bucketSize))
        self.buckets = UInt64(buckets)
    }

    private func bucket(of key: UInt64) -> Range<Int> {
        let start = Int(key % buckets) * Self.bucketSize
        return start..<start + Self.bucketSize
    }

    /// The tag of the member that last served the key, or 0 if unknown.
    public func member(of key: UInt64) -> UInt32 {
        guard key != 0 else { return 0 }
        let cell = cells.withLock { $0[bucket(of: key)].first { $0 >> 24 == key >> 24 } }
        return UInt32((cell ?? 0) & 0xff_ffff)
    }

    public func served(_ key: UInt64, by tag: UInt32) {
        guard key != 0 else { return }
        let bucket = bucket(of: key)
        cells.withLock { cells in
            let replaced = cells[bucket].firstIndex { $0 >> 24 == key >> 24 } ?? bucket.upperBound - 1
            for index in (bucket.lowerBound..<replaced).reversed() { cells[index + 1] = cells[index] }
            cells[bucket.lowerBound] = key & ~0xff_ffff | UInt64(tag & 0xff_ffff)
        }
    }
}
