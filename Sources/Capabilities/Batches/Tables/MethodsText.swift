import APITypes
import Base
import OperatingSystem

/// A table's summary in words, for the methods of a paper. What the node did not record is named as such.
struct MethodsText {
    /// With more choices, the counts leave out those that no row got.
    private static let maxChoicesWithZeros = 20

    let summary: TableSummary
    /// The batch's object.
    let batch: WireValue
    /// The headings of the answer's columns.
    let headings: [String]

    private var table: BatchTable { summary.table }

    /// All questions about the table, in their order.
    var text: String {
        guard let earlier = table.chain?.questions else { return ownText }
        let questions = earlier.map { ($0.columns, $0.methods) } + [(headings, ownText)]
        return questions.enumerated().map { index, question in
            "Question \(index + 1), answered in \(question.0.dropLast().joined(separator: ", ")):\n\(question.1)"
        }.joined(separator: "\n")
    }

    /// The batch's own question.
    var ownText: String {
        let paragraphs: [[String]] = [simulationWarning, overview, question, outcome, sources]
        return paragraphs.filter { !$0.isEmpty }.map { $0.joined(separator: "\n") + "\n" }.joined(separator: "\n")
    }

    private var simulationWarning: [String] {
        guard summary.simulatedAnswers > 0 else { return [] }
        return ["\(rowsText(summary.simulatedAnswers)) got a simulated answer, which is random. No model wrote it."]
    }

    private var overview: [String] {
        let program = table.version.map { "MeshNode \($0)" } ?? "MeshNode"
        let verb = summary.hasEnded ? "submitted" : "are submitting"
        let sent = summary.hasEnded ? summary.sent : batch["request_counts"]?["total"]?.integer ?? 0
        let rows = sent == table.rowCount ? rowsText(sent) : "\(sent) of the \(rowsText(table.rowCount))"
        var first =
            "We \(verb) \(rows) of \(fileNames) to the model \(table.task.model) through \(program), "
            + "each as a request of its own."
        if let filter = table.filter { first += " Only rows in which \(filter.column) is \(filter.valueList) were chosen." }
        if table.isPartial == true { first += " The table had further rows, which were left out." }
        let status = batch["status"]?.text ?? ""
        let ending = status == "cancelled" ? "was cancelled" : status
        let end = summary.hasEnded ? "\(ending) on \(Self.date(batch["\(status)_at"]?.integer))" : "has not ended"
        return [
            first,
            "The batch \(batch["id"]?.text ?? "") was created on \(Self.date(batch["created_at"]?.integer)) and \(end) (UTC).",
        ]
    }

    private var fileNames: String {
        let files = table.files ?? []
        guard files.count > 1 else { return batch["metadata"]?["file"]?.text ?? files.first?.name ?? "a table" }
        // A batch with only some rows has not read its files to their ends.
        let names = files.map { table.isPartial == true ? $0.name : "\($0.name) with \(rowsText($0.rows))" }
        return "\(files.count) files (\(names.joined(separator: ", ")))"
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
        lines.append("Options: \(Self.options(table.settings.fields)). \(defaults)")
        return lines
    }

    private var defaults: String {
        let added = summary.addedDefaults
        guard added.keys.contains(where: { $0 != nil }) else {
            return "The defaults of sites and servers were not recorded."
        }
        let texts = added.map { json, rows in
            let options = json.map(Self.options(inJSON:)) ?? "not recorded"
            return added.count > 1 ? "\(options) (\(rowsText(rows)))" : options
        }
        return
            "Defaults that MeshNode added: \(texts.sorted().joined(separator: "; ")). The servers' own defaults were not recorded."
    }

    private var outcome: [String] {
        guard summary.hasEnded else { return [] }
        let others: [(RowGroup.Outcome, String)] = [
            (.failed, "failed"), (.unfinished, "did not finish"), (.notAsked, "could not be asked (empty or too long)"),
            (.excluded, "had another value in \(table.filter?.column ?? "")"),
        ]
        let parts =
            ["\(summary.count(.answered)) of \(rowsText(table.rowCount)) got an answer"]
            + others.filter { summary.count($0.0) > 0 }.map { "\(summary.count($0.0)) \($0.1)" }
        var lines = [parts.joined(separator: "; ") + "."]
        for (column, counts) in zip(headings, summary.counts) {
            let listed = zip(table.task.choices, counts).filter { $0.1 > 0 || counts.count <= Self.maxChoicesWithZeros }
            lines.append(Self.indented("\(column): " + listed.map { "\($0.0) (\($0.1))" }.joined(separator: ", ")))
        }
        let notes = summary.census.emptyCellNotes
        guard !notes.isEmpty else { return lines }
        let among = table.filter == nil ? "" : ", among the chosen rows"
        return lines + ["Empty cells in the prompt's columns\(among):"] + notes.map(Self.indented)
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
            "\(rowsText(source.rows)) \(period): site \(origin.site ?? "not recorded"), "
            + "model \(origin.reportedModel ?? "not recorded") (\(origin.variant ?? "variant not recorded"))"
        guard let settings = source.settings else { return "\(text); the model asked for and the options were not recorded" }
        if settings == table.settings { return text }
        return
            "\(text); kept from an earlier batch for the model \(settings.model), options: \(Self.options(settings.fields))"
    }

    private static func options(inJSON text: String) -> String { options((try? WireJSON.parse(text))?.pairs ?? []) }

    private static func options(_ fields: [WirePair]) -> String {
        let options = fields.map { "\($0.name) \(String(decoding: $0.value.json, as: UTF8.self))" }
        return options.isEmpty ? "none" : options.joined(separator: ", ")
    }

    private static func date(_ seconds: Int?) -> String {
        guard let seconds else { return "an unrecorded date" }
        return String(Timestamp.text(seconds: UInt32(clamping: seconds)).prefix { $0 != "T" })
    }

    private static func indented(_ text: String) -> String {
        text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).map { "    \($0)" }.joined(separator: "\n")
    }
}
