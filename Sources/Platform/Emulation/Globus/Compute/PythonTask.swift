import Base
import CLinux
import Glibc
import Transport

/// The outcome of a process that ran one task.
enum PythonOutcome: Sendable {
    /// - Parameters:
    ///   - success: if false, `text` describes the failure.
    ///   - text: a JSON string literal, including its quotes.
    case ended(success: Bool, text: String, start: Double, end: Double, system: String, python: String)
    /// The process exited without a reply.
    case lost
    case notStarted(String)
}

/// A Python process that runs one task. It leads a process group that is killed when it exits.
///
/// A dedicated thread waits for it, so that no event loop blocks.
final class PythonTask: Sendable {
    /// The parameters for launching the process.
    struct Launch: Sendable {
        var python: String
        var environment: [String: String]
        /// The file descriptor that receives the function's output.
        var output: Int32
        /// JSON input for the worker script.
        var message: [UInt8]
    }

    private enum Phase { case notStarted, running(pid_t), finished }
    private let phase = Locked(Phase.notStarted)

    /// The process id while it runs.
    var pid: pid_t? {
        phase.withLock { if case .running(let pid) = $0 { pid } else { nil } }
    }

    /// Starts the process.
    ///
    /// - Parameter ended: called once, on a separate thread, after the process and its group have exited.
    func start(_ launch: Launch, ended: @escaping @Sendable (PythonOutcome) -> Void) {
        if !startThread(name: "python", { ended(self.run(launch)) }) { ended(.notStarted("cannot start a thread")) }
    }

    /// Kills the process and its children, or prevents it from starting.
    func kill() {
        phase.withLock {
            if case .running(let pid) = $0 { Glibc.kill(-pid, SIGKILL) } else { $0 = .finished }
        }
    }

    private func run(_ launch: Launch) -> PythonOutcome {
        var pair: [Int32] = [-1, -1]
        guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0, &pair) == 0 else {
            return .notStarted("no descriptors left")
        }
        defer { close(pair[0]) }
        var pid: pid_t = 0
        // Spawn under the lock, so that `kill` sees either no process or one that it can kill.
        let result: Int32 = phase.withLock {
            guard case .notStarted = $0 else { return ECANCELED }
            let result: Int32
            (result, pid) = Self.program(launch, socket: pair[1]).start()
            if result == 0 { $0 = .running(pid) }
            return result
        }
        close(pair[1])
        guard result == 0 else { return result == ECANCELED ? .lost : .notStarted(String(cString: strerror(result))) }
        let reply = Self.send(launch.message, to: pair[0]) ? Self.receive(from: pair[0]) : []
        // Kill the group before reaping, while the pid cannot be reused.
        phase.withLock {
            Glibc.kill(-pid, SIGKILL)
            $0 = .finished
        }
        var status: Int32 = 0
        while waitpid(pid, &status, 0) < 0, errno == EINTR {}
        return Self.outcome(reply)
    }

    /// Compiles the worker script under its own file name, to distinguish its stack frames from a function's.
    private static let bootstrap = "import sys; exec(compile(sys.argv.pop(1), '<worker>', 'exec'))"

    private static func program(_ launch: Launch, socket: Int32) -> ProgramLaunch {
        ProgramLaunch(
            [launch.python, "-c", bootstrap, String(decoding: PackageResources.worker_py, as: UTF8.self)],
            environment: ProgramEnvironment.variables().merging(launch.environment) { $1 },
            descriptors: [
                .duplicate(0, from: socket), .duplicate(1, from: launch.output), .duplicate(2, from: launch.output),
            ])
    }

    private static func send(_ message: [UInt8], to descriptor: Int32) -> Bool {
        let length = UInt64(message.count).bigEndian
        let bytes = withUnsafeBytes(of: length) { Array($0) } + message
        var sent = 0
        while sent < bytes.count {
            let count = bytes.withUnsafeBytes {
                Glibc.send(descriptor, $0.baseAddress?.advanced(by: sent), $0.count - sent, Int32(MSG_NOSIGNAL))
            }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return false }
            sent += count
        }
        return true
    }

    /// Maximum reply size in bytes: enough for the largest result with every character escaped as two `\uXXXX`.
    private static let maxReplyBytes = 512 << 20

    private static func receive(from descriptor: Int32) -> [UInt8] {
        var reply: [UInt8] = []
        var part = [UInt8](repeating: 0, count: 65_536)
        while reply.count < maxReplyBytes {
            let count = recv(descriptor, &part, part.count, 0)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { break }
            reply += part[..<count]
        }
        return reply
    }

    private static func outcome(_ reply: [UInt8]) -> PythonOutcome {
        guard let end = reply.firstIndex(of: 10), let head = try? WireJSON.parseStrictly(Array(reply[..<end])),
            let success = head["success"]?.truth, let start = head["start"]?.number, let stop = head["end"]?.number,
            reply.count > end + 2, reply[end + 1] == UInt8(ascii: "\""), reply.last == UInt8(ascii: "\"")
        else { return .lost }
        return .ended(
            success: success, text: String(decoding: reply[(end + 1)...], as: UTF8.self), start: start, end: stop,
            system: head["os"]?.text ?? "", python: head["python"]?.text ?? "")
    }
}
