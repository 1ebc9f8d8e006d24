import APITypes
import Base
import Configuration
import OperatingSystem

/// Human-readable batch progress.
extension BatchObject {
    private static let barWidth = 24

    /// The status, and why the batch waits.
    var phase: String { "\(status.rawValue) \(mesh.waiting?.code ?? "")" }
    var done: Int { request_counts.completed + failed }
    var total: Int { request_counts.total }
    var failed: Int { request_counts.failed }

    /// The errors that kept the batch from starting, one per line: `line 3: …`.
    var errorLines: [String] {
        (errors?.data ?? []).prefix(20).map { error in
            (error.line.map { "line \($0): " } ?? "")
                + Quoting.cut(error.message, scalars: 500).replacing(#"\""#, with: "\"")
        }
    }

    /// `validating`, or `in_progress: 4512 of 10000 lines, 12 failed, 90240 tokens, 1210 tokens/s (alpha 800, beta 410), 3 min left`.
    var line: String {
        guard total > 0 else { return status.rawValue }
        var parts = ["\(done) of \(total) lines"]
        if failed > 0 { parts.append("\(failed) failed") }
        if usage.total_tokens > 0 { parts.append("\(usage.total_tokens) tokens") }
        if let wait = mesh.waiting {
            return
                "\(status.rawValue): \(parts.joined(separator: ", ")); waiting: \(Quoting.cut(wait.message, scalars: 300))"
        }
        if !status.isFinal, let speed = mesh.first.speed { parts.append(speed) }
        if !status.isFinal, let seconds = mesh.etaSeconds, (0..<1e9).contains(seconds) {
            parts.append("\(Lifetime.text(seconds: Int64(seconds.rounded(.up)))) left")
        }
        return "\(status.rawValue): \(parts.joined(separator: ", "))"
    }

    /// `line`, preceded by a progress bar.
    var bar: String {
        guard total > 0 else { return line }
        let filled = min(max(done * Self.barWidth / total, 0), Self.barWidth)
        let bar = String(repeating: "#", count: filled) + String(repeating: "-", count: Self.barWidth - filled)
        return "[\(bar)] \(line)"
    }

    /// The error message for a batch that did not fully succeed, or nil if every line succeeded.
    var failureSummary: String? {
        switch status {
        case .completed:
            guard failed > 0 else { return nil }
            let name = Quoting.cut(id, scalars: 200)
            let advice =
                mesh.table == nil
                ? "for details run: meshnode batch fetch --errors \(name)"
                : "the table's column error says why; to run them again: meshnode batch retry \(name)"
            let first = mesh.failure.map { "\n  the first: \(Quoting.cut($0, scalars: 300))" } ?? ""
            return "\(failed) of \(total) lines failed; \(advice)\(first)"
        case .failed: return (["the batch failed"] + errorLines).joined(separator: "\n  ")
        default:
            let lines = total > 0 ? "; \(done) of \(total) lines were processed" : ""
            return "the batch is \(status.rawValue)\(lines)"
        }
    }
}

extension BatchProgress {
    fileprivate var speed: String? {
        let sites = sites.filter { $0.tokensPerSecond > 0 }
        guard !sites.isEmpty else { return nil }
        func rounded(_ number: Double) -> String { String(Int(min(max(number, 0), 1e12).rounded())) }
        let perSite = sites.map { "\(Quoting.cut($0.site)) \(rounded($0.tokensPerSecond))" }.joined(separator: ", ")
        return "\(rounded(sites.reduce(0) { $0 + $1.tokensPerSecond })) tokens/s (\(perSite))"
    }
}
