import Trust

/// One thing that all replicas of a site have, such as a key or a block.
///
/// If two records have the same ID, the greater wins. The order is total, so replicas that have seen the same records agree, whatever the
/// sequence in which they saw them.
public struct ReplicatedRecord: Codable, Sendable, Comparable {
    /// The version of a removal that nothing undoes.
    public static let finalVersion = Int64.max
    static let bucketCount = 1024

    public let kind: String
    public let id: String
    public let version: Int64
    /// Nil if the thing was removed.
    public let value: String?
    /// When the record may be forgotten, in seconds since 1970. Nil if it is kept for ever.
    public let expiresAt: UInt64?

    public init(kind: String, id: String, version: Int64 = 0, value: String?, expiresAt: UInt64? = nil) {
        self.kind = kind
        self.id = id
        self.version = version
        self.value = value
        self.expiresAt = expiresAt.map { min($0, UInt64(Int64.max)) }
    }

    /// Takes away a thing whose ID is never used again. It wins over every change of that thing, also a later one.
    public static func removal(kind: String, id: String, expiresAt: UInt64? = nil) -> ReplicatedRecord {
        ReplicatedRecord(kind: kind, id: id, version: finalVersion, value: nil, expiresAt: expiresAt)
    }

    public var isRemoval: Bool { value == nil }

    public static let blockKind = "block"
    /// Whether it may take something away from a user. It must hold even if it cannot be saved.
    var isWithdrawal: Bool { isRemoval || kind == Self.blockKind }

    public static func < (left: ReplicatedRecord, right: ReplicatedRecord) -> Bool { left.rank < right.rank }

    private var rank: (version: Int64, isRemoval: Int, expiresAt: UInt64, value: String) {
        (version, isRemoval ? 1 : 0, expiresAt ?? .max, value ?? "")
    }

    /// The same for all records of one thing.
    var bucket: Int { Int(Self.hash("\(kind) \(id)").magnitude % UInt64(Self.bucketCount)) }

    var hash: Int64 { Self.hash("\(kind) \(id) \(version) \(expiresAt ?? 0) \(value ?? "")") }

    private static func hash(_ text: String) -> Int64 {
        Digest.sha256(Array(text.utf8)).prefix(8).reduce(0) { $0 << 8 | Int64($1) }
    }
}

/// A digest of the records in each bucket. Two replicas compare them to find out where they differ.
public struct RecordSummary: Codable, Sendable, Equatable {
    private var buckets = [Int64](repeating: 0, count: ReplicatedRecord.bucketCount)

    /// The digest of all records.
    public var digest: Int64 { buckets.reduce(0, ^) }

    /// Adds a record, or takes it out again.
    mutating func toggle(hash: Int64, bucket: Int) { buckets[bucket & (ReplicatedRecord.bucketCount - 1)] ^= hash }

    public func buckets(differingFrom other: RecordSummary) -> [Int] {
        zip(buckets, other.buckets).enumerated().filter { $0.element.0 != $0.element.1 }.map(\.offset)
    }
}
