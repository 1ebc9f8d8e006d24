import Base
import CLinux
import Glibc

/// What became of a program that told nothing of use.
struct ProgramFault: Error {
    let description: String
    /// It is still to be ended.
    let isRunning: Bool

    init(_ description: String, isRunning: Bool = true) {
        self.description = description
        self.isRunning = isRunning
    }
}

/// One run of a program to its end, in bounds. Blocks its thread.
enum ProgramRun {
    struct Limits {
        var seconds = 10.0
        /// Of standard output; and of standard error, where what is beyond it is dropped.
        var outputBytes = 64 << 10
    }

    struct Output {
        var text: [UInt8]
        var errors: [UInt8]
        /// As a shell would have it: above 128 a signal.
        var status: Int32

        var ending: String { status > 128 ? "signal \(status - 128)" : "exit code \(status)" }
    }

    /// - Parameter passing: variables that the program gets although they hold secrets.
    /// - Throws: when it cannot be started, takes too long, or writes too much; it has ended then.
    static func run(_ arguments: [String], passing: [String] = [], limits: Limits) throws(TokenFailure) -> Output {
        let program = arguments.first ?? ""
        guard let output = Pipe(), let errors = Pipe() else {
            throw TokenFailure("\(program) cannot be started: no pipe: \(String(cString: strerror(mesh_errno())))")
        }
        let pid = try spawn(
            arguments, ProgramEnvironment.variables(passing: passing), output: output.writing, errors: errors.writing)
        defer { ChildReaper.release(pid) }
        output.closeWriting()
        errors.closeWriting()
        var text: [UInt8] = []
        var said: [UInt8] = []
        let deadline = mesh_monotonic_ns() &+ UInt64(limits.seconds * 1e9)
        do throws(ProgramFault) {
            if try collect(from: pid, output, errors, &text, &said, limits, deadline) { discard(output, errors) }
            return Output(text: text, errors: said, status: try end(of: pid, limits, deadline))
        } catch {
            // The whole group: what it started has the same right to end. What has ended may be another's number by now.
            if error.isRunning {
                kill(-pid, SIGKILL)
                var status: Int32 = 0
                while waitpid(pid, &status, 0) < 0, mesh_errno() == EINTR {}
            }
            throw TokenFailure("\(program) \(error.description)")
        }
    }

    /// Waits until the program ends: its status, as a shell would have it.
    ///
    /// - Throws: also where another took the status, which the kernel tells once: nobody knows then whether it succeeded.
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

    /// Leaves pipes to readers that outlive this node: a server in the background would die of writing to a closed one.
    private static func discard(_ output: Pipe, _ errors: Pipe) {
        let script = "cat <&1 >/dev/null 2>&1 & cat <&2 >/dev/null 2>&1 &"
        guard
            let pid = try? spawn(
                ["/bin/sh", "-c", script], ["PATH": "/usr/bin:/bin"], output: output.reading, errors: errors.reading)
        else { return }
        while waitpid(pid, nil, 0) < 0, mesh_errno() == EINTR {}
        ChildReaper.release(pid)
    }

    /// Reads both pipes until they end or the program does.
    ///
    /// - Returns: whether a child of the program still holds one.
    private static func collect(
        from pid: pid_t, _ output: borrowing Pipe, _ errors: borrowing Pipe, _ text: inout [UInt8], _ said: inout [UInt8],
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
        // A negative descriptor is passed over.
        while open.contains(where: { $0.fd >= 0 }) {
            let now = mesh_monotonic_ns()
            guard now < deadline else { throw ProgramFault("took longer than \(limits.seconds) s") }
            if mesh_ended_child(pid) == pid { readsAfterExit += 1 }
            // One for its last output, one for the pipes' ends.
            if readsAfterExit > 2 { return true }
            let count = poll(&open, nfds_t(open.count), readsAfterExit > 0 ? 0 : 20)
            if count < 0, mesh_errno() != EINTR { throw ProgramFault("could not be read") }
            guard count > 0 else { continue }
            for index in open.indices where open[index].fd >= 0 && open[index].revents != 0 {
                let got = read(open[index].fd, &buffer, buffer.count)
                if got < 0, mesh_errno() == EINTR { continue }
                if got <= 0 {
                    open[index].fd = -1
                } else if index == 0 {
                    if readsAfterExit < 2 { text += buffer[..<got] }
                    if text.count > limits.outputBytes {
                        throw ProgramFault("wrote more than \(limits.outputBytes) bytes")
                    }
                } else {
                    said += buffer[..<min(got, limits.outputBytes - said.count)]
                }
            }
        }
        return false
    }

    private static func spawn(
        _ arguments: [String], _ environment: [String: String], output: Int32, errors: Int32
    ) throws(TokenFailure) -> pid_t {
        var launch = ProgramLaunch(
            arguments, environment: environment,
            descriptors: [
                .open(0, path: "/dev/null", flags: O_RDONLY), .duplicate(1, from: output), .duplicate(2, from: errors),
            ])
        launch.resetsSignals = true
        let program = arguments.first ?? ""
        let (result, pid) = ChildReaper.protect { launch.start() }
        guard result == 0 else { throw TokenFailure("\(program) cannot be started: \(String(cString: strerror(result)))") }
        return pid
    }

    /// Both ends of a pipe, closed with their owner and not passed on to programs.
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
