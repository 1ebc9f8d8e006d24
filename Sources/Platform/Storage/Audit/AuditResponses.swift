import Base
import Trust

/// `GET /mesh/audit`: entries of the audit log, in order.
package struct AuditPage: Codable {
    struct Head: Codable {
        var sequence: UInt64
        var hash: String
    }

    package struct Entry: Codable {
        package var sequence: UInt64
        @Time package var at: String
        @Time var firstAt: String
        package var count: UInt64
        package var kind: String
        package var actor: String
        package var subject: String
        package var detail: String
        var hash: String
    }

    var head: Head
    package var entries: [Entry]

    package init(head: ChainHead, entries: [AuditEntry]) {
        self.head = Head(sequence: head.sequence, hash: head.hash.hex)
        self.entries = entries.map {
            Entry(
                sequence: $0.sequence, at: Timestamp.text(milliseconds: $0.at),
                firstAt: Timestamp.text(milliseconds: $0.firstAt), count: $0.count, kind: $0.kind, actor: $0.actor,
                subject: $0.subject, detail: $0.detail, hash: $0.hash.hex)
        }
    }
}

/// `GET /mesh/audit/witnesses`: the heads of their audit logs that other nodes have reported.
package struct AuditWitnessList: Codable {
    package struct Head: Codable {
        package var site: String
        package var node: String
        package var sequence: UInt64
        package var hash: String
        @Time var heardAt: String
    }

    var witness: String
    package var heads: [Head]

    package init(witness: String, heads: [AuditWitness]) {
        self.witness = witness
        self.heads = heads.map {
            Head(
                site: $0.site, node: $0.node, sequence: $0.head.sequence, hash: $0.head.hash.hex,
                heardAt: Timestamp.text(seconds: $0.lastContactAt / 1000))
        }
    }
}
