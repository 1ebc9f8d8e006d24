import Base

/// The new cells of a table's row.
struct TableAnswer: Codable, Sendable, Equatable {
    /// One for each of `TableTask.valueNames`, or none.
    var values: [String] = []
    /// Why the values are missing or incomplete; nil if they are neither.
    var error: String?
    /// True if the batch was cancelled or has expired before the row's turn.
    var wasNotRun: Bool?

    static let unfinished = TableAnswer(error: "not finished yet")
    private static let maxErrorCharacters = 1000

    init(values: [String] = [], error: String? = nil) {
        self.values = values
        self.error = error.map { String($0.prefix(Self.maxErrorCharacters)) }
    }
}

extension TableTask {
    /// The answer in a line of a batch's results.
    func answer(inResult line: [UInt8]) -> TableAnswer {
        answer(inResult: try? WireJSON.parse(line, limits: ParseLimits(bytes: line.count)))
    }

    func answer(inResult result: WireValue?) -> TableAnswer {
        guard let status = result?["response"]?["status_code"]?.integer, let body = result?["response"]?["body"] else {
            var answer = TableAnswer(error: result?["error"]?["message"]?.text ?? "the result cannot be read")
            if ["batch_cancelled", "batch_expired"].contains(result?["error"]?["code"]?.text) { answer.wasNotRun = true }
            return answer
        }
        guard status < 300, body["error"]?.isNull ?? true else {
            let message = body["error"]?["message"]?.text ?? body["error"]?.text ?? body["message"]?.text ?? body.text
            return TableAnswer(error: message ?? "the server answered \(status)")
        }
        guard let choice = body["choices"]?.items?.first else { return TableAnswer(error: "the response has no answer") }
        if let refusal = choice["message"]?["refusal"]?.text, !refusal.isBlank {
            return TableAnswer(error: "the model refused: \(refusal)")
        }
        let text = Self.withoutReasoning(Self.text(of: choice["message"]?["content"] ?? .null))
        let answer = isStructured ? structuredAnswer(in: text) : TableAnswer(values: [text])
        switch choice["finish_reason"]?.text {
        case "length": return TableAnswer(values: answer.values, error: "the answer was cut at the limit of tokens")
        case "content_filter": return TableAnswer(values: answer.values, error: "the answer was cut by the server's filter")
        default: return text.isEmpty ? TableAnswer(error: "the answer is empty") : answer
        }
    }

    /// Some servers answer with a list of parts, of which only some are text.
    private static func text(of content: WireValue) -> String {
        let parts = (content.items ?? []).filter { $0["type"]?.text == "text" }
        return content.text ?? parts.compactMap { $0["text"]?.text }.joined()
    }

    /// A server without a parser for reasoning leaves it in the text. Its opening tag may be part of the chat template.
    private static func withoutReasoning(_ content: String) -> String {
        if let end = content.firstRange(of: "</think>") { return trimmed(content[end.upperBound...]) }
        let text = trimmed(content[...])
        return text.hasPrefix("<think>") ? "" : text
    }

    private static func trimmed(_ text: Substring) -> String {
        var text = text.drop(while: \.isWhitespace)
        while text.last?.isWhitespace == true { text = text.dropLast() }
        return String(text)
    }

    /// Checks the text, because some servers accept a schema and ignore it.
    private func structuredAnswer(in text: String) -> TableAnswer {
        if columns.isEmpty, let bare = choice(text.hasSuffix(".") ? String(text.dropLast()) : text) {
            return TableAnswer(values: [bare])
        }
        let object = try? WireJSON.parse(Self.withoutFence(text))
        let values = valueNames.compactMap { name in object?[name].map(Self.cell) }
        let allowed = choices.isEmpty ? values : values.compactMap(choice)
        guard allowed.count == valueNames.count else {
            return TableAnswer(
                error: "the answer does not have the form that was asked for; its server may lack structured output: \(text)"
            )
        }
        return TableAnswer(values: allowed)
    }

    private func choice(_ text: String) -> String? {
        let key = TableColumns.key(text)
        return choices.contains(text) ? text : choices.first { TableColumns.key($0) == key }
    }

    private static func cell(_ value: WireValue) -> String {
        value.isNull ? "" : value.text.map { trimmed($0[...]) } ?? String(decoding: value.json, as: UTF8.self)
    }

    /// Removes Markdown's ```json and ``` around a text.
    private static func withoutFence(_ text: String) -> String {
        let fence = "```"
        guard text.hasPrefix(fence), text.hasSuffix(fence) else { return text }
        return String(text.drop { !$0.isNewline }.dropLast(fence.count))
    }
}
