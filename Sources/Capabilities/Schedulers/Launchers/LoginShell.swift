import Base
import LocalModels
import OperatingSystem
import Scaling

/// Runs commands on a cluster's login node.
///
/// They go to the standard input of `sh`. So it makes no difference whether a prefix passes its arguments on as they are or joins them for another
/// shell, as `ssh` does, and no job's script shows in the list of processes.
struct LoginShell: Sendable {
    let prefix: [String]
    let environment: [String]
    /// Commands that run before all others.
    var setup = ""

    private static let limits = ProgramRun.Limits(seconds: 60, outputBytes: 16 << 20)
    /// Separates the commands' output from a login's banner, and from whatever a profile prints.
    private static let marker = "-- meshnode --\n"

    /// - Returns: the standard output.
    /// - Throws: the reason in the error output, if the last command fails.
    func run(_ commands: String) throws(LaunchError) -> String {
        let input = "{\nprintf %s \(shellQuoted(Self.marker))\ncd 2>/dev/null\n\(setup)\n\(commands)\n} </dev/null\n"
        let output: ProgramRun.Output
        do throws(ProgramRun.Failure) {
            output = try ProgramRun.run(prefix + ["sh"], passing: environment, input: input, limits: Self.limits)
        } catch { throw LaunchError(error.description) }
        guard output.status == 0 else {
            throw LaunchError(
                SchedulerText.reason(inErrorOutput: output.errors) ?? "its command ended with \(output.ending)")
        }
        // Without the marker, the commands have not run.
        guard let start = output.text.firstRange(of: Self.marker.utf8) else {
            throw LaunchError("backend.prefix does not pass its standard input on to the command behind it")
        }
        return String(decoding: output.text[start.upperBound...], as: UTF8.self)
    }

    /// Runs a program with a job's script as its standard input.
    func run(_ arguments: [String], script: String) throws(LaunchError) -> String {
        try run("printf %s \(shellQuoted(script)) | \(arguments.map(shellQuoted).joined(separator: " "))")
    }
}

/// A launcher that runs a scheduler's own commands.
protocol ShellLauncher: Launcher {
    var shell: LoginShell { get }
}

extension ShellLauncher {
    func log(ofJobNamed name: String) throws(LaunchError) -> String {
        // From that line on, only the job's own lines are sure to quote no request.
        let filter = "/\(JobLog.attachedLine)/,$ {/^\(JobLog.ownPrefix)/!d;}"
        let file = "\(JobScript.logFolder)/\(shellQuoted(name)).log"
        return try shell.run("ls \(file) >/dev/null && sed '\(filter)' \(file) | tail -c 65536")
    }
}
