import Base

/// Formats that Slurm and PBS have in common.
package enum SchedulerText {
    private static let maxErrorLines = 4
    private static let maxErrorLineBytes = 200

    /// Reads a duration: `[DAYS-][[HOURS:]MINUTES:]SECONDS`.
    package static func seconds(_ text: Substring) -> Double? {
        let parts = text.fields(separatedBy: "-")
        let clock = parts[parts.count - 1].fields(separatedBy: ":").map { UInt32($0) }
        guard parts.count <= 2, clock.count <= 3, !clock.contains(nil), let days = parts.count == 2 ? UInt32(parts[0]) : 0
        else { return nil }
        return Double(days) * 86_400 + clock.reduce(0) { $0 * 60 + Double($1 ?? 0) }
    }

    /// Writes `HOURS:MM:SS`.
    package static func clock(_ seconds: Int) -> String {
        [seconds / 3600, seconds / 60 % 60, seconds % 60].map { $0 < 10 ? "0\($0)" : "\($0)" }.joined(separator: ":")
    }

    /// The reason in a command's error output, on one line. A banner may come before it, and a usage text or a site's footer after it.
    package static func reason(inErrorOutput output: some Sequence<UInt8>) -> String? {
        let all = output.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
            .map { printable($0, limit: maxErrorLineBytes)[...].trimmed }
        let lines = Array(all.prefix { !$0.hasPrefix("usage:") }.filter { $0.contains(where: \.isLetter) })
        let first = lines.firstIndex { $0.hasPrefix("qsub:") || $0.contains("error") }
        let chosen = first.map { lines[$0...].prefix(maxErrorLines) } ?? lines.suffix(maxErrorLines)
        return chosen.isEmpty ? nil : chosen.joined(separator: "; ")
    }
}

/// The output of a scheduler's list commands: the login node's time in seconds since 1970, the scheduler's lines, and its error output behind `! `.
struct ListingText {
    let now: Double
    let lines: [Substring]
    let errors: [Substring]

    /// Commands of `sh` that run a program, and print its error output in that way. Schedulers exit with 0 after some errors.
    static func commands(markingErrorsOf program: String) -> String {
        """
        exec 3>&1
        errors=$(\(program) 2>&1 >&3) || { printf '%s\\n' "$errors" >&2; exit 1; }
        printf '%s\\n' "$errors" | sed -n 's/^./! &/p'
        """
    }

    init(_ text: String) throws(LaunchError) {
        let all = text[...].fields(separatedBy: "\n")
        guard let now = UInt32(all[0]) else { throw LaunchError("date printed no time") }
        self.now = Double(now)
        lines = all.dropFirst().filter { !$0.utf8.starts(with: "! ".utf8) }
        errors = all.filter { $0.utf8.starts(with: "! ".utf8) }.map { $0.dropFirst(2) }
    }
}

extension Substring {
    /// Splits at an ASCII character, and keeps empty fields.
    func fields(separatedBy separator: Unicode.Scalar) -> [Substring] {
        utf8.split(separator: UInt8(ascii: separator), omittingEmptySubsequences: false).map { Substring($0) }
    }

    var trimmed: Substring {
        var bytes = utf8.drop { $0 == UInt8(ascii: " ") }
        while bytes.last == UInt8(ascii: " ") { bytes.removeLast() }
        return Substring(bytes)
    }

    func containsAny(of words: [String]) -> Bool { words.contains { contains($0) } }
}
