import Base
import Planning

/// Jobs of Slurm: `sbatch`, `squeue` and `scancel`.
struct SlurmLauncher: ShellLauncher {
    let shell: LoginShell

    func submit(_ submission: Submission) throws(LaunchError) -> String {
        try Self.id(in: shell.run(["sbatch"] + Self.options(submission), script: submission.script))
    }

    func rehearse(_ submission: Submission) throws(LaunchError) -> String? {
        let arguments = Self.options(submission).map(shellQuoted).joined(separator: " ")
        let output = try shell.run(Self.rehearsalCommands(arguments: arguments))
        return printable(output.split(separator: "\n").last?.utf8 ?? ""[...].utf8)
    }

    func list() throws(LaunchError) -> JobListing { JobListing(try Self.reports(shell.run(Self.listCommands))) }

    func cancel(id: String) throws(LaunchError) { _ = try shell.run(Self.cancelCommands(id: id)) }

    /// The last of two equal options counts. The script keeps its own log, because a job fails at once if Slurm cannot open its output.
    private static func options(_ submission: Submission) -> [String] {
        ["--output=/dev/null"] + submission.recipe.options
            + ["--parsable", "--job-name=\(submission.name)", "--time=\(schedulerClock(submission.recipe.walltimeSeconds))"]
    }

    /// `sbatch` answers on its error output.
    static func rehearsalCommands(arguments: String) -> String {
        """
        if answer=$(echo '#!/bin/sh' | sbatch --test-only \(arguments) 2>&1)
        then echo "$answer"; else echo "$answer" >&2; exit 1; fi
        """
    }

    /// A profile's defaults for `squeue` would hide jobs.
    static let listCommands = """
        unset SQUEUE_ACCOUNT SQUEUE_LICENSES SQUEUE_NAMES SQUEUE_PARTITION SQUEUE_QOS SQUEUE_FORMAT2
        date +%s
        SLURM_TIME_FORMAT=%s squeue --noheader --all --states=all --user="$(id -u)" --format='%i|%j|%T|%S|%e|%M|%D|%N|%r'
        """

    /// With defaults from a profile, `scancel` would skip the job, or ask.
    static func cancelCommands(id: String) -> String {
        """
        unset SCANCEL_ACCOUNT SCANCEL_INTERACTIVE SCANCEL_NAME SCANCEL_PARTITION SCANCEL_QOS SCANCEL_STATE
        scancel \(shellQuoted(id))
        """
    }

    /// The id may be followed by `;CLUSTER`, and a site's plugin may print before it.
    static func id(in output: String) throws(LaunchError) -> String {
        let ids = output.split(separator: "\n").map { $0.prefix { $0 != ";" } }.filter { UInt64($0) != nil }
        guard let id = ids.last else { throw LaunchError("sbatch printed no job id: \(printable(output.utf8))") }
        return String(id)
    }

    /// - Parameter listing: the login node's time in seconds since 1970, then a line for each job.
    static func reports(_ listing: String) throws(LaunchError) -> [JobReport] {
        let lines = listing.split(separator: "\n")
        guard let now = lines.first.flatMap({ UInt32($0) }) else { throw LaunchError("date printed no time") }
        func seconds(until time: Substring) -> Double? { UInt32(time).map { max(Double($0) - Double(now), 0) } }
        return lines.dropFirst().compactMap { line in
            let fields = line.split(separator: "|", maxSplits: 8, omittingEmptySubsequences: false)
            guard fields.count == 9, UInt64(fields[0]) != nil else { return nil }
            var reason = fields[8] == "None" ? nil : printable(fields[8].prefix { $0 != "," }.utf8, limit: 100)
            let state: JobReport.State
            switch fields[2] {
            case "RUNNING", "RESIZING", "SIGNALING":
                state = .running(
                    run: String(fields[3]), elapsedSeconds: schedulerSeconds(fields[5]) ?? 0,
                    secondsLeft: seconds(until: fields[4]))
            case "COMPLETING", "STAGE_OUT": state = .ending
            case "TIMEOUT", "DEADLINE": state = .ended(.walltime)
            case "CANCELLED", "REVOKED": state = .ended(.cancelled)
            case "PREEMPTED": state = .ended(.preempted)
            case "NODE_FAIL", "BOOT_FAIL": state = .ended(.nodeFailure)
            case "COMPLETED", "FAILED", "OUT_OF_MEMORY": state = .ended(.exited(String(fields[2])))
            case "PENDING": state = .queued(startsInSeconds: seconds(until: fields[3]))
            // The job exists, and does not run: its nodes boot, or it is suspended or held.
            default: (state, reason) = (.queued(startsInSeconds: nil), printable(fields[2].utf8))
            }
            return JobReport(
                id: String(fields[0]), name: String(fields[1]), state: state,
                nodes: UInt16(fields[6].prefix { $0 != "-" }).map(Int.init) ?? 1, hosts: printable(fields[7].utf8),
                reason: reason)
        }
    }
}
