import Base
import Scaling

/// Jobs of OpenPBS and PBS Professional: `qsub`, `qselect` with `qstat`, and `qdel`.
struct PBSLauncher: ShellLauncher {
    let shell: LoginShell

    /// Commands of `sh` that find PBS's programs. Only a login's profile has them in its `PATH`, and a service has none.
    static let setup = """
        PATH=$PATH:${PBS_EXEC:-$(sed -n 's/^PBS_EXEC=//p' "${PBS_CONF_FILE:-/etc/pbs.conf}" 2>/dev/null)}/bin
        """

    func submit(_ submission: Submission) throws(LaunchError) -> String {
        try Self.id(in: shell.run(["qsub"] + Self.options(submission), script: submission.script))
    }

    func dryRun(_ submission: Submission) throws(LaunchError) -> String? {
        // `qsub` would wait for the held job to end.
        guard !submission.recipe.options.contains(where: { $0.contains("block=") }) else { return nil }
        let arguments = Self.options(submission).map(shellQuoted).joined(separator: " ")
        return Self.answer(inDryRun: try shell.run(Self.dryRunCommands(arguments: arguments)))
    }

    func list(following ids: [String]) throws(LaunchError) -> JobListing {
        let followed = "followed=\(shellQuoted(ids.joined(separator: " ")))"
        return JobListing(try PBSListing.reports(shell.run("\(followed)\n\(PBSListing.commands)")))
    }

    func cancel(id: String) throws(LaunchError) { _ = try shell.run(Self.cancelCommands(id: id)) }

    /// The script keeps its own log, and without `-k` PBS would also spool all output. Without `-S`, PBS may give the script to the user's login
    /// shell. Without `-f`, a daemon of an earlier `qsub` submits it, perhaps to another server. PBS has no way to avoid a host.
    static func options(_ submission: Submission) -> [String] {
        let recipe = submission.recipe
        let defaults = [["-o", "/dev/null"], ["-j", "oe"], ["-k", "doe"], ["-S", "/bin/bash"], ["-f"]]
            .filter { option in !recipe.options.contains { $0.hasPrefix(option[0]) } }
        var walltime = "walltime=\(SchedulerText.clock(recipe.walltimeSeconds))"
        if let range = submission.constraints.walltimeSeconds {
            walltime =
                "min_walltime=\(SchedulerText.clock(range.lowerBound)),max_walltime=\(SchedulerText.clock(range.upperBound))"
        }
        return defaults.flatMap(\.self) + recipe.options + ["-N", submission.name, "-l", walltime]
    }

    /// A held job passes the site's hooks and limits, and never runs.
    static func dryRunCommands(arguments: String) -> String {
        """
        id=$(echo : | qsub -h \(arguments)) || exit
        id=$(printf '%s\\n' "$id" | tail -n 1)
        qdel "$id" && echo "$id"
        """
    }

    static func answer(inDryRun output: String) -> String? {
        output.split(separator: "\n").last.map { "it took \(printable($0.utf8)) as a held job, which is deleted again" }
    }

    /// `qdel` exits with 35 or 153 if the job has finished.
    static func cancelCommands(id: String) -> String {
        "qdel \(shellQuoted(id)) || { status=$?; [ $status = 35 ] || [ $status = 153 ]; }"
    }

    static func id(in output: String) throws(LaunchError) -> String {
        guard let id = output.split(separator: "\n").last(where: PBSListing.isID) else {
            throw LaunchError("qsub printed no job id: \(printable(output.utf8))")
        }
        return String(id)
    }
}
