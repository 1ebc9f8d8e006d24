import CLinux
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Storage

/// A directory on a disk of this machine, in which a user can make a folder that nobody else can replace.
package struct LocalDirectory {
    /// Absolute, and without symbolic links.
    package let path: String

    /// The longer-lived one first. `TMPDIR` and `XDG_RUNTIME_DIR` often end with the login.
    private static let candidates = ["/var/tmp", "/tmp"]
    /// `f_type` of tmpfs and ramfs (statfs(2)).
    private static let memoryFileSystems: [UInt32] = [0x0102_1994, 0x8584_58f6]
    private static let maxQuestions = 3

    package init(_ given: String) throws(CommandFailure) {
        func failure(_ problem: String) -> CommandFailure {
            CommandFailure(exitCode: 1, message: "\(Quoting.json(given)) cannot hold the node's state: \(problem)")
        }
        guard let resolved = realpath(given, nil) else { throw failure(String(cString: strerror(errno))) }
        path = String(cString: resolved)
        free(resolved)
        if let shared = SharedFileSystem.under(path) { throw failure("it is on \(shared.name), which corrupts databases") }
        guard access("\(path)/.", W_OK | X_OK) == 0 else { throw failure(String(cString: strerror(errno))) }
        let ancestors = sequence(first: path) { ConfigurationFile.directory(of: $0) }.prefix { !$0.isEmpty }
        if let open = ancestors.first(where: Self.isOpenToOthers) {
            throw failure("other users can replace what is in \(Quoting.json(open))")
        }
    }

    /// The directory that the option names, or else a usual one, or else the one that the user types.
    package static func choose(given: String?, for command: String = "share") throws(CommandFailure) -> LocalDirectory {
        if let given { return try LocalDirectory(given) }
        var usable: [LocalDirectory] = []
        var problems: [String] = []
        for path in candidates {
            do throws(CommandFailure) { usable.append(try LocalDirectory(path)) } catch { problems.append(error.message) }
        }
        if let best = usable.first(where: { !$0.isInMemory }) ?? usable.first { return best }
        problems.forEach(Output.note)
        if isatty(0) == 1, let typed = ask() { return typed }
        throw CommandFailure(
            exitCode: 1,
            message: "the node's state needs a disk of this machine: name a directory there with "
                + "meshnode \(command) \(OptionSpecification.localDirectory.name) DIR")
    }

    /// What can remove the files in it.
    var risk: String {
        if isInMemory { return "that is in memory, so a reboot removes it" }
        return path == "/tmp"
            ? "a reboot or a cleaner of old files may remove it"
            : "it outlasts a reboot, unless this machine is reinstalled or cleans up old files"
    }

    private var isInMemory: Bool { Self.memoryFileSystems.contains(mesh_file_system(path)) }

    private static func ask() -> LocalDirectory? {
        Signals.unblock()
        defer { Signals.block() }
        for _ in 0..<maxQuestions {
            Output.write("a directory on a disk of this machine, for the node's state? ")
            guard let answer = readLine(), !answer.isEmpty else { return nil }
            do throws(CommandFailure) { return try LocalDirectory(answer) } catch { Output.note(error.message) }
        }
        return nil
    }

    private static func isOpenToOthers(_ path: String) -> Bool {
        var status = stat()
        // In a user namespace, root's files show another owner than 0.
        var root = stat()
        guard lstat(path, &status) == 0, stat("/", &root) == 0, [0, root.st_uid, geteuid()].contains(status.st_uid) else {
            return true
        }
        return status.st_mode & (S_IWGRP | S_IWOTH) != 0 && status.st_mode & S_ISVTX == 0
    }
}
