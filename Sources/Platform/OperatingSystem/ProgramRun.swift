import Base
import CLinux
import Glibc

/// Why a program run produced no usable result.
struct ProgramFault: Error {
    let description: String
    /// Whether the program still has to be killed.
    let isRunning: Bool

    init(_ description: String, isRunning: Bool = true) {
        self.description = description
        self.isRunning = isRunning
    }
}

/// Runs a program to completion within time and output limits. Blocks the calling thread.
package enum ProgramRun {
    package struct Limits {
        package var seconds: Double
        /// Maximum bytes of standard output. Standard error is truncated at the same size.
        var outputBytes: Int
        /// Whether standard output is dropped. It then has no limit.
        var discardsOutput: Bool

        package init(seconds: Double = 10, outputBytes: Int = 64 << 10, discardsOutput: Bool = false) {
            (self.seconds, self.outputBytes, self.discardsOutput) = (seconds, outputBytes, discardsOutput)
        }
    }

    package struct Failure: Error, Equatable, CustomStringConvertible {
        package let description: String

        init(_ description: String) { self.description = description }
    }

    package struct Output {
        package var text: [UInt8]
        package var errors: [UInt8]
        /// The exit status in the shell's convention: above 128 means a signal.
        package var status: Int32

        package var ending: String { status > 128 ? "signal \(status - 128)" : "exit code \(status)" }
    }

    /// - Parameters:
    ///   - passing: Environment variables to pass on even though they contain secrets.
    ///   - input: The program's standard input. It is all there before the program starts, so it is complete even if this process dies.
    /// - Throws: If the program cannot be started, times out or writes too much. It is no longer running then.
    package static func run(_ arguments: [String], passing: [String] = [], input: String = "", limits: Limits)
        throws(Failure) -> Output
    {
        let program = arguments.first ?? ""
        guard let output = Pipe(), let errors = Pipe() else {
            throw Failure("\(program) cannot be started: no pipe: \(String(cString: strerror(mesh_errno())))")
        }
        let file = input.isEmpty ? nil : try memoryFile(input)
        defer { if let file { close(file) } }
        let pid = try spawn(
            arguments, ProgramEnvironment.variables(passing: passing), input: file, output: output.writing,
            errors: errors.writing)
        defer { ChildReaper.release(pid) }
        output.closeWriting()
        errors.closeWriting()
        var text: [UInt8] = []
        var errorOutput: [UInt8] = []
        let deadline = mesh_monotonic_ns() &+ UInt64(limits.seconds * 1e9)
        do throws(ProgramFault) {
            if try collect(from: pid, output, errors, &text, &errorOutput, limits, deadline) { discard(output, errors) }
            return Output(text: text, errors: errorOutput, status: try end(of: pid, limits, deadline))
        } catch {
            // Kill the whole group, including its children. A program that has exited is skipped, because its pid may have been reused.
            if error.isRunning {
                kill(-pid, SIGKILL)
                var status: Int32 = 0
                while waitpid(pid, &status, 0) < 0, mesh_errno() == EINTR {}
            }
            throw Failure("\(program) \(error.description)")
        }
    }

    /// A file without a name that holds a text, positioned at its start.
    private static func memoryFile(_ text: String) throws(Failure) -> Int32 {
        let (file, bytes) = (mesh_memfd("input"), Array(text.utf8))
        guard file >= 0, pwrite(file, bytes, bytes.count, 0) == bytes.count else {
            let reason = String(cString: strerror(mesh_errno()))
            if file >= 0 { close(file) }
            throw Failure("a program's input cannot be prepared: \(reason)")
        }
        return file
    }

    /// Waits for the program to exit and returns its status in the shell's convention.
    ///
    /// - Throws: On timeout, and if the child was reaped elsewhere: the kernel reports a status only once, so the outcome is unknown.
    static func end(of pid: pid_t, _ limits: Limits, _ deadline: UInt64) throws(ProgramFault) -> Int32 {
        var status: Int32 = 0
        while true {
            let found = waitpid(pid, &status, WNOHANG)
            if found == pid { break }
            guard found == 0 || mesh_errno() == EINTR else {
                throw ProgramFault(
                    "ended, but how is not known: \(String(cString: strerror(mesh_errno())))", isRunning: false)
            }
            guard mesh_monotonic_ns() < deadline else { throw ProgramFault("took longer than \(limits.seconds) s") }
            usleep(5_000)
        }
        let signal = mesh_wait_status_signal(status)
        return signal != 0 ? 128 + signal : mesh_wait_status_exit(status)
    }

    /// Hands the pipes to readers that outlive this node, because a background server would die writing to a closed pipe.
    private static func discard(_ output: Pipe, _ errors: Pipe) {
        let script = "cat <&1 >/dev/null 2>&1 & cat <&2 >/dev/null 2>&1 &"
        guard
            let pid = try? spawn(
                ["/bin/sh", "-c", script], ["PATH": "/usr/bin:/bin"], output: output.reading, errors: errors.reading)
        else { return }
        while waitpid(pid, nil, 0) < 0, mesh_errno() == EINTR {}
        ChildReaper.release(pid)
    }

    /// Reads both pipes until they close or the program exits.
    ///
    /// - Returns: Whether a child of the program still holds a pipe open.
    private static func collect(
        from pid: pid_t, _ output: borrowing Pipe, _ errors: borrowing Pipe, _ text: inout [UInt8],
        _ errorOutput: inout [UInt8],
        _ limits: Limits,
        _ deadline: UInt64
    ) throws(ProgramFault) -> Bool {
        // One read empties a pipe.
        var buffer = [UInt8](repeating: 0, count: 65_536)
        var readsAfterExit = 0
        var open = [
            pollfd(fd: output.reading, events: Int16(POLLIN), revents: 0),
            pollfd(fd: errors.reading, events: Int16(POLLIN), revents: 0),
        ]
        // `poll` ignores negative descriptors.
        while open.contains(where: { $0.fd >= 0 }) {
            let now = mesh_monotonic_ns()
            guard now < deadline else { throw ProgramFault("took longer than \(limits.seconds) s") }
            if mesh_ended_child(pid) == pid { readsAfterExit += 1 }
            // Allow one read for the last output and one for end of file.
            if readsAfterExit > 2 { return true }
            let count = poll(&open, nfds_t(open.count), readsAfterExit > 0 ? 0 : 20)
            if count < 0, mesh_errno() != EINTR { throw ProgramFault("could not be read") }
            guard count > 0 else { continue }
            for index in open.indices where open[index].fd >= 0 && open[index].revents != 0 {
                let bytesRead = read(open[index].fd, &buffer, buffer.count)
                if bytesRead < 0, mesh_errno() == EINTR { continue }
                if bytesRead <= 0 {
                    open[index].fd = -1
                } else if index == 0 {
                    if readsAfterExit < 2, !limits.discardsOutput { text += buffer[..<bytesRead] }
                    if text.count > limits.outputBytes {
                        throw ProgramFault("wrote more than \(limits.outputBytes) bytes")
                    }
                } else {
                    errorOutput += buffer[..<min(bytesRead, limits.outputBytes - errorOutput.count)]
                }
            }
        }
        return false
    }

    private static func spawn(
        _ arguments: [String], _ environment: [String: String], input: Int32? = nil, output: Int32, errors: Int32
    ) throws(Failure) -> pid_t {
        var launch = ProgramLaunch(
            arguments, environment: environment,
            descriptors: [
                input.map { .duplicate(0, from: $0) } ?? .open(0, path: "/dev/null", flags: O_RDONLY),
                .duplicate(1, from: output), .duplicate(2, from: errors),
            ])
        launch.resetsSignals = true
        let program = arguments.first ?? ""
        let (result, pid) = ChildReaper.protect { launch.start() }
        guard result == 0 else { throw Failure("\(program) cannot be started: \(String(cString: strerror(result)))") }
        return pid
    }

    /// Both ends of a pipe, closed on deinit and not inherited by child programs.
    private final class Pipe {
        let reading: Int32
        private(set) var writing: Int32

        init?() {
            var ends: [Int32] = [-1, -1]
            guard mesh_pipe(&ends) == 0 else { return nil }
            reading = ends[0]
            writing = ends[1]
        }

        func closeWriting() {
            if writing >= 0 { close(writing) }
            writing = -1
        }

        deinit {
            closeWriting()
            close(reading)
        }
    }
}

