import Base

/// Notices that a second machine runs under this node's name: each of the two keeps outdoing the other's records.
///
/// A peer cannot fake that by replaying records, since each counts only until this node has passed its generation.
final class TwinWatch: Sendable {
    /// A restored node may meet a few generations of its former self.
    private static let minRecords = 4
    /// The longest pause between two records of one conflict, and so how long the finding outlasts the copy.
    private static let maxPauseNanoseconds: UInt64 = 20_000_000_000

    private let conflict = Locked((records: 0, lastAt: UInt64(0)))

    /// Counts a record that another process has signed. Times are monotonic nanoseconds.
    func note(now: UInt64) {
        conflict.withLock { conflict in
            let continues = now < conflict.lastAt + Self.maxPauseNanoseconds
            conflict = (continues ? conflict.records + 1 : 1, now)
        }
    }

    func hasTwin(now: UInt64) -> Bool {
        conflict.withLock { $0.records >= Self.minRecords && now < $0.lastAt + Self.maxPauseNanoseconds }
    }
}
