import CLinux
import Glibc
import Transport

/// The service manager that started this process, told how it is doing: systemd's datagrams of `NAME=value` lines (sd_notify(3)). Where
/// none did, nobody is told.
struct ServiceManager: Sendable {
    /// What a manager acts on.
    enum State {
        case starting, ready, reloading, stopping, alive
    }

    private let datagrams: LocalDatagrams?
    /// Nanoseconds without a sign of life after which the manager ends this process; nil: it never does.
    let watchdog: UInt64?

    /// - Parameter variable: the process's environment.
    init(_ variable: (String) -> String? = { name in getenv(name).map { String(cString: $0) } }) {
        datagrams = variable("NOTIFY_SOCKET").flatMap { LocalDatagrams(to: $0) }
        let isMeant = variable("WATCHDOG_PID").map { $0 == "\(getpid())" } ?? true
        watchdog = isMeant ? variable("WATCHDOG_USEC").flatMap { UInt64($0) }.flatMap { $0 > 0 ? $0 &* 1000 : nil } : nil
    }

    var isPresent: Bool { datagrams != nil }

    /// - Parameter status: a line for people, which `systemctl status` shows.
    func tell(_ state: State, _ status: String? = nil) {
        _ = datagrams?.send(Self.message(state, status, now: mesh_monotonic_ns()), waits: state != .alive)
    }

    /// Runs a start that may take minutes, as checking gigabytes of databases does. The manager's timeout is extended for as long as this
    /// thread does any work, so that one that hangs is still ended.
    func extendingTimeout<Value>(_ start: () throws(CommandFailure) -> Value) throws(CommandFailure) -> Value {
        var clock = clockid_t()
        guard isPresent, pthread_getcpuclockid(pthread_self(), &clock) == 0 else { return try start() }
        let isDone = Flag()
        defer { isDone.raise() }
        startThread(name: "start") { [clock] in
            var before = timespec()
            for seconds in stride(from: 2, to: Int.max, by: 2) {
                sleep(2)
                var used = timespec()
                guard !isDone.isRaised, clock_gettime(clock, &used) == 0 else { return }
                if (used.tv_sec, used.tv_nsec) != (before.tv_sec, before.tv_nsec) {
                    tell(.starting, "checks its state, for \(seconds) s so far")
                }
                before = used
            }
        }
        return try start()
    }

    /// - Parameter now: monotonic nanoseconds, by which a manager tells an answer to its own order from an older one.
    static func message(_ state: State, _ status: String?, now: UInt64) -> String {
        let words: String
        switch state {
        case .starting: words = "EXTEND_TIMEOUT_USEC=90000000\n"
        case .ready: words = "READY=1\n"
        case .reloading: words = "RELOADING=1\nMONOTONIC_USEC=\(now / 1000)\n"
        case .stopping: words = "STOPPING=1\n"
        case .alive: words = "WATCHDOG=1\n"
        }
        // One line: what follows a line end would be another field.
        return words + (status.map { "STATUS=\($0.split(whereSeparator: \.isNewline).joined(separator: " "))\n" } ?? "")
    }
}
