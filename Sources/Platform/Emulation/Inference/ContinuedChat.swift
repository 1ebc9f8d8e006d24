import Transport

/// A chat request that continues the final assistant message, in vLLM's form: `continue_final_message` is true and `add_generation_prompt` is
/// false.
struct ContinuedChat {
    /// The request body without the final message.
    let body: [UInt8]
    /// The assistant's text so far.
    let prefix: String

    /// Returns nil if the request is not a continuation.
    ///
    /// - Throws: 400 in vLLM's format.
    init?(_ bytes: UnsafeRawBufferPointer) throws(Refusal) {
        var fields = Fields(body: bytes)
        // Invalid JSON is rejected later, by the full parser.
        guard (try? JSONScanner.object(bytes, visitor: &fields)) != nil, fields.continues else { return nil }
        guard !fields.addsGenerationPrompt else {
            throw .badRequest("Cannot set both `continue_final_message` and `add_generation_prompt` to True.")
        }
        guard let messages = fields.messages else { return nil }
        let list = UnsafeRawBufferPointer(rebasing: bytes[messages])
        let elements = JSONText.elements(list, limit: .max)
        guard elements.count > 1, let last = elements.last else { return nil }
        var message = Message(bytes: list)
        guard (try? JSONScanner.object(list, in: last, visitor: &message)) != nil, message.isAssistant,
            let text = message.content
        else { return nil }
        prefix = text
        // Cut from the preceding comma, which restores the list as it was before the message was appended.
        let comma = list[elements[elements.count - 2].upperBound..<last.lowerBound].firstIndex(of: UInt8(ascii: ","))
        guard let comma else { return nil }
        body =
            Array(bytes[..<(messages.lowerBound + comma)]) + Array(bytes[(messages.lowerBound + last.upperBound)...])
    }
}

private struct Fields: JSONFieldVisitor {
    let body: UnsafeRawBufferPointer
    var continues = false
    /// vLLM's default.
    var addsGenerationPrompt = true
    var messages: Range<Int>?

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        let name = JSONText.withoutQuotes(UnsafeRawBufferPointer(rebasing: body[key]))
        if name.elementsEqual("continue_final_message".utf8), kind == .bool {
            continues = body[value.lowerBound] == UInt8(ascii: "t")
        } else if name.elementsEqual("add_generation_prompt".utf8), kind == .bool {
            addsGenerationPrompt = body[value.lowerBound] == UInt8(ascii: "t")
        } else if name.elementsEqual("messages".utf8), kind == .array {
            messages = value
        }
    }
}

private struct Message: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var isAssistant = false
    var content: String?

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard kind == .string else { return }
        let name = bytes[key]
        let text = JSONScanner.text(bytes, in: (value.lowerBound + 1)..<(value.upperBound - 1))
        if name.elementsEqual("role".utf8) { isAssistant = text == "assistant" }
        if name.elementsEqual("content".utf8) { content = text }
    }
}

extension InferenceRequest {
    /// Parses a request. For a continuation, generation resumes exactly where the given text ends.
    ///
    /// - Throws: 400 or 404 in vLLM's format.
    static func read(
        _ kind: Kind, _ body: UnsafeRawBufferPointer, settings: SimulatedServerSettings
    ) throws(Refusal) -> InferenceRequest {
        guard kind == .chat, let continued = try ContinuedChat(body) else {
            return try InferenceRequest(kind, body, settings: settings)
        }
        let result: Result<InferenceRequest, Refusal> = continued.body.withUnsafeBytes { bytes in
            do throws(Refusal) {
                return .success(try InferenceRequest(kind, bytes, settings: settings))
            } catch { return .failure(error) }
        }
        var request = try result.get()
        guard let position = SyntheticText(promptHash: request.promptHash).position(after: continued.prefix) else {
            // Not text that this server generates: treat it as an ordinary prompt, with a space before the next word.
            request = try InferenceRequest(kind, body, settings: settings)
            request.position = SyntheticText.Position(tokens: 1)
            return request
        }
        request.position = position
        request.promptTokens += position.tokens
        if request.stops { request.tokens = max(0, request.tokens - position.tokens) }
        return request
    }
}
