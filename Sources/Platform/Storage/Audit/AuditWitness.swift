import Base
import CLinux
import Trust

/// A node's audit chain head, stored by another node. A log that is later truncated or rewritten contradicts it.
public struct AuditWitness: Sendable, Equatable {
    /// Whose log it is.
    public var site: String
    public var node: String
    public var head: ChainHead
    /// Milliseconds since 1970.
    public var lastContactAt: UInt64

    public init(site: String, node: String, head: ChainHead, lastContactAt: UInt64) {
        self.site = site
        self.node = node
        self.head = head
        self.lastContactAt = lastContactAt
    }

    /// Maximum heads stored per node. Beyond that, `evictionIndex` selects one to delete.
    static let maxHeadsPerNode = 256
    /// Maximum number of nodes whose heads are stored.
    static let maxNodes = 1024

    /// Describes how this head contradicts earlier ones; nil if it does not.
    func contradiction(to known: [AuditWitness]) -> String? {
        if known.contains(where: { $0.head.sequence == head.sequence && $0.head.hash != head.hash }) {
            return "its entry \(head.sequence) is another than the one it told of before: the log was written anew"
        }
        guard let highest = known.map(\.head.sequence).max(), head.sequence < highest else { return nil }
        return
            "it reports entry \(head.sequence) as its last, but reported entry \(highest) before: the log was cut or set back"
    }

    /// The stored heads, in sequence order.
    static func all(
        _ database: borrowing Database, site: String? = nil, node: String? = nil, limit: Int = .max
    ) throws(StorageError) -> [AuditWitness] {
        var statement = try database.prepare(
            """
            SELECT site, node, sequence, hash, heard_at FROM witnesses
            WHERE (?1 IS NULL OR site = ?1) AND (?2 IS NULL OR node = ?2) ORDER BY site, node, sequence LIMIT ?3
            """)
        try statement.bind(1, site)
        try statement.bind(2, node)
        try statement.bind(3, Int64(limit))
        var found: [AuditWitness] = []
        while try statement.step() {
            guard let hash = SHA256Digest(hex: statement.text(3) ?? "") else { continue }
            found.append(
                AuditWitness(
                    site: statement.text(0) ?? "", node: statement.text(1) ?? "",
                    head: ChainHead(sequence: UInt64(clamping: statement.integer(2)), hash: hash),
                    lastContactAt: UInt64(clamping: statement.integer(4))))
        }
        return found
    }

    func insert(_ database: borrowing Database) throws(StorageError) {
        var statement = try database.prepare("INSERT OR IGNORE INTO witnesses VALUES (?, ?, ?, ?, ?)")
        try statement.bind(1, site)
        try statement.bind(2, node)
        try statement.bind(3, Int64(clamping: head.sequence))
        try statement.bind(4, head.hash.hex)
        try statement.bind(5, Int64(clamping: lastContactAt))
        try statement.run()
    }

    /// Selects the head to delete when a node has too many: the one that leaves the smallest gap relative to its age, so that old history thins
    /// out but stays covered. Contradicting heads are deleted last, and the first and last heads never.
    ///
    /// - Parameter heads: at least three, in sequence order.
    static func evictionIndex(_ heads: [AuditWitness]) -> Int {
        let last = heads[heads.count - 1].head.sequence
        var best = 1
        var smallestGap = Double.infinity
        for index in 1..<heads.count - 1 {
            let (before, current, after) = (
                heads[index - 1].head.sequence, heads[index].head.sequence, heads[index + 1].head.sequence
            )
            guard before < current, current < after else { continue }
            let gap = Double(after - before) / Double(last - current + 1)
            if gap < smallestGap { (best, smallestGap) = (index, gap) }
        }
        return best
    }

    func delete(_ database: borrowing Database) throws(StorageError) {
        var statement = try database.prepare(
            "DELETE FROM witnesses WHERE site = ? AND node = ? AND sequence = ? AND hash = ?")
        try statement.bind(1, site)
        try statement.bind(2, node)
        try statement.bind(3, Int64(clamping: head.sequence))
        try statement.bind(4, head.hash.hex)
        try statement.run()
    }
}

/// The most recently stored chain head of each other node, used to rate-limit writes.
struct WitnessedHeads: Sendable {
    private struct Last: Sendable {
        var head: ChainHead
        var at: UInt64
    }

    private var heads: [String: Last] = [:]

    /// Minimum interval between two stored heads of one node.
    static let minIntervalMilliseconds: UInt64 = 1000

    /// Whether the head is new and should be stored.
    mutating func admit(_ witness: AuditWitness) -> Bool {
        let name = "\(witness.site)/\(witness.node)"
        if let last = heads[name] {
            guard last.head != witness.head, witness.lastContactAt >= last.at + Self.minIntervalMilliseconds else {
                return false
            }
        } else if heads.count >= AuditWitness.maxNodes {
            return false
        }
        heads[name] = Last(head: witness.head, at: witness.lastContactAt)
        return true
    }
}

extension AuditLog {
    /// Stores another node's chain head asynchronously; never blocks. A head that contradicts that node's earlier heads is recorded in the audit
    /// log.
    public func witness(site: String, node: String, head: ChainHead) {
        let witness = AuditWitness(site: site, node: node, head: head, lastContactAt: mesh_realtime_ns() / 1_000_000)
        guard witnessed.withLock({ $0.admit(witness) }) else { return }
        Task {
            do throws(StorageError) {
                guard let contradiction = try await store.save(witness) else { return }
                record(.refusal, actor: "\(site)/\(node)", subject: "its audit log", detail: contradiction)
                log("the audit log of \(site)/\(node): \(contradiction)")
            } catch { log("cannot store another node's audit log head: \(error)") }
        }
    }

    /// The stored chain heads of other nodes, in order.
    ///
    /// - Parameters:
    ///   - site, node: filters; nil matches all.
    ///   - limit: maximum number of heads. At most `AuditWitness.maxHeadsPerNode` are stored per node.
    public func witnesses(site: String?, node: String?, limit: Int = .max) async throws(StorageError) -> [AuditWitness] {
        try await store.witnesses(site: site, node: node, limit: limit)
    }

    /// Written entries in sequence order.
    ///
    /// - Parameters:
    ///   - sequence: return entries after this one.
    ///   - limit: maximum number of entries.
    public func entries(after sequence: UInt64, limit: Int) async throws(StorageError) -> [AuditEntry] {
        try await store.entries(after: sequence, limit: limit)
    }
}
