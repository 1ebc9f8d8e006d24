import Base
import OperatingSystem

/// A table's summary in words, for the methods of a paper. What the node did not record is named as such.
struct MethodsText {
    /// With more choices, the counts leave out those that no row got.
    private static let maxChoicesWithZeros = 20

    let summary: TableSummary
    /// The batch's object.
    let batch: WireValue

    private var table: BatchTable { summary.table }

    var text: String {
        let paragraphs: [[String]] = [overview, question, outcome, sources]
        return paragraphs.filter { !$0.isEmpty }.map { $0.joined(separator: "\n") + "\n" }.joined(separator: "\n")
    }

    private var overview: [String] {
        let name = batch["metadata"]?["file"]?.text ?? "a table"
        let part = table.isPartial == true ? " The table had further rows, which were left out." : ""
        let status = batch["status"]?.text ?? ""
        let verb = status == "cancelled" ? "was cancelled" : status
        let end = summary.hasEnded ? "\(verb) on \(Self.date(batch["\(status)_at"]?.integer))" : "has not ended"
        return [
            "We submitted \(Self.rows(table.rowCount)) of \(name) to the model \(table.task.model) through MeshNode, "
                + "each as a request of its own.\(part)",
            "The batch \(batch["id"]?.text ?? "") was created on \(Self.date(batch["created_at"]?.integer)) and \(end) (UTC).",
        ]
    }

    private var question: [String] {
        let task = table.task
        var lines = ["Each row's text was its prompt."]
        if let prompt = task.prompt {
            lines = ["The prompt, in which a column's name in braces stands for the row's cell:", Self.indented(prompt)]
        }
        if task.isStructured {
            lines.append("Each request asked for structured output, and its prompt ended with:")
            lines.append(Self.indented(String(task.instruction.drop(while: \.isNewline))))
        }
        if let system = task.system { lines += ["The system prompt:", Self.indented(system)] }
        lines.append("Options: \(Self.options(table.settings)). The defaults of sites and servers were not recorded.")
        return lines
    }

    private var outcome: [String] {
        guard summary.hasEnded else { return [] }
        var parts = ["\(summary.answered) of \(Self.rows(table.rowCount)) got an answer"]
        if summary.unanswered > 0 { parts.append("\(summary.unanswered) failed or did not finish") }
        if summary.notAsked > 0 { parts.append("\(summary.notAsked) could not be asked (empty or too long)") }
        var lines = [parts.joined(separator: "; ") + "."]
        for (column, counts) in zip(table.newHeader, summary.counts) {
            let listed = zip(table.task.choices, counts).filter { $0.1 > 0 || counts.count <= Self.maxChoicesWithZeros }
            lines.append(Self.indented("\(column): " + listed.map { "\($0.0) (\($0.1))" }.joined(separator: ", ")))
        }
        return lines
    }

    private var sources: [String] {
        guard !summary.sources.isEmpty else { return [] }
        return ["Where the answers came from, as the sites reported it:"]
            + summary.sources.map { Self.indented(describe($0)) }
    }

    private func describe(_ source: TableSummary.Source) -> String {
        let origin = source.origin
        let first = Self.date(source.firstTime.map { Int($0) })
        let last = Self.date(source.lastTime.map { Int($0) })
        let period = first == last ? "on \(first)" : "from \(first) to \(last)"
        let text =
            "\(Self.rows(source.rows)) \(period): site \(origin.site ?? "not recorded"), "
            + "model \(origin.reportedModel ?? "not recorded") (\(origin.variant ?? "variant not recorded"))"
        guard let settings = source.settings else { return "\(text); the model asked for and the options were not recorded" }
        if settings == table.settings { return text }
        return "\(text); kept from an earlier batch for the model \(settings.model), options: \(Self.options(settings))"
    }

    private static func options(_ settings: RunSettings) -> String {
        let options = settings.fields.map { "\($0.name) \(String(decoding: $0.value.json, as: UTF8.self))" }
        return options.isEmpty ? "none" : options.joined(separator: ", ")
    }

    private static func rows(_ count: Int) -> String { count == 1 ? "1 row" : "\(count) rows" }

    private static func date(_ seconds: Int?) -> String {
        guard let seconds else { return "an unrecorded date" }
        return String(Timestamp.text(seconds: UInt32(clamping: seconds)).prefix { $0 != "T" })
    }

    private static func indented(_ text: String) -> String {
        text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).map { "    \($0)" }.joined(separator: "\n")
    }
}
