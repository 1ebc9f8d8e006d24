import Client
import Configuration
import Glibc
import Host
import NodeCore
import Storage

/// Brings the state directory of a node that has joined or left a federation up to date. Each step can be repeated after a crash.
enum FederationChange {
    /// The old federation's peers, authorities, invitations, statements and history of states.
    private static let outdatedFiles = [
        KnownPeerWriter.fileName, "federation.db", "authorities", "history.json", StatementStore.fileName,
    ]

    /// Where `join` and `leave` put the new federation's statements. The old node may still be running, and writing its own.
    static func stagedStatements(of federation: String, in stateDirectory: String) -> String {
        "\(stateDirectory)/statements-\(federation).next"
    }

    /// Where the files of a former federation are.
    static func folder(ofFormer federation: String, in stateDirectory: String) -> String {
        "\(stateDirectory)/before-join-\(federation)"
    }

    /// Whether the node has yet to start in the federation that its configuration names.
    static func isPending(_ configuration: NodeConfiguration) -> Bool {
        StateDirectory.isFile(stagedStatements(of: configuration.federation, in: configuration.stateDirectory))
    }

    /// - Parameter configuration: its state directory is locked by this process, and no database is open.
    static func complete(_ configuration: NodeConfiguration, log: Logger) throws(CommandFailure) {
        guard let former = configuration.formerNames.last else { return }
        let directory = configuration.stateDirectory
        let staged = stagedStatements(of: configuration.federation, in: directory)
        if isPending(configuration) {
            let aside = folder(ofFormer: former.federation, in: directory)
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

/// The side of the command that has changed the file.
extension FederationChange {
    /// How long a node may take to start. An idle one has also stopped by then.
    private static let startSeconds = 15

    /// Has a running node restart, and returns whether it has.
    static func restart(_ node: RunningNode, as next: NodeConfiguration) -> Bool {
        do throws(CommandFailure) {
            guard try node.reload()?.restarts == true else { return false }
        } catch {
            Output.note("warning: \(error.message)")
            return false
        }
        Output.note("the node restarts once its running requests have ended")
        let seconds = PendingRestart.maxWaitSeconds + Int(next.timeouts.drainSeconds) + startSeconds
        func isRunning() -> Bool { Blocking.wait(seconds: startSeconds) { StateDirectory.isInUse(next.stateDirectory) } }
        _ = Blocking.wait(seconds: seconds) { !isPending(next) || !isRunning() }
        guard !isPending(next) else { return false }
        // A node whose peers do not answer is not ready, but serves.
        if let client = node.client {
            _ = Blocking.wait(seconds: startSeconds) { (try? client.fetch("/readyz"))?.status == 200 }
        }
        return StateDirectory.isInUse(next.stateDirectory)
    }
}

extension FullNodeName {
    var auditOwner: AuditOwner { AuditOwner(federation: federation, site: site, node: node) }
}
