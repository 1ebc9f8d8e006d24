import Base
import CLinux
import Glibc

/// A child process that exits when this process does.
package struct ChildProcess {
    package let pid: pid_t
    package let name: String

    /// The variable that passes the parent's process id to a child. The child asks the kernel to kill it when the parent dies, then checks that
    /// this has not already happened.
    static let parentVariable = "MESHNODE_PARENT"

    /// Starts a program.
    ///
    /// - Parameters:
    ///   - output: the file for its standard output and error, or nil to inherit ours.
    ///   - passing: environment variables to pass on even though they hold secrets.
    ///   - isDetached: whether it gets its own session and outlives this process.
    package static func start(
        _ name: String, _ program: String, _ arguments: [String], passing: [String] = [], output: String? = nil,
        isDetached: Bool = false
    ) throws(CommandFailure) -> ChildProcess {
        var descriptors: [ProgramLaunch.Descriptor] = [.open(0, path: "/dev/null", flags: O_RDONLY)]
        if let output {
            descriptors += [.open(1, path: output, flags: O_WRONLY | O_CREAT | O_APPEND), .duplicate(2, from: 1)]
        }
        var variables = ProgramEnvironment.variables(passing: passing)
        variables[parentVariable] = isDetached ? nil : String(getpid())
        // In its own group, it does not get a terminal's Ctrl-C: this process ends its children in order.
        var launch = ProgramLaunch([program] + arguments, environment: variables, descriptors: descriptors)
        launch.searchesPath = false
        launch.startsSession = isDetached
        let (result, pid) = launch.start()
        guard result == 0 else {
            throw CommandFailure(
                exitCode: 1, message: "cannot start \(name) (\(program)): \(String(cString: strerror(result)))")
        }
        return ChildProcess(pid: pid, name: name)
    }

    /// Makes this process die with its parent, or exit now if the parent is already dead. A child calls this first.
    package static func dieWithParent() {
        guard let text = getenv(parentVariable), let parent = pid_t(String(cString: text)) else { return }
        _ = mesh_die_with_parent()
        if getppid() != parent { exit(1) }
        unsetenv(parentVariable)
    }

    /// The path of the running program.
    package static var executablePath: String {
        var bytes = [CChar](repeating: 0, count: 4096)
        let count = readlink("/proc/self/exe", &bytes, 4095)
        return String(decoding: bytes[..<max(0, count)].map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }
}
