import Base
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport

/// Says how a node reads an uploaded table and, in a terminal, asks what the file does not settle.
struct TableReview {
    private struct Preview: Decodable {
        var notes: [String]
        var questions: [Question]
        var plan: Plan?

        var allNotes: [String] { notes + (plan?.notes ?? []) }
    }

    private struct Plan: Decodable { var notes: [String] }

    /// The error for a file whose encoding must be named.
    private struct Refusal: Decodable {
        struct Details: Decodable { var question: Question }

        var error: Details
    }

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
        let response = try requestPreview(table)
        let canAsk = isatty(0) == 1 && isatty(2) == 1
        let isOpen = { (question: Question) in
            question.option != nil && table[question.field] == nil && !question.choices.isEmpty
        }
        if canAsk, let question = JSONCoding.decode(Refusal.self, response.body)?.error.question, isOpen(question) {
            return try settle(table.with(question.field, .string(try ask(question))))
        }
        let preview = try preview(in: response)
        let questions = preview.questions.filter(isOpen)
        if canAsk, let question = questions.first {
            return try settle(table.with(question.field, .string(try ask(question))))
        }
        // The node refuses the batch, and says why.
        if questions.contains(where: \.required) { return table }
        for note in preview.allNotes { show(note) }
        for question in questions {
            show("\(question.text) The first was taken:")
            for choice in question.choices { show("  \(question.option?.name ?? "") \(choice.value): \(choice.text)") }
        }
        return table
    }

    /// Says which rows of an earlier batch a new question asks.
    func describeQuestion(_ table: WireValue) throws(CommandFailure) {
        for note in try preview(in: try requestPreview(table)).allNotes { show(note) }
    }

    private func preview(in response: WebResponse) throws(CommandFailure) -> Preview {
        guard response.status == 200 else { throw CommandFailure(exitCode: 1, message: client.explain(response)) }
        return try decode(Preview.self, response.body)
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
