import Glibc

/// How to start a program. It gets its own process group, which can be terminated as a whole, and inherits no blocked signals.
public struct ProgramLaunch: Sendable {
    /// Sets up one descriptor of the new process.
    public enum Descriptor: Sendable {
        /// Opens a file with the flags of `open(2)`. A new file gets mode 0600.
        case open(Int32, path: String, flags: Int32)
        case duplicate(Int32, from: Int32)
    }

    private let arguments: [String]
    private let environment: [String: String]
    private let descriptors: [Descriptor]
    /// Whether a program name without a slash is looked up in `PATH`.
    public var searchesPath = true
    /// Whether signals that this process ignores get their default action back.
    public var resetsSignals = false
    /// Whether the process gets a session of its own, and not only a group.
    public var startsSession = false

    /// - Parameters:
    ///   - arguments: the program, then its arguments.
    ///   - descriptors: applied in order.
    public init(_ arguments: [String], environment: [String: String], descriptors: [Descriptor]) {
        self.arguments = arguments
        self.environment = environment
        self.descriptors = descriptors
    }

    /// Why a program would not start, and what to do; nil if it would.
    public static func problem(withProgram program: String) -> String? {
        let folders = (getenv("PATH").map { String(cString: $0) } ?? "/bin:/usr/bin").split(separator: ":")
        var status = stat()
        let paths: [String] = program.contains("/") ? [program] : folders.map { "\($0)/\(program)" }
        let files = paths.filter { stat($0, &status) == 0 && status.st_mode & S_IFMT == S_IFREG }
        if files.contains(where: { access($0, X_OK) == 0 }) { return nil }
        if let file = files.first { return "\(jsonQuoted(file)) is not executable: run chmod +x on it" }
        let advice =
            program.contains(" ")
            ? "no shell reads the command, so write each argument as a string of its own"
            : program.hasPrefix("~")
                ? "no shell reads the command, so write the whole path" : "correct it, or write the whole path"
        return "the program \(jsonQuoted(program)) \(program.contains("/") ? "does not exist" : "is not in PATH"): \(advice)"
    }

    /// - Returns: 0 and the new process, or an `errno`.
    public func start() -> (error: Int32, pid: Int32) {
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        for descriptor in descriptors {
            switch descriptor {
            case .open(let target, let path, let flags):
                posix_spawn_file_actions_addopen(&actions, target, path, flags, 0o600)
            case .duplicate(let target, let source): posix_spawn_file_actions_adddup2(&actions, source, target)
            }
        }
        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        defer { posix_spawnattr_destroy(&attributes) }
        var signals = sigset_t()
        sigemptyset(&signals)
        posix_spawnattr_setsigmask(&attributes, &signals)
        if resetsSignals { sigfillset(&signals) }
        posix_spawnattr_setsigdefault(&attributes, &signals)
        posix_spawnattr_setpgroup(&attributes, 0)
        // 0x80 is POSIX_SPAWN_SETSID, which Glibc does not export.
        let group = startsSession ? 0x80 : POSIX_SPAWN_SETPGROUP
        posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF | group))
        let argv = arguments.map { strdup($0) } + [nil]
        let envp = environment.map { strdup("\($0.key)=\($0.value)") } + [nil]
        defer { for pointer in argv + envp { free(pointer) } }
        let program = arguments.first ?? ""
        var pid: pid_t = 0
        let error =
            searchesPath
            ? posix_spawnp(&pid, program, &actions, &attributes, argv, envp)
            : posix_spawn(&pid, program, &actions, &attributes, argv, envp)
        return (error, pid)
    }
}
