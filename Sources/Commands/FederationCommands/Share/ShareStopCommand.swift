import ClientCommands
import CommandLine
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Storage
import Trust

/// `meshnode share stop`: ends the node of `share` from another terminal.
package enum ShareStopCommand {
    private static let pollMicroseconds: UInt32 = 100_000
    /// A node first finishes its requests, which may take long.
    private static let patienceSeconds = 60

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        guard let folder = JoinFolder.forSharing, FileText.exists(folder.configurationFile) else {
            throw CommandFailure(exitCode: 1, message: "this user has no node of meshnode share")
        }
        let configuration = try ConfigurationLoader.load(folder.configurationFile, localDirectory: nil)
        guard let node = RunningNode(configuration, path: folder.configurationFile, invocation) else {
            return Output.write("the node is not running\n")
        }
        let jobs = node.client.flatMap { try? JobsCommand.current(at: $0) } ?? []
        guard let process = node.process, kill(process, SIGTERM) == 0 else {
            throw CommandFailure(
                exitCode: 1, message: "the node's process is not one of yours on this machine: run this where it was started"
            )
        }
        guard awaitEnd(of: configuration) else {
            return Output.write("the node, process \(process), ends after its last request\n")
        }
        Output.write("the node, process \(process), has ended\n")
        for job in jobs { Output.write("\(job) goes on, and waits for the node; scancel or qdel ends it now\n") }
    }

    private static func awaitEnd(of configuration: NodeConfiguration) -> Bool {
        let deadline = ContinuousClock.now + .seconds(patienceSeconds)
        while StateDirectory.isInUse(configuration.stateDirectory) {
            guard ContinuousClock.now < deadline else { return false }
            usleep(pollMicroseconds)
        }
        return true
    }
}
