import Base
import Scaling

/// Jobs of Slurm: `sbatch`, `squeue` and `scancel`.
struct SlurmLauncher: ShellLauncher {
    let shell: LoginShell

    func submit(_ submission: Submission) throws(LaunchError) -> String {
        try Self.id(in: shell.run(["sbatch"] + Self.options(submission), script: submission.script))
    }

    func dryRun(_ submission: Submission) throws(LaunchError) -> String? {
        let arguments = Self.options(submission).map(shellQuoted).joined(separator: " ")
        let output = try shell.run(Self.dryRunCommands(arguments: arguments))
        return try Self.answer(inDryRun: output, walltimeSeconds: submission.recipe.walltimeSeconds)
    }

    /// Slurm lists a job for some minutes after its end anyway.
    func list(following ids: [String]) throws(LaunchError) -> JobListing {
        JobListing(try SlurmListing.reports(shell.run(SlurmListing.commands)))
    }

    func cancel(id: String) throws(LaunchError) { _ = try shell.run(Self.cancelCommands(id: id)) }

    /// The last of two equal options counts. The script keeps its own log, because a job fails at once if Slurm cannot open its output.
    static func options(_ submission: Submission) -> [String] {
        let recipe = submission.recipe
        let constraints = submission.constraints
        var options = ["--output=/dev/null"] + recipe.options + ["--parsable", "--job-name=\(submission.name)"]
        options.append("--time=\(SchedulerText.clock(constraints.walltimeSeconds?.upperBound ?? recipe.walltimeSeconds))")
        if let shortest = constraints.walltimeSeconds?.lowerBound {
            options.append("--time-min=\(SchedulerText.clock(shortest))")
        }
        let avoided = constraints.avoidedHosts.filter(isHostList)
        if !avoided.isEmpty, !recipe.options.contains(where: namesHosts) {
            options.append("--exclude=\(avoided.joined(separator: ","))")
        }
        return options
    }

    /// A site that chooses the hosts itself is not overruled.
    private static func namesHosts(_ option: String) -> Bool {
        ["--nodelist", "-w", "--nodefile", "-F", "--exclude", "-x"].contains(where: option.hasPrefix)
    }

    /// Such as `gpu[01-02],big7`. `sbatch` would take a text with a slash for a file.
    private static func isHostList(_ text: String) -> Bool {
        !text.hasSuffix("...") && text.allSatisfy { $0.isLetter || $0.isNumber || "._-,[]".contains($0) }
    }

    /// `sbatch` answers on its error output. By default it accepts a job that is longer than its partition allows, which then never starts.
    static func dryRunCommands(arguments: String) -> String {
        """
        answer=$(echo '#!/bin/sh' | sbatch --test-only \(arguments) 2>&1) || { printf '%s\\n' "$answer" >&2; exit 1; }
        partition=$(printf '%s\\n' "$answer" | sed -n 's/.* in partition \\([^ ]*\\).*/\\1/p')
        [ -z "$partition" ] || sinfo --noheader --partition="$partition" --format='MaxTime=%l' 2>/dev/null
        printf '%s\\n' "$answer"
        """
    }

    /// - Parameter walltimeSeconds: nil if unknown.
    static func answer(inDryRun output: String, walltimeSeconds: Int?) throws(LaunchError) -> String? {
        let lines = output.split(separator: "\n")
        let limit = lines.first { $0.hasPrefix("MaxTime=") }
        if let limit, let walltimeSeconds, let seconds = SchedulerText.seconds(limit.trimmingPrefix("MaxTime=")),
            Double(walltimeSeconds) > seconds
        {
            throw LaunchError("its walltime is \(SchedulerText.clock(walltimeSeconds)), and its partition has \(limit)")
        }
        return lines.last.map { printable($0.utf8) }
    }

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
}
