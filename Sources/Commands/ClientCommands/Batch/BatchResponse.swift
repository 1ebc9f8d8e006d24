import Configuration
import OperatingSystem

/// A batch object of the OpenAI API, with the mesh's additional fields.
struct BatchResponse: Decodable {
    struct Counts: Decodable {
        var total: Int
        var completed: Int
        var failed: Int
    }

    struct ErrorList: Decodable {
        struct Entry: Decodable {
            var message: String?
            var line: Int?
        }
        var data: [Entry]?
    }

    struct Mesh: Decodable {
        struct Tokens: Decodable {
            var input: Int?
            var output: Int?
        }
        struct Site: Decodable {
            var site: String
            var lines: Int?
            var tokensPerSecond: Double?
        }
        struct Wait: Decodable {
            var code: String
            var message: String
        }
        struct Table: Decodable {
            var format: String
            var partial: Bool?
        }
        var table: Table?
        var failure: String?
        var waiting: Wait?
        var tokens: Tokens?
        var linesPerSecond: Double?
        var etaSeconds: Double?
        var sites: [Site]?
    }

    enum CodingKeys: String, CodingKey {
        case id, status, endpoint, errors, mesh
        case createdAt = "created_at"
        case outputFile = "output_file_id"
        case errorFile = "error_file_id"
        case counts = "request_counts"
    }

    var id: String
    var status: String
    var endpoint: String?
    var createdAt: Int64?
    var outputFile: String?
    var errorFile: String?
    var counts: Counts?
    var errors: ErrorList?
    var mesh: Mesh?

    /// Whether the batch has reached a final state.
    var isFinished: Bool { ["completed", "failed", "expired", "cancelled"].contains(status) }
    /// The status, and why the batch waits.
    var phase: String { "\(status) \(mesh?.waiting?.code ?? "")" }
    var done: Int { (counts?.completed ?? 0) + (counts?.failed ?? 0) }
    var total: Int { counts?.total ?? 0 }

    /// The errors that kept the batch from starting, one per line: `line 3: …`.
    var errorLines: [String] {
        (errors?.data ?? []).prefix(20).map { error in
            (error.line.map { "line \($0): " } ?? "")
                + Quoting.cut(error.message ?? "no reason is given", scalars: 500).replacing(#"\""#, with: "\"")
        }
    }
}

/// Human-readable batch progress.
extension BatchResponse {
    private static let barWidth = 24

    /// `validating`, or `in_progress: 4512 of 10000 lines, 12 failed, 90240 tokens, 1210 tokens/s (alpha 800, beta 410), 3 min left`.
    var line: String {
        guard total > 0 else { return Quoting.cut(status) }
        var parts = ["\(done) of \(total) lines"]
        if let failed = counts?.failed, failed > 0 { parts.append("\(failed) failed") }
        if let tokens = mesh?.tokens, let sum = tokens.total { parts.append("\(sum) tokens") }
        if let wait = mesh?.waiting {
            return
                "\(Quoting.cut(status)): \(parts.joined(separator: ", ")); waiting: \(Quoting.cut(wait.message, scalars: 300))"
        }
        if !isFinished, let speed = mesh?.speed { parts.append(speed) }
        if !isFinished, let seconds = mesh?.etaSeconds, (0..<1e9).contains(seconds) {
            parts.append("\(Lifetime.text(seconds: Int64(seconds.rounded(.up)))) left")
        }
        return "\(Quoting.cut(status)): \(parts.joined(separator: ", "))"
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
        case "completed":
            guard let failed = counts?.failed, failed > 0 else { return nil }
            let name = Quoting.cut(id, scalars: 200)
            let advice =
                mesh?.table == nil
                ? "for details run: meshnode batch fetch --errors \(name)"
                : "the table's column error says why; to run them again: meshnode batch retry \(name)"
            let first = mesh?.failure.map { "\n  the first: \(Quoting.cut($0, scalars: 300))" } ?? ""
            return "\(failed) of \(total) lines failed; \(advice)\(first)"
        case "failed": return (["the batch failed"] + errorLines).joined(separator: "\n  ")
        default:
            let lines = total > 0 ? "; \(done) of \(total) lines were processed" : ""
            return "the batch is \(Quoting.cut(status))\(lines)"
        }
    }
}

extension BatchResponse.Mesh.Tokens {
    fileprivate var total: Int? {
        let (sum, didOverflow) = (input ?? 0).addingReportingOverflow(output ?? 0)
        return didOverflow || sum <= 0 ? nil : sum
    }
}

extension BatchResponse.Mesh {
    fileprivate var speed: String? {
        let sites = (sites ?? []).filter { $0.tokensPerSecond ?? 0 > 0 }
        guard !sites.isEmpty else { return nil }
        func rounded(_ number: Double?) -> String { String(Int(min(max(number ?? 0, 0), 1e12).rounded())) }
        let perSite = sites.map { "\(Quoting.cut($0.site)) \(rounded($0.tokensPerSecond))" }.joined(separator: ", ")
        return "\(rounded(sites.reduce(0) { $0 + ($1.tokensPerSecond ?? 0) })) tokens/s (\(perSite))"
    }
}