/// Reaps orphans. As process 1 of a container, the node inherits the processes that its commands leave in the background.
public enum ChildReaper {
    /// Children whose status a `ProgramRun` waits for.
    private static let awaited = Locked<Set<pid_t>>([])

    /// To be called on SIGCHLD.
    public static func reapOrphans() {
        guard getpid() == 1 else { return }
        awaited.withLock { awaited in
            while case let pid = mesh_ended_child(0), pid > 0, !awaited.contains(pid) { waitpid(pid, nil, WNOHANG) }
        }
    }

    /// Starts a child that is not reaped here until `release`.
    ///
    /// - Parameter spawn: Returns an error number and the child's pid.
    static func protect(_ spawn: () -> (Int32, pid_t)) -> (Int32, pid_t) {
        awaited.withLock { awaited in
            let (error, pid) = spawn()
            if error == 0 { awaited.insert(pid) }
            return (error, pid)
        }
    }

    static func release(_ pid: pid_t) {
        awaited.withLock { _ = $0.remove(pid) }
        // The kernel reports one exited child at a time, so this one may have hidden others.
        reapOrphans()
    }
}

/// Whether a directory in `PATH` has an executable of this name.
package func isOnPath(_ program: String) -> Bool {
    (Environment.value("PATH") ?? "").split(separator: ":").contains { access("\($0)/\(program)", X_OK) == 0 }
}
