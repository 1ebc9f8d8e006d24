import Base
import Planning
import Routing

/// Quotes a text as one word of a POSIX shell.
func shellQuoted(_ text: String) -> String {
    "'" + text.unicodeScalars.map { $0 == "'" ? #"'\''"# : String($0) }.joined() + "'"
}

/// Runs commands on a cluster's login node.
///
/// They go to the standard input of `sh`. So it makes no difference whether a prefix passes its arguments on as they are or joins them for another
/// shell, as `ssh` does, and no job's script shows in the list of processes.
struct LoginShell: Sendable {
    let prefix: [String]
    let environment: [String]

    private static let limits = ProgramRun.Limits(seconds: 60, outputBytes: 16 << 20)
    /// Separates the commands' output from a login's banner, and from whatever a profile prints.
    private static let marker = "-- meshnode --\n"

    /// - Returns: the standard output.
    /// - Throws: the end of the error output, if the last command fails.
    func run(_ commands: String) throws(LaunchError) -> String {
        let input = "{\nprintf %s \(shellQuoted(Self.marker))\ncd 2>/dev/null\n\(commands)\n} </dev/null\n"
        let output: ProgramRun.Output
        do throws(TokenFailure) {
            output = try ProgramRun.run(prefix + ["sh"], passing: environment, input: input, limits: Self.limits)
        } catch { throw LaunchError(error.description) }
        guard output.status == 0 else {
            let lines = output.errors.split(separator: UInt8(ascii: "\n")).suffix(2).map { printable($0, limit: 200) }
            throw LaunchError(lines.isEmpty ? "its command ended with \(output.ending)" : lines.joined(separator: "; "))
        }
        // An empty listing would mean that all jobs have ended, so make sure that the commands have run.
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
        try shell.run("tail -c 16384 \(JobScript.logFolder)/\(shellQuoted(name)).log")
    }
}

/// Reads a duration as schedulers write it: `[DAYS-][[HOURS:]MINUTES:]SECONDS`.
func schedulerSeconds(_ text: some StringProtocol) -> Double? {
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    let clock = parts.last?.split(separator: ":", omittingEmptySubsequences: false).map { UInt32($0) } ?? []
    guard parts.count <= 2, let days = parts.count == 2 ? UInt32(parts[0]) : 0, (1...3).contains(clock.count),
        !clock.contains(nil)
    else { return nil }
    return Double(days) * 86_400 + clock.reduce(0) { $0 * 60 + Double($1 ?? 0) }
}

/// Writes `HOURS:MM:SS`.
func schedulerClock(_ seconds: Int) -> String {
    [seconds / 3600, seconds / 60 % 60, seconds % 60].map { $0 < 10 ? "0\($0)" : "\($0)" }.joined(separator: ":")
}
