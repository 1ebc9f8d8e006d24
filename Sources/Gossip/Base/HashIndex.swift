/// Maps 64-bit hashes to small integers. The keys are already uniform, so they are not hashed again. Uses linear probing with backward-shift
/// deletion (Knuth, TAOCP 6.4, algorithm R).
struct HashIndex: Sendable {
    private struct Bucket {
        var key: UInt64 = 0
        /// -1 marks an empty bucket.
        var value = -1
    }

    private var buckets: [Bucket]
    private(set) var count = 0

    /// - Parameter capacity: the number of entries to reserve room for.
    init(capacity: Int = 0) {
        var size = 8
        while size < capacity * 2 { size *= 2 }
        buckets = Array(repeating: Bucket(), count: size)
    }

    private var mask: Int { buckets.count - 1 }

    private func homeBucket(of key: UInt64) -> Int { Int(truncatingIfNeeded: key) & mask }

    /// The bucket that holds a key, or where it would be inserted.
    private func position(of key: UInt64) -> Int {
        var position = homeBucket(of: key)
        while buckets[position].value >= 0, buckets[position].key != key { position = (position + 1) & mask }
        return position
    }

    subscript(key: UInt64) -> Int? {
        get {
            let value = buckets[position(of: key)].value
            return value >= 0 ? value : nil
        }
        set {
            if let newValue { set(newValue, for: key) } else { remove(key) }
        }
    }

    private mutating func set(_ value: Int, for key: UInt64) {
        precondition(value >= 0, "index values must not be negative")
        var position = position(of: key)
        if buckets[position].value < 0 {
            if (count + 1) * 2 > buckets.count {
                grow()
                position = self.position(of: key)
            }
            count += 1
        }
        buckets[position] = Bucket(key: key, value: value)
    }

    private mutating func remove(_ key: UInt64) {
        var hole = position(of: key)
        guard buckets[hole].value >= 0 else { return }
        count -= 1
        buckets[hole].value = -1
        var next = (hole + 1) & mask
        while buckets[next].value >= 0 {
            // An entry whose home bucket is not between the hole and here was displaced past the hole, so move it back.
            if (next - homeBucket(of: buckets[next].key)) & mask >= (next - hole) & mask {
                buckets[hole] = buckets[next]
                buckets[next].value = -1
                hole = next
            }
            next = (next + 1) & mask
        }
    }

    private mutating func grow() {
        var larger = HashIndex(capacity: buckets.count)
        for bucket in buckets where bucket.value >= 0 { larger.set(bucket.value, for: bucket.key) }
        self = larger
    }
}
