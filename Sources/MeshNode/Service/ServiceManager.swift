import CLinux
import Glibc
import OperatingSystem
import Transport

/// Reports this process's state to the service manager, as systemd datagrams of `NAME=value` lines (sd_notify(3)). Does nothing if there is no
/// service manager.
struct ServiceManager: Sendable {
    /// The states that are reported to the service manager.
    enum State {
        case starting, ready, reloading, stopping, alive
    }

    private let datagrams: UnixDatagramSender?
    /// Nanoseconds without a keep-alive after which the manager kills this process, or nil if there is no watchdog.
    let watchdog: UInt64?

    /// - Parameter variable: looks up an environment variable.
    init(_ variable: (String) -> String? = { name in getenv(name).map { String(cString: $0) } }) {
        datagrams = variable("NOTIFY_SOCKET").flatMap { UnixDatagramSender(to: $0) }
        let isForThisProcess = variable("WATCHDOG_PID").map { $0 == "\(getpid())" } ?? true
        watchdog =
            isForThisProcess ? variable("WATCHDOG_USEC").flatMap { UInt64($0) }.flatMap { $0 > 0 ? $0 &* 1000 : nil } : nil
    }

    var isPresent: Bool { datagrams != nil }

    /// - Parameter status: a human-readable line, shown by `systemctl status`.
    func notify(_ state: State, _ status: String? = nil) {
        _ = datagrams?.send(Self.message(state, status, now: mesh_monotonic_ns()), waits: state != .alive)
    }

    /// Runs a startup step that may take minutes, such as checking gigabytes of databases. The manager's timeout is extended as long as this
    /// thread uses CPU time, so a hung process is still killed.
    func extendingTimeout<Value>(_ start: () throws(CommandFailure) -> Value) throws(CommandFailure) -> Value {
        var clock = clockid_t()
        guard isPresent, pthread_getcpuclockid(pthread_self(), &clock) == 0 else { return try start() }
        let isDone = Flag()
        defer { isDone.raise() }
        startThread(name: "start") { [clock] in
            var previous = timespec()
            for seconds in stride(from: 2, to: Int.max, by: 2) {
                sleep(2)
                var used = timespec()
                guard !isDone.isRaised, clock_gettime(clock, &used) == 0 else { return }
                if (used.tv_sec, used.tv_nsec) != (previous.tv_sec, previous.tv_nsec) {
                    notify(.starting, "checking its state, for \(seconds) s so far")
                }
                previous = used
            }
        }
        return try start()
    }

    /// - Parameter now: monotonic nanoseconds, which let the manager tell the response to its own reload request from an older one.
    static func message(_ state: State, _ status: String?, now: UInt64) -> String {
        let fields: String
        switch state {
        case .starting: fields = "EXTEND_TIMEOUT_USEC=90000000\n"
        case .ready: fields = "READY=1\n"
        case .reloading: fields = "RELOADING=1\nMONOTONIC_USEC=\(now / 1000)\n"
        case .stopping: fields = "STOPPING=1\n"
        case .alive: fields = "WATCHDOG=1\n"
        }
        // Keep the status on one line, because a newline would start another field.
        return fields + (status.map { "STATUS=\($0.split(whereSeparator: \.isNewline).joined(separator: " "))\n" } ?? "")
    }
}

/// Checks that all event loops are responsive. Each loop periodically gets a task, and the next watchdog keep-alive is sent only after all have
/// run theirs. Otherwise an idle thread would keep a node with a hung loop alive.
struct WatchdogHeartbeat {
    private let workers: [Worker]
    private let interval: UInt64?
    private var pending: [Flag] = []
    private var dueAt: UInt64 = 0

    /// - Parameter watchdog: the watchdog timeout in nanoseconds, or nil if there is no watchdog.
    init(of workers: [Worker], watchdog: UInt64?) {
        self.workers = workers
        interval = watchdog.map { $0 / 4 }
    }

    /// How often to poll this, in milliseconds, or nil if there is no watchdog.
    var milliseconds: Int? { interval.map { max(1, Int($0 / 2_000_000)) } }

    /// Returns true if a keep-alive is due and every loop has responded, and then starts the next round.
    mutating func isDue(now: UInt64 = mesh_monotonic_ns()) -> Bool {
        guard let interval, now >= dueAt, pending.allSatisfy(\.isRaised) else { return false }
        dueAt = now + interval
        pending = workers.map { worker in
            let flag = Flag()
            worker.spawn { _ in flag.raise() }
            return flag
        }
        return true
    }
}
