import ClientCommands
import CommandLine
import Configuration
import Glibc
import Membership
import OperatingSystem
import Trust

/// Makes the state behind a `StateLink`, and makes it again after its loss. Settings and private keys stay in the node's folder.
package enum LocalState {
    private static let contents = "people, their API keys, blocks, batches, usage and the audit log"
    /// A node that was asked to stop may still be shutting down.
    private static let lockSeconds = 3

    /// Gives a node a new, empty state on this machine.
    package static func create(for folder: JoinFolder, in directory: LocalDirectory) throws(CommandFailure) {
        // Nobody can take a name that they cannot foresee.
        let target = "\(directory.path)/meshnode-\(geteuid())-\(Digest.hex(Random.bytes(6)))"
        guard mkdir(target, 0o700) == 0 else { throw failure(making: target) }
        unlink(folder.stateDirectory)
        try orFail { try PublicFile.write(folder.stateHostFile, Array("\(NodeName.hostName ?? "")\n".utf8)) }
        guard symlink(target, folder.stateDirectory) == 0 else {
            defer { rmdir(target) }
            throw failure(making: folder.stateDirectory)
        }
    }

    /// Makes the state usable, if this is the node's machine. A node whose link was removed moves here.
    ///
    /// - Parameter given: the directory for a new state, if one is needed.
    package static func prepare(_ link: StateLink, in given: String? = nil) throws(CommandFailure) {
        let folder = link.folder
        if let problem = link.problem {
            guard !link.isElsewhere else {
                throw CommandFailure(
                    exitCode: 1,
                    message: "\(problem). To move it here without its \(contents): stop it, remove the link "
                        + "\(folder.stateDirectory), and run meshnode share. To keep what a backup has, "
                        + "run meshnode restore BACKUP before share")
            }
            guard folder.owner == geteuid() else { throw CommandFailure(exitCode: 1, message: problem) }
            try replace(link, in: given)
        }
        // This refuses a state that others can write to.
        try orFail { try SecretFile.makeDirectory(folder.stateDirectory) }
        guard folder.owner == geteuid(), !StateDirectory.isFile(folder.statementsFile) else { return }
        copy(folder.statementsCopy, to: folder.statementsFile)
    }

    private static func replace(_ link: StateLink, in given: String?) throws(CommandFailure) {
        let lock = try lock(link)
        defer { withExtendedLifetime(lock) {} }
        guard !link.isIntact else { return }
        let lost = link.target
        let parent = lost.map(ConfigurationFile.directory)
        if given == nil, let parent { try? SecretFile.makeDirectory(parent) }
        let directory: LocalDirectory
        do throws(CommandFailure) { directory = try LocalDirectory.choose(given: given ?? parent) } catch {
            guard given == nil, parent != nil else { throw error }
            throw CommandFailure(
                exitCode: 1,
                message: "\(error.message); name another with meshnode share \(OptionSpecification.localDirectory.name) DIR")
        }
        // The names of the node's jobs depend on this path.
        let keepsPath = directory.path == parent && lost.map { mkdir($0, 0o700) } == 0
        if !keepsPath { try create(for: link.folder, in: directory) }
        Output.note("warning: the node's state is lost, with its \(contents); meshnode restore brings back a backup")
        if !keepsPath { Output.note("if jobs named meshnode-… are left from before, cancel them") }
        guard link.host != NodeName.hostName else { return }
        Output.note("if node.json5 has addresses of \(Quoting.cut(link.host)), change them; meshnode doctor checks them")
    }

    /// Commands go by the link, so the configuration must not name another state.
    static func check(_ link: StateLink, leadsTo configured: String) throws(CommandFailure) {
        let folder = link.folder
        guard ConfigurationFile.resolvingLinks(folder.stateDirectory) != configured else { return }
        throw CommandFailure(
            exitCode: 2,
            message: "stateDirectory is \(Quoting.json(configured)), but share keeps the state behind the link "
                + "\(folder.stateDirectory): point that link to it too")
    }

    /// Runs a node. No other starts from its folder meanwhile, even if the state is removed under it.
    package static func holding(_ link: StateLink?, _ serve: () throws(CommandFailure) -> Void) throws(CommandFailure) {
        guard let link else { return try serve() }
        let lock = try lock(link)
        defer { withExtendedLifetime(lock) {} }
        // systemd's cleaner skips a directory that is locked (tmpfiles.d(5)).
        let directory = open(link.folder.stateDirectory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { close(directory) }
        flock(directory, LOCK_SH | LOCK_NB)
        keepStatements(link)
        defer { keepStatements(link) }
        try serve()
    }

    /// A federation of one has no peer that could send its statements again.
    package static func keepStatements(_ link: StateLink) {
        if link.isIntact { copy(link.folder.statementsFile, to: link.folder.statementsCopy) }
    }

    /// Where the state is, and what its loss would cost.
    package static func summary(_ link: StateLink) -> String {
        guard let target = link.target, let directory = try? LocalDirectory(target + "/..") else { return "" }
        return """
            the node's state is in \(target), on this machine only: \(directory.risk)
            its loss would cost \(contents), but no models or settings
            meshnode backup DIR copies all of that but the batches: fetch their results soon

            """
    }

    private static func lock(_ link: StateLink) throws(CommandFailure) -> FileLock {
        try FileLock.take(
            "\(link.folder.path)/running.lock", seconds: lockSeconds,
            held: "your node is still running on \(Quoting.cut(link.host)): stop it first")
    }

    private static func copy(_ source: String, to destination: String) {
        guard StateDirectory.isFile(source) else { return }
        do throws(TrustError) {
            try PublicFile.write(destination, try PublicFile.read(source, maximumBytes: StatementStore.maximumBytes))
        } catch { Output.note("warning: \(error.message)") }
    }

    private static func failure(making path: String) -> CommandFailure {
        let reason = String(cString: strerror(errno))
        return CommandFailure(exitCode: 1, message: "cannot make \(path): \(reason)")
    }
}

extension JoinFolder {
    fileprivate var statementsCopy: String { "\(path)/\(StatementStore.fileName)" }

    package var statementsFile: String { "\(stateDirectory)/\(StatementStore.fileName)" }
}
