import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Transport

/// Has a running node take up the federation that a command has written into its file, and waits for that.
struct NodeRestart {
    enum Effect {
        case notNeeded, restarted, notRunning, needsRestart
    }

    let effect: Effect
    private let startCommand: String

    init(of next: NodeConfiguration, path: String, _ invocation: Invocation) {
        startCommand = JoinFolder(ConfigurationFile.directory(of: path)).startCommand(of: path)
        if !FederationChange.isPending(next) {
            effect = .notNeeded
        } else if let node = RunningNode(next, path: path, invocation), Self.restart(node, as: next) {
            effect = .restarted
        } else {
            effect = StateDirectory.isInUse(next.stateDirectory) ? .needsRestart : .notRunning
        }
    }

    var text: String {
        switch effect {
        case .notNeeded: ""
        case .restarted: "the running node has restarted with this\n"
        case .notRunning: "to take effect, start it:\n  \(startCommand)\n"
        case .needsRestart:
            "to take effect, it must restart: stop the running node, and start it again:\n  \(startCommand)\n"
        }
    }

    /// How long a node may take to start. An idle one has also stopped by then.
    private static let startSeconds = 15

    /// Has a running node restart, and returns whether it has.
    private static func restart(_ node: RunningNode, as next: NodeConfiguration) -> Bool {
        do throws(CommandFailure) {
            guard try node.reload()?.restarts == true else { return false }
        } catch {
            Output.note("warning: \(error.message)")
            return false
        }
        Output.note("the node restarts once its running requests have ended")
        let seconds = FederationChange.maxRestartWaitSeconds + Int(next.timeouts.drainSeconds) + startSeconds
        func isRunning() -> Bool { Blocking.wait(seconds: startSeconds) { StateDirectory.isInUse(next.stateDirectory) } }
        _ = Blocking.wait(seconds: seconds) { !FederationChange.isPending(next) || !isRunning() }
        guard !FederationChange.isPending(next) else { return false }
        // A node whose peers do not answer is not ready, but serves.
        if let client = node.client {
            _ = Blocking.wait(seconds: startSeconds) { (try? client.fetch("/readyz"))?.status == 200 }
        }
        return StateDirectory.isInUse(next.stateDirectory)
    }
}
