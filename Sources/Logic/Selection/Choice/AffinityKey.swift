/// Hashes that are the same at every node.
public enum AffinityKey {
    /// Hashes a name to a nonzero tag of 24 bits, such as a `Candidate.tag`.
    public static func tag(_ name: String) -> UInt32 {
        UInt32(truncatingIfNeeded: hash(name, 0x706c_6163_65) >> 40) | 1
    }

    /// A fast hash, for tables in which a collision does no harm.
    public static func hash(_ text: String, _ seed: UInt64) -> UInt64 {
        var text = text
        return text.withUTF8 { hash(UnsafeRawBufferPointer($0), seed) }
    }

    /// Eight bytes at a time, each mixed in by a multiplication.
    public static func hash(_ bytes: UnsafeRawBufferPointer, _ seed: UInt64) -> UInt64 {
        var state = seed &* 0x9e37_79b9_7f4a_7c15 ^ UInt64(bytes.count)
        var at = bytes.count & ~7
        for word in 0..<bytes.count / 8 {
            state = (state ^ bytes.loadUnaligned(fromByteOffset: word &* 8, as: UInt64.self)) &* 0x9fb2_1c65_1e98_df25
            state ^= state >> 32
        }
        while at < bytes.count {
            state = (state ^ UInt64(bytes[at])) &* 0x9fb2_1c65_1e98_df25
            state ^= state >> 29
            at += 1
        }
        return mix(state)
    }

    /// A 64-bit mixing function (Stafford 2011, variant 13).
    public static func mix(_ value: UInt64) -> UInt64 {
        var mixed = (value ^ (value >> 30)) &* 0xbf58_476d_1ce4_e5b9
        mixed = (mixed ^ (mixed >> 27)) &* 0x94d0_49bb_1331_11eb
        return mixed ^ (mixed >> 31)
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014): small, seeded, good enough to spread load.
public struct SplitMix64: RandomNumberGenerator, Sendable {
    /// The current state. A generator seeded with it continues the same sequence.
    public private(set) var state: UInt64
    public init(seed: UInt64) { state = seed }

    public mutating func next() -> UInt64 {
        state &+= 0x9e37_79b9_7f4a_7c15
        return AffinityKey.mix(state)
    }
}
