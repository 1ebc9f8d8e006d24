import Base

/// Which prefixes this node has sent to which places. All models and workers share it. It has a fixed size, holds no text, and never leaves the
/// node.
public final class PrefixIndex: Sendable {
    /// The last use of one prefix at one place. All counters wrap around.
    struct Entry {
        /// Part of the hash; 0 in an empty entry.
        fileprivate var check: UInt32 = 0
        /// `Table.clock` at that time.
        fileprivate(set) var usedAt: UInt32 = 0
        /// The tokens that the place had read by then.
        var tokensRead: UInt32 = 0
        /// The age at which it expires in a contested cache.
        var life = UInt32.max
    }

    /// A set-associative table that forgets the least recently used entry of a set.
    struct Table {
        private static let setSize = 4

        fileprivate let capacity: Int
        /// Empty until the first use, so that a node without choices needs no memory for it.
        private var entries: [Entry] = []
        /// The number of prompts that were recorded.
        private(set) var clock: UInt32 = 0

        fileprivate init(capacity: Int) { self.capacity = capacity }

        /// Call this before the `use` of a prompt's prefixes.
        mutating func beginPrompt() {
            if entries.isEmpty { entries = Array(repeating: Entry(), count: capacity) }
            clock &+= 1
        }

        func find(_ hash: UInt64) -> Entry? { position(of: hash).map { entries[$0] } }

        /// Changes an entry, which is empty if the hash is new.
        @inline(__always)
        mutating func use(_ hash: UInt64, _ change: (inout Entry) -> Void) {
            let known = position(of: hash)
            var entry = known.map { entries[$0] } ?? Entry(check: Self.check(of: hash))
            entry.usedAt = clock
            change(&entry)
            entries[known ?? oldest(in: set(of: hash))] = entry
        }

        mutating func remove(_ hash: UInt64) {
            if let position = position(of: hash) { entries[position] = Entry() }
        }

        private static func check(of hash: UInt64) -> UInt32 { UInt32(hash >> 32) | 1 }

        private func set(of hash: UInt64) -> Range<Int> {
            let start = Int(truncatingIfNeeded: hash) & (capacity - Self.setSize)
            return start..<start + Self.setSize
        }

        private func position(of hash: UInt64) -> Int? {
            entries.isEmpty ? nil : set(of: hash).first { entries[$0].check == Self.check(of: hash) }
        }

        private func oldest(in set: Range<Int>) -> Int {
            var oldest = set.lowerBound
            for position in set {
                if entries[position].check == 0 { return position }
                if clock &- entries[position].usedAt > clock &- entries[oldest].usedAt { oldest = position }
            }
            return oldest
        }
    }

    let secret: UInt64
    let table: Locked<Table>

    /// - Parameter capacity: the number of entries, a power of two. The default takes 4 MiB, and covers some 70 million tokens.
    public init(capacity: Int = 1 << 18, secret: UInt64 = .random(in: .min ... .max)) {
        precondition(capacity >= 4 && capacity.nonzeroBitCount == 1, "the capacity is a power of two")
        self.secret = secret
        table = Locked(Table(capacity: capacity))
    }
}
