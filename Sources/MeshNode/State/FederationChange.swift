import Configuration
import Glibc
import Host
import NodeCore
import Storage

/// Brings the state directory of a node that has joined another federation up to date. Each step can be repeated after a crash.
enum FederationChange {
    /// The old federation's peers, authorities, invitations and statements.
    private static let outdatedFiles = [KnownPeerWriter.fileName, "federation.db", "authorities", StatementStore.fileName]

    /// Where `join` leaves the new federation's statements. The old node may still be running, and writing its own.
    static func stagedStatements(of federation: String, in stateDirectory: String) -> String {
        "\(stateDirectory)/statements-\(federation).next"
    }

    /// - Parameter configuration: its state directory is locked by this process, and no database is open.
    static func complete(_ configuration: NodeConfiguration, log: Logger) throws(CommandFailure) {
        guard let former = configuration.formerNames.last else { return }
        let directory = configuration.stateDirectory
        let staged = stagedStatements(of: configuration.federation, in: directory)
        if access(staged, F_OK) == 0 {
            let aside = "\(directory)/before-join-\(former.federation)"
            guard mkdir(aside, 0o700) == 0 || errno == EEXIST else { throw .system("make", aside) }
            for name in outdatedFiles.flatMap({ name in ([""] + StateDirectory.auxiliaryFileSuffixes).map { name + $0 } }) {
                guard rename("\(directory)/\(name)", "\(aside)/\(name)") == 0 || errno == ENOENT else {
                    throw .system("move", name)
                }
            }
            guard rename(staged, "\(directory)/\(StatementStore.fileName)") == 0 else { throw .system("move", staged) }
            log.info("this node has changed its federation: from=\(former.federation) to=\(configuration.federation)")
        }
        try orFail {
            try AuditFiles.handOver(
                in: directory, from: configuration.formerNames.map(\.auditOwner), to: configuration.fullName.auditOwner)
        }
    }
}

extension FullNodeName {
    var auditOwner: AuditOwner { AuditOwner(federation: federation, site: site, node: node) }
}
