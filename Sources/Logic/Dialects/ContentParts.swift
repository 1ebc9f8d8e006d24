import Base

/// Chat completions whose `content` is a list of parts, as Mistral's reasoning models write it.
enum ContentParts {
    static let unknownPartMessage = "the server's answer has a part that this API cannot carry: use chat completions"

    /// A completion or a chunk, with the parts of each choice joined into `content` and `reasoning_content`.
    ///
    /// - Returns: nil if a part is neither text nor a thought. Without it, the answer would look complete.
    static func joined(in chat: WireValue) -> WireValue? {
        guard let choices = chat["choices"]?.items, choices.contains(where: hasParts) else { return chat }
        let joinedChoices = choices.compactMap { hasParts($0) ? joined(inChoice: $0) : $0 }
        return joinedChoices.count == choices.count ? chat.with("choices", .list(joinedChoices)) : nil
    }

    private static func hasParts(_ choice: WireValue) -> Bool {
        guard let content = (choice["delta"] ?? choice["message"])?["content"] else { return false }
        return !content.isText && !content.isNull
    }

    private static func joined(inChoice choice: WireValue) -> WireValue? {
        let name = choice["delta"] == nil ? "message" : "delta"
        guard let message = choice[name], let parts = message["content"]?.items else { return nil }
        let thoughtParts = parts.filter(isThought).flatMap { $0["thinking"]?.items ?? [$0["thinking"] ?? .string("")] }
        guard let answer = text(of: parts.filter { !isThought($0) }), let thought = text(of: thoughtParts) else {
            return nil
        }
        let reasoning = (message.reasoning ?? "") + thought
        return choice.with(name, message.with("content", .string(answer)).with("reasoning_content", .string(reasoning)))
    }

    private static func isThought(_ part: WireValue) -> Bool { part["type"]?.text == "thinking" }

    private static func text(of parts: [WireValue]) -> String? {
        let texts = parts.compactMap { part in
            switch part["type"]?.text {
            case "text", "output_text": part["text"]?.text
            case "refusal": part["refusal"]?.text
            default: part.text
            }
        }
        return texts.count == parts.count ? texts.joined() : nil
    }
}
