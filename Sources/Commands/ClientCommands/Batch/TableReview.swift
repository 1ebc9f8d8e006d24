import Base
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport

/// Says how a node reads an uploaded table and, in a terminal, asks what the file does not settle.
struct TableReview {
    private struct Preview: Decodable {
        /// Nodes of 0.3.0 have neither.
        var notes: [String]?
        var questions: [Question]?
        /// Nodes before 0.5.0 have neither.
        var plan: Plan?
        var fileCount: Int?

        enum CodingKeys: String, CodingKey {
            case notes, questions, plan
            case fileCount = "file_count"
        }
    }

    private struct Plan: Decodable { var notes: [String] }

    /// The members of `table` that nodes before 0.5.0 ignore. They would then ask the wrong rows.
    private static let newerFields = ["where", "more_file_ids", "repeated_headings"]

    private struct Question: Decodable {
        struct Choice: Decodable {
            var value: String
            var text: String
        }

        var field: String
        var text: String
        var choices: [Choice]
        var required: Bool

        var option: OptionSpecification? { OptionSpecification.reading.first { $0.field == field }?.option }
    }

    let client: NodeClient
    let fileID: String
    let timeoutSeconds: Double

    /// Returns the member `table` of a request, with the user's answers.
    func settle(_ table: WireValue) throws(CommandFailure) -> WireValue {
        guard let preview = try preview(table) else { return table }
        if preview.fileCount == nil, let field = Self.newerFields.first(where: { table[$0] != nil }) {
            throw tooOld(for: field)
        }
        guard let notes = preview.notes else {
            guard let field = ["encoding", "quotes", "data_row"].first(where: { table[$0] != nil }) else { return table }
            throw tooOld(for: field)
        }
        let questions = (preview.questions ?? []).filter {
            $0.option != nil && table[$0.field] == nil && !$0.choices.isEmpty
        }
        if let question = questions.first, isatty(0) == 1, isatty(2) == 1 {
            return try settle(table.with(question.field, .string(try ask(question))))
        }
        // The node refuses the batch, and says why.
        if questions.contains(where: \.required) { return table }
        for note in notes + (preview.plan?.notes ?? []) { show(note) }
        for question in questions {
            show("\(question.text) The first was taken:")
            for choice in question.choices { show("  \(question.option?.name ?? "") \(choice.value): \(choice.text)") }
        }
        return table
    }

    /// Says which rows of an earlier batch a new question asks.
    func describeQuestion(_ table: WireValue) throws(CommandFailure) {
        let response = try requestPreview(table)
        if response.status == 200, let preview = JSONCoding.decode(Preview.self, response.body) {
            for note in (preview.notes ?? []) + (preview.plan?.notes ?? []) { show(note) }
            return
        }
        // Nodes before 0.5.0 take the batch for a file.
        guard response.status == 404, ErrorBody.message(response.body)?.hasPrefix("no file has the id") == true else {
            throw CommandFailure(exitCode: 1, message: client.explain(response))
        }
        guard table["where"] == nil else { throw tooOld(for: "where") }
        show("\(client.node) is too old to keep the earlier answers in the new table")
    }

    private func tooOld(for field: String) -> CommandFailure {
        CommandFailure(exitCode: 1, message: "\(client.node) is too old for `\(field)`: use a newer node")
    }

    /// Returns nil if the node refuses the file. One of 0.3.0 may still read it with the prompt's help.
    private func preview(_ table: WireValue) throws(CommandFailure) -> Preview? {
        let response = try requestPreview(table)
        if response.status == 200 { return JSONCoding.decode(Preview.self, response.body) }
        guard response.status == 400, Self.newerFields.allSatisfy({ table[$0] == nil }) else {
            throw CommandFailure(exitCode: 1, message: client.explain(response))
        }
        return nil
    }

    private func requestPreview(_ table: WireValue) throws(CommandFailure) -> WebResponse {
        var request = client.request("POST", "/v1/tables/preview")
        request.body = WireValue.members(["input_file_id": .string(fileID), "table": table]).json
        request.timeoutSeconds = timeoutSeconds
        request.fields.append((name: "Content-Type", value: "application/json"))
        return try client.send(request)
    }

    private func ask(_ question: Question) throws(CommandFailure) -> String {
        show(question.text)
        for choice in question.choices { show("  \(choice.value): \(choice.text)") }
        let guess = question.required ? nil : question.choices[0].value
        while true {
            show("Type one of these" + (guess.map { ", or press Enter for \($0)" } ?? "") + ". Ctrl-D stops.")
            guard let typed = readLine()?[...].trimmed.lowercased() else {
                throw CommandFailure(exitCode: 1, message: "nothing was submitted")
            }
            if typed.isEmpty, let guess { return guess }
            if let choice = question.choices.first(where: { $0.value.lowercased() == typed }) { return choice.value }
        }
    }

    private func show(_ text: String) { Output.note(Quoting.message(text)) }
}
