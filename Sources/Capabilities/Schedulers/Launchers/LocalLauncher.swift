import Base
import CLinux
import Glibc
import OperatingSystem
import Scaling

/// Jobs on the node's own machine. Each is a session of processes, which outlives the node.
///
/// Its first process is a shell with the job's name among its arguments, and its id is that shell's. So `/proc` is the listing.
struct LocalLauncher: ShellLauncher {
    let shell: LoginShell

    /// The shell prints its id, outlasts a cancellation, and leaves none of the job's processes behind.
    private static let supervisor = "echo $$; exec >/dev/null 2>&1; trap : TERM; bash -l -s; kill -s KILL 0"
    private static let maxFileBytes = 4096
    /// The position of a process's start among the fields of `/proc/PID/stat` that follow its name.
    private static let startTimeField = 19

    func submit(_ submission: Submission) throws(LaunchError) -> String {
        let start = "setsid -f sh -c \(shellQuoted(Self.supervisor)) \(shellQuoted(submission.name))"
        let output = try shell.run("id=$(printf %s \(shellQuoted(submission.script)) | \(start)) && echo \"$id\"")
        guard let id = Int32(output.prefix { $0.isNumber }) else { throw LaunchError("its job did not start") }
        return String(id)
    }

    func dryRun(_ submission: Submission) throws(LaunchError) -> String? {
        _ = try shell.run("bash -c : && setsid true")
        return "it runs on this machine"
    }

    func list(following ids: [String]) throws(LaunchError) -> JobListing {
        guard let folder = opendir("/proc") else { throw LaunchError("/proc cannot be read") }
        defer { closedir(folder) }
        var reports: [JobReport] = []
        while let entry = readdir(folder) {
            let name = withUnsafeBytes(of: entry.pointee.d_name) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
            if let report = Int32(name).flatMap(Self.report) { reports.append(report) }
        }
        // Unlike a scheduler, the kernel forgets no process that exists.
        let ended = ids.filter { id in Int32(id).map { Self.report(of: $0) == nil } ?? false }
        return JobListing(reports + ended.map { JobReport(id: $0, name: "", state: .ended(.unknown)) })
    }

    func cancel(id: String) throws(LaunchError) {
        guard let pid = Int32(id), Self.report(of: pid) != nil else { return }
        kill(-pid, SIGTERM)
        // Someone may have stopped it.
        kill(-pid, SIGCONT)
    }

    /// Nil unless the process is the first of one of this user's jobs.
    private static func report(of pid: Int32) -> JobReport? {
        var status = stat()
        guard stat("/proc/\(pid)", &status) == 0, status.st_uid == getuid(), getsid(pid) == pid else { return nil }
        let arguments = text(at: "/proc/\(pid)/cmdline").split(separator: "\0")
        guard arguments.count == 4, arguments[2] == supervisor else { return nil }
        let fields = text(at: "/proc/\(pid)/stat").split(separator: ")").last?.split(separator: " ") ?? []
        guard let ticks = fields.dropFirst(startTimeField).first.flatMap({ UInt64($0) }) else { return nil }

        var uptime = timespec()
        clock_gettime(CLOCK_BOOTTIME, &uptime)
        let startedAt = Double(ticks) / Double(sysconf(Int32(_SC_CLK_TCK)))
        let seconds = Double(uptime.tv_sec) + Double(uptime.tv_nsec) * 1e-9 - startedAt
        let run = JobReport.Run(number: ticks, usedSeconds: max(seconds, 0), secondsLeft: nil)
        var report = JobReport(id: String(pid), name: String(arguments[3]), state: .running, run: run)
        report.hosts = "localhost"
        return report
    }

    private static func text(at path: String) -> String {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return "" }
        defer { close(file) }
        var bytes = [UInt8](repeating: 0, count: maxFileBytes)
        let count = read(file, &bytes, bytes.count)
        return String(decoding: bytes.prefix(max(count, 0)), as: UTF8.self)
    }
}
