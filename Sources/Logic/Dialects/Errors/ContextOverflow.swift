import Transport

/// The error for a prompt that is longer than its model's context. Agents compact their history only if it has their API's own code and words.
package enum ContextOverflow {
    package static let code = "context_length_exceeded"

    /// Whether an error says so, in the words of an API or of a server.
    package static func isReported(status: Int, _ body: [UInt8], serverPhrases: [StaticString]) -> Bool {
        guard [400, 413, 422, 500].contains(status) else { return false }
        return body.withUnsafeBytes { body in
            // Pydantic quotes the request from here on, and a prompt may hold any words.
            let quotation = min(body.offset(of: "'input':") ?? body.count, body.offset(of: "\"input\":") ?? body.count)
            return (phrases + serverPhrases).contains(
                where: UnsafeRawBufferPointer(rebasing: body[..<quotation]).contains(text:))
        }
    }

    /// OpenAI's and Anthropic's.
    private static let phrases: [StaticString] = [
        "context_length_exceeded", "maximum context length", "exceeds the context window", "prompt is too long",
    ]

    /// A server's or a node's message, introduced by the words that the dialect's clients look for.
    static func message(_ detail: String, in dialect: Dialect) -> String {
        switch dialect {
        case .anthropic:
            guard !detail.hasPrefix("prompt is too long") else { return detail }
            guard let (prompt, limit) = tokenCounts(in: detail) else { return "prompt is too long: \(detail)" }
            return "prompt is too long: \(prompt) tokens > \(limit) maximum. \(detail)"
        case .responses:
            return detail.contains("exceeds the context window")
                ? detail : "Your input exceeds the context window of this model. \(detail)"
        case .openAI:
            return detail.contains("model's maximum context length is")
                ? detail : "This model's maximum context length is exceeded: \(detail)"
        case .first: return detail
        }
    }

    /// The prompt's length and the limit, if a message has both. Claude Code drops that much of its history.
    private static func tokenCounts(in message: String) -> (prompt: Int, limit: Int)? {
        let words = message.prefix(1000).split { !$0.isLetter && !$0.isNumber }
        var (limit, inputTokens, tokens): (Int?, Int?, Int?)
        for (index, word) in words.enumerated() {
            guard let number = Int(word) else { continue }
            let (before, after) = (words[..<index].suffix(3), words[index...].dropFirst().first)
            if before.contains("length") || before.contains("size"), limit == nil {
                limit = number
            } else if after == "input" {
                inputTokens = inputTokens ?? number
            } else if after == "tokens" {
                tokens = tokens ?? number
            }
        }
        guard let limit, let prompt = inputTokens ?? tokens, prompt > limit else { return nil }
        return (prompt, limit)
    }
}
