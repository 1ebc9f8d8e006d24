import Base
import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Storage
import Trust

/// `meshnode audit list`: shows the newest audit log entries of a running node.
package enum AuditListCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        var query = "limit=\(invocation.integer(.limit) ?? 100)"
        if let after = invocation.integer(.after) { query += "&after=\(after)" }
        let body = try NodeClient(invocation).get("/mesh/audit?\(query)")
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["ENTRY", "AT", "KIND", "TIMES", "BY", "ON", "WHAT"])
        for entry in try decode(AuditPage.self, body).entries {
            table.add([
                "\(entry.sequence)", entry.at, entry.kind, "\(entry.count)", entry.actor,
                entry.subject.isEmpty ? "-" : entry.subject, entry.detail,
            ])
        }
        Output.write(table.isEmpty ? "no entries\n" : table.text)
    }
}

/// `meshnode audit verify`: checks that the local audit log is unmodified and matches the heads that other nodes witnessed.
package enum AuditVerifyCommand {
    private struct Result: Encodable {
        var ok: Bool
        var node: String
        /// Sequence numbers of the oldest retained entry and of the newest.
        var first: UInt64
        var last: UInt64
        var hash: String
        var witnessed: Int
        var breaksAt: UInt64?
        var reason: String?
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let configuration = try ConfigurationLoader.load(invocation.text(.config) ?? "")
        var heads: [ChainHead] = []
        for witness in invocation.list(.witness) ?? [] {
            let witnessed = try fetchAuditWitnessList(witness, configuration, invocation)
            if witnessed.isEmpty {
                Output.note("\(witness) has not witnessed the audit log of \(configuration.site)/\(configuration.node)")
            }
            heads += witnessed
        }
        let report = try orFail { try AuditVerification.check(directory: configuration.stateDirectory, witnessed: heads) }
        let ownNames = (configuration.formerNames + [configuration.fullName]).map(\.auditOwner)
        if let other = report.owners.first(where: { !ownNames.contains($0) }) {
            throw CommandFailure(
                exitCode: 1, message: "the audit log belongs to \(other.site)/\(other.node) in \(other.federation)")
        }
        let name = "\(configuration.site)/\(configuration.node)"
        if invocation.flag(.json) {
            Output.write(
                try encode(
                    Result(
                        ok: report.fault == nil, node: name, first: report.start.sequence + 1, last: report.head.sequence,
                        hash: report.head.hash.hex, witnessed: report.witnesses, breaksAt: report.fault?.sequence,
                        reason: report.fault?.message)))
        }
        if let fault = report.fault {
            throw CommandFailure(
                exitCode: 1, message: "the audit log of \(name) breaks at entry \(fault.sequence): \(fault.message)")
        }
        guard !invocation.flag(.json) else { return }
        let older = report.start.sequence > 0 ? " (older files were removed)" : ""
        Output.write(
            "the audit log of \(name) is intact: entries \(report.start.sequence + 1) to \(report.head.sequence)\(older), "
                + "\(report.witnesses) witnessed heads agree; last hash \(report.head.hash.hex)\n")
    }

    /// Fetches the chain heads of this node that a witness has stored.
    private static func fetchAuditWitnessList(
        _ witness: String, _ configuration: NodeConfiguration, _ invocation: Invocation
    ) throws(CommandFailure) -> [ChainHead] {
        var witnessInvocation = invocation
        witnessInvocation.values[OptionSpecification.node.name] = witness
        let query =
            "site=\(percentEncoded(configuration.site))&node=\(percentEncoded(configuration.node))"
        let body = try NodeClient(witnessInvocation).get("/mesh/audit/witnesses?\(query)")
        var heads: [ChainHead] = []
        for head in try decode(AuditWitnessList.self, body).heads
        where head.site == configuration.site && head.node == configuration.node {
            guard let hash = SHA256Digest(hex: head.hash) else {
                throw CommandFailure(exitCode: 1, message: "\(witness): a witnessed head has no hash")
            }
            heads.append(ChainHead(sequence: head.sequence, hash: hash))
        }
        return heads
    }
}
