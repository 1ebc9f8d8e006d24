import Base
import OperatingSystem
import Trust

/// The periods for which a node has lost its usage records, and asks other nodes for theirs.
package struct LostUsage: Codable, Sendable {
    package struct Period: Codable, Equatable, Sendable {
        /// Milliseconds since 1970. The end is the node's next start, and nil before that.
        package let since: UInt64
        package var until: UInt64?
        /// The nodes that have sent all that they have.
        package var restoredFrom: Set<String> = []
    }

    package static let fileName = "usage-lost.json"
    private static let maxPeriods = 8
    private static let maxFileBytes = 8 << 20
    /// A request that ended just before a backup may not have been written yet.
    private static let unwrittenMilliseconds: UInt64 = 60_000

    package var periods: [Period]

    /// A file that cannot be read is taken for empty.
    package init(directory: String) {
        let bytes = try? PublicFile.read("\(directory)/\(Self.fileName)", maximumBytes: Self.maxFileBytes)
        periods = bytes.flatMap { JSONCoding.decode(LostUsage.self, $0) }?.periods ?? []
    }

    /// Notes that the records end at this time, in milliseconds since 1970.
    package mutating func add(since: UInt64) {
        let period = Period(since: since - min(since, Self.unwrittenMilliseconds))
        periods = periods.suffix(Self.maxPeriods - 1) + [period]
    }

    package func save(in directory: String) throws(TrustError) {
        try SecretFile.write("\(directory)/\(Self.fileName)", JSONCoding.encode(self) ?? [])
    }
}
