import CLinux
import CommandLine
import Configuration
import DiagnosticCommands
import Glibc
import NodeFolder
import OperatingSystem
import Transport

/// A restart by which a running node takes up a change of its federation. The process stays the same, so it needs no service manager.
///
/// A stop gives requests only `timeouts.drainSeconds`, and takes no new ones meanwhile. So the node first goes on serving until its
/// requests have ended.
struct PendingRestart {
    /// A busy node is never idle: it waits this many times for the requests that run, and then stops all the same.
    private static let maxRounds = 3

    private let deadline = mesh_monotonic_ns() + UInt64(FederationChange.maxRestartWaitSeconds) * 1_000_000_000
    private var roundStartedAt = mesh_monotonic_ns()
    private var roundsLeft = maxRounds

    /// Nil unless `join` or `leave` has changed the file, and the node could start with it.
    init?(from old: NodeConfiguration, to new: NodeConfiguration, sockets: ListeningSockets) {
        guard new.federation != old.federation, new.formerNames.contains(old.fullName) else { return nil }
        // A node closes inherited sockets when it stops, and only their owner can pass them again.
        guard (try? SocketActivation())?.descriptors.isEmpty == true, access(Self.program, X_OK) == 0 else { return nil }
        let ownPorts = (sockets.api + sockets.mesh + sockets.admin).map { Int($0.address.port) }
        let canListen = [new.listen.api, new.listen.mesh, new.listen.admin].compactMap(\.self).allSatisfy {
            ListenAddress(address: $0.address, port: ownPorts.contains($0.port) ? 0 : $0.port).bindProblem == nil
        }
        guard canListen, Preflight.problems(of: new).isEmpty else { return nil }
    }

    /// Whether it is time to stop. Poll this.
    mutating func isDue(_ workers: [Worker]) -> Bool {
        guard mesh_monotonic_ns() < deadline else { return true }
        guard !workers.contains(where: hasRequestOfThisRound) else { return false }
        roundStartedAt = mesh_monotonic_ns()
        roundsLeft -= 1
        return roundsLeft == 0
    }

    /// Event streams and the connections of peers and jobs have no end, and do not count.
    private func hasRequestOfThisRound(_ worker: Worker) -> Bool {
        Blocking.run { [roundStartedAt] in
            await worker.withOpenExchanges { exchanges in
                exchanges.contains {
                    $0.startedAt <= roundStartedAt && $0.request.head.method == .post && !$0.request.user.isEmpty
                }
            }
        }
    }

    /// Replaces the program of a node that has stopped.
    static func execute() throws(CommandFailure) -> Never {
        // The options of `share` apply only the first time, and it refuses those that the file no longer matches.
        let isShared = CommandLine.arguments.dropFirst().first == CommandName.share.rawValue
        let arguments = CommandLine.arguments.prefix(isShared ? 2 : .max)
        LogOutput.shared.flush()
        execv(program, arguments.map { strdup($0) } + [nil])
        throw .system("run", program)
    }

    /// After an upgrade, the program that has taken this one's place.
    private static var program: String {
        let path = ChildProcess.executablePath
        let mark = " (deleted)"
        return path.hasSuffix(mark) ? String(path.dropLast(mark.count)) : path
    }
}
