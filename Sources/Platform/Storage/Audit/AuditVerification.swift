import Glibc
import Trust

/// The result of verifying a node's audit log.
public struct AuditVerification: Sendable, Equatable {
    /// The point at which the log differs from what was written.
    public struct Fault: Sendable, Equatable {
        /// Sequence number of the first wrong or missing entry.
        public var sequence: UInt64
        public var message: String
    }

    /// The names under which the log was written, the oldest first.
    public var owners: [AuditOwner]
    /// The head that precedes the oldest entry. A sequence above 0 means that older files were deleted.
    public var start: ChainHead
    public var head: ChainHead
    public var fault: Fault?
    /// Number of witnessed heads checked against the log.
    public var witnesses = 0

    /// Number of entries read at a time.
    private static let pageSize = 1000

    /// Verifies the files in a directory: each entry must follow from the previous one, from the oldest remaining to the newest, and every
    /// witnessed head must be present.
    ///
    /// - Parameter witnessed: heads of this log that other nodes stored.
    /// - Throws: if a file cannot be read.
    public static func check(
        directory: String, witnessed: [ChainHead] = []
    ) throws(StorageError) -> AuditVerification {
        let path = "\(directory)/\(AuditFile.name)"
        var files = AuditArchive.list(directory).map(\.path)
        if access(path, F_OK) == 0 { files.append(path) }
        guard let first = files.first else { throw StorageError(.file, "there is no audit log in \(directory)") }
        let (owner, start) = try AuditFile.chain(try Database(path: first, creates: false))
        var report = AuditVerification(owners: [owner], start: start, head: start)
        if start.sequence == 0, start.hash != owner.genesis {
            report.fault = Fault(
                sequence: 1, message: "the log does not start with the genesis hash of \(owner.site)/\(owner.node)")
        }
        var unmatchedHeads = Dictionary(grouping: witnessed, by: \.sequence)
        report.witnesses = witnessed.count
        for file in files where report.fault == nil { try report.verifyFile(file, &unmatchedHeads) }
        guard report.fault == nil, let missing = unmatchedHeads.keys.filter({ $0 > report.head.sequence }).min() else {
            return report
        }
        report.fault = Fault(
            sequence: report.head.sequence + 1,
            message: "the log ends with entry \(report.head.sequence); entry \(missing) was witnessed: the log was truncated"
        )
        return report
    }

    private mutating func verifyFile(
        _ path: String, _ unmatchedHeads: inout [UInt64: [ChainHead]]
    ) throws(StorageError) {
        let database = try Database(path: path, creates: false)
        let (found, fileStart) = try AuditFile.chain(database)
        if owners.last != found { owners.append(found) }
        guard fileStart == head else {
            fault = Fault(
                sequence: head.sequence + 1, message: "\(path) does not continue from the end of the previous file")
            return
        }
        while true {
            let page = try AuditFile.entries(database, after: head.sequence, limit: Self.pageSize)
            for entry in page {
                guard entry.sequence == head.sequence + 1 else {
                    fault = Fault(sequence: head.sequence + 1, message: "entry \(head.sequence + 1) is missing")
                    return
                }
                guard entry.hash == AuditChain.hash(of: entry, after: head.hash) else {
                    fault = Fault(
                        sequence: entry.sequence, message: "entry \(entry.sequence) was modified after it was written")
                    return
                }
                head = ChainHead(sequence: entry.sequence, hash: entry.hash)
                if unmatchedHeads.removeValue(forKey: entry.sequence)?.contains(where: { $0.hash != entry.hash }) == true {
                    fault = Fault(
                        sequence: entry.sequence,
                        message:
                            "entry \(entry.sequence) differs from the witnessed entry: the log was rewritten")
                    return
                }
            }
            if page.count < Self.pageSize { return }
        }
    }
}
