import CommandLine
import OperatingSystem
import Selection

/// The parts of each candidate's expected wait, for `route --explain` and for receipts.
struct WaitTable {
    private var table = Table([
        "SITE", "EXPECTED WAIT", "DISTANCE", "SLOT", "OTHER PROMPTS", "OWN PROMPT", "OTHER ANSWERS", "LATE", "CACHED TOKENS",
    ])

    /// A candidate without an estimate gets no row.
    mutating func add(_ name: String, _ wait: ExpectedWait?) {
        guard let wait else { return }
        let times = [
            wait.totalSeconds, wait.distanceSeconds, wait.slotSeconds, wait.promptsSeconds, wait.readingSeconds,
            wait.runningSeconds,
            wait.lateSeconds,
        ]
        table.add([name] + times.map(Self.duration) + ["\(wait.cachedTokens)"])
    }

    /// The table after an empty line, or nothing if it has no rows.
    var text: String { table.isEmpty ? "" : "\n\(table.text)" }

    static func duration(_ seconds: Double) -> String {
        (0..<1).contains(seconds) ? "\(Int((seconds * 1000).rounded())) ms" : "\(hundredths(seconds)) s"
    }
}
