import Base
import CLinux
import ClientCommands
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Storage
import Trust

/// The node that runs with a configuration file, as a command of the same machine reaches it.
package struct RunningNode {
    private let stateDirectory: String
    /// Has the node's address and its operator's token. Nil unless its folder is one that `share` or `join` has made.
    private let asOperator: Invocation?

    /// Nil if the node is not running.
    package init?(_ configuration: NodeConfiguration, path: String, _ invocation: Invocation) {
        guard StateDirectory.isInUse(configuration.stateDirectory) else { return nil }
        stateDirectory = configuration.stateDirectory
        asOperator = LocalNode(ofFile: path).map { node in
            var invocation = invocation
            invocation.values[OptionSpecification.node.name] = node.address.url
            invocation.values[OptionSpecification.tokenFile.name] = node.folder.operatorTokenFile
            return invocation
        }
    }

    package var client: NodeClient? { asOperator.flatMap { try? NodeClient($0) } }

    /// Has the node read its file again: by its API, or else by a signal.
    ///
    /// - Returns: nil if the node reports nothing after a signal. The outcome is then only in its log.
    package func reload() throws(CommandFailure) -> ReloadOutcome? {
        var failure = CommandFailure(
            exitCode: 1, message: "the running node cannot be reloaded from here: run this as its user, or stop it first")
        if let asOperator {
            do throws(CommandFailure) { return try decode(ReloadOutcome.self, try ReloadCommand.reload(asOperator)) } catch {
                if error.exitCode == UsageError.exitCode { throw error }
                failure = error
            }
        }
        return try ReloadReport(stateDirectory: stateDirectory).read { () throws(CommandFailure) in
            guard let process, kill(process, SIGHUP) == 0 else { throw failure }
        }
    }

    /// The node that has the state's lock open. Other commands take that lock too, and a SIGHUP would end them.
    package var process: pid_t? {
        guard let lock = Self.identity(of: "\(stateDirectory)/\(StateDirectory.lockName)") else { return nil }
        let commands = [CommandName.serve, .share].map { ArraySlice($0.rawValue.utf8) }
        return DirectoryNames.all(in: "/proc").compactMap { pid_t($0) }.first { process in
            let arguments = ((try? PublicFile.read("/proc/\(process)/cmdline")) ?? []).split(separator: 0)
            guard let command = arguments.dropFirst().first, commands.contains(command) else { return false }
            let descriptors = "/proc/\(process)/fd"
            return DirectoryNames.all(in: descriptors).contains { Self.identity(of: "\(descriptors)/\($0)") == lock }
        }
    }

    private static func identity(of path: String) -> [UInt]? {
        var status = stat()
        return stat(path, &status) == 0 ? [status.st_dev, status.st_ino] : nil
    }
}

extension LocalNode {
    /// Nil unless the operator's token is beside the configuration.
    package init?(ofFile path: String) {
        let folder = JoinFolder(ConfigurationFile.directory(of: path))
        guard folder.configurationFile == path, access(folder.operatorTokenFile, R_OK) == 0 else { return nil }
        self.init(folder)
    }
}

extension JoinFolder {
    package func startCommand(of file: String) -> String {
        file == configurationFile ? startCommand : "\(Invocation.program) serve --config \(shellWord(file))"
    }

    package var startCommand: String {
        if path == JoinFolder.forSharing?.path { return "\(Invocation.program) share" }
        return path == PackagedService.directory && PackagedService.isInstalled
            ? PackagedService.startCommand : "\(Invocation.program) serve --config \(configurationFile)"
    }
}
