import Base
import CLinux
import Glibc

/// A process that this one started and that ends with it.
struct ChildProcess {
    let pid: pid_t
    let name: String

    /// The variable that tells a child its parent: it asks the kernel to be killed when that one dies, then checks that it has not
    /// died already.
    static let parentVariable = "MESHNODE_PARENT"

    /// Starts a program.
    ///
    /// - Parameters:
    ///   - output: file that takes its standard output and error; nil: ours.
    ///   - passing: variables that it gets although they hold secrets.
    ///   - isDetached: it has a session of its own, and outlives this process.
    static func start(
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

    /// Called first thing in a child: dies with its parent, also with one that is dead already.
    static func dieWithParent() {
        guard let text = getenv(parentVariable), let parent = pid_t(String(cString: text)) else { return }
        _ = mesh_die_with_parent()
        if getppid() != parent { exit(1) }
        unsetenv(parentVariable)
    }

    /// The path of the running program.
    static var ownPath: String {
        var bytes = [CChar](repeating: 0, count: 4096)
        let count = readlink("/proc/self/exe", &bytes, 4095)
        return String(decoding: bytes[..<max(0, count)].map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }
}
