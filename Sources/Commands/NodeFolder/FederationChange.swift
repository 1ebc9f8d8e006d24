import ClientCommands
import Configuration
import Glibc
import Membership
import OperatingSystem
import Storage
import Trust

/// Brings the state directory of a node that has joined or left a federation up to date. Each step can be repeated after a crash.
package enum FederationChange {
    /// How long a running node lets its requests go on before it restarts for the change.
    package static let maxRestartWaitSeconds = 600

    /// The old federation's peers, authorities, invitations, statements and history of states.
    package static let outdatedFiles = [
        KnownPeerStore.fileName, "federation.db", "authorities", "history.json", StatementStore.fileName,
    ]

    /// Where `join` and `leave` put the new federation's statements. The old node may still be running, and writing its own.
    package static func stagedStatements(of federation: String, in stateDirectory: String) -> String {
        "\(stateDirectory)/statements-\(federation).next"
    }

    /// Whether the node has yet to start in the federation that its configuration names.
    package static func isPending(_ configuration: NodeConfiguration) -> Bool {
        StateDirectory.isFile(stagedStatements(of: configuration.federation, in: configuration.stateDirectory))
    }

    /// All that a node has stored of the federation that a configuration names, whether that is its former, present or next one.
    package static func ledger(of configuration: NodeConfiguration) throws(CommandFailure) -> TrustLedger {
        let federation = configuration.federation
        let state = configuration.stateDirectory
        let ledger = TrustLedger(
            federation: federation, roots: try orFail { try Certificate.load(pemFile: configuration.trust.caFile) })
        let stored = [StateDirectory.folder(ofFormer: federation, in: state), state].map {
            "\($0)/\(StatementStore.fileName)"
        }
        for file in stored + [stagedStatements(of: federation, in: state)] {
            StatementStore(path: file, log: Logger(level: .error, json: false, source: "leave")).load(
                into: ledger, now: PeerGate.now)
        }
        return ledger
    }

    /// After `leave`, so that a later join makes a new key. After `join`, the key of the node's own federation is its way back.
    package static func discardFormerKey(_ configuration: NodeConfiguration) {
        guard configuration.trust.issuer != nil, let former = configuration.formerNames.last else { return }
        // Later, the same files may hold the key of a new membership.
        if isPending(configuration), let notice = DepartureNotice(pendingFor: configuration) {
            // If this fails, `leave` says that the other sites are not told, and what their operator must do.
            try? notice.followRenewal(in: configuration.stateDirectory)
        }
        let folder = JoinFolder(ConfigurationFile.directory(of: configuration.trust.keyFile)).inFederation(former.federation)
        for file in [folder.keyFile, folder.certificateFile] { unlink(file) }
    }

    /// - Parameter configuration: its state directory is locked by this process, and no database is open.
    package static func complete(_ configuration: NodeConfiguration, log: Logger) throws(CommandFailure) {
        guard let former = configuration.formerNames.last else { return }
        let directory = configuration.stateDirectory
        let staged = stagedStatements(of: configuration.federation, in: directory)
        if isPending(configuration) {
            let aside = StateDirectory.folder(ofFormer: former.federation, in: directory)
            guard mkdir(aside, 0o700) == 0 || errno == EEXIST else { throw .system("make", aside) }
            for name in outdatedFiles.flatMap({ name in ([""] + StateDirectory.auxiliaryFileSuffixes).map { name + $0 } }) {
                guard rename("\(directory)/\(name)", "\(aside)/\(name)") == 0 || errno == ENOENT else {
                    throw .system("move", name)
                }
            }
            discardFormerKey(configuration)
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
    package var auditOwner: AuditOwner { AuditOwner(federation: federation, site: site, node: node) }
}
