import Base
import Dialects
import Routing

extension NodeAPI {
    /// `POST /v1/responses/input_tokens`: counts tokens through Anthropic's API, which every node supports.
    @inline(never)
    func countInputTokens(_ call: Call) async throws(APIError) {
        try await inferModified(call, .countTokens) { (draft, body) throws(APIError) in
            let counter = try await self.replaceConversation(call, &draft, body) { (request) throws(APIError) in
                (try InputTokens.messagesRequest(request), InputTokens())
            }
            draft.rewriters.append(counter)
        }
    }
}

extension APIError {
    static var missingInput: APIError {
        APIError(
            400, code: "missing_required_parameter", parameter: "input",
            "`input` is missing: expected a string or a list of items")
    }
}

/// Converts a token count from Anthropic's format to OpenAI's.
final class InputTokens: ResponseRewriter {
    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) { output.append(contentsOf: events) }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard let tokens = (try? WireJSON.parse(body))?["input_tokens"]?.integer else { return body }
        return Array(#"{"object":"response.input_tokens","input_tokens":\#(tokens)}"#.utf8)
    }

    /// Converts a Responses API request to an Anthropic Messages request with roughly the same prompt.
    ///
    /// - Throws: if there is nothing to count.
    static func messagesRequest(_ request: WireValue) throws(APIError) -> WireValue {
        var turns: [(role: String, blocks: [WireValue])] = []
        for item in InputItems.of(request["input"], name: "") {
            let (role, blocks) = turn(item)
            guard !blocks.isEmpty else { continue }
            // Tool results must be grouped after their calls.
            if turns.last?.role == role { turns[turns.count - 1].blocks += blocks } else { turns.append((role, blocks)) }
        }
        var instructions = request["instructions"]?.text ?? ""
        if turns.isEmpty, !instructions.isEmpty { (turns, instructions) = ([("user", [text(instructions)])], "") }
        guard !turns.isEmpty else { throw .missingInput }
        var pairs = [WirePair("model", request["model"] ?? .null)]
        if !instructions.isEmpty { pairs.append(WirePair("system", .string(instructions))) }
        pairs.append(
            WirePair(
                "messages",
                .list(turns.map { .members(["role": .string($0.role), "content": .list($0.blocks)]) })))
        let tools = (request["tools"]?.items ?? []).filter { $0["type"]?.text == "function" }.map { tool in
            WireValue.members([
                "name": tool["name"] ?? .null, "description": .string(tool["description"]?.text ?? ""),
                "input_schema": tool["parameters"].flatMap { $0.isNull ? nil : $0 } ?? .members(["type": .string("object")]),
            ])
        }
        if !tools.isEmpty { pairs.append(WirePair("tools", .list(tools))) }
        return .dictionary(pairs)
    }

    private static func turn(_ item: WireValue) -> (role: String, blocks: [WireValue]) {
        switch item["type"]?.text {
        case "message":
            let role = item["role"]?.text == "assistant" ? "assistant" : "user"
            return (role, (item["content"]?.items ?? []).compactMap(block))
        case "function_call":
            let arguments = item["arguments"]?.text.flatMap { try? WireJSON.parse(Array($0.utf8)) }
            return (
                "assistant",
                [
                    .members([
                        "type": .string("tool_use"), "id": item["call_id"] ?? .string(""),
                        "name": item["name"] ?? .string(""),
                        "input": arguments.flatMap { $0.pairs == nil ? nil : $0 } ?? .members([:]),
                    ])
                ]
            )
        case "function_call_output":
            let output = item["output"]?.text ?? item["output"].map { String(decoding: $0.json, as: UTF8.self) } ?? ""
            return (
                "user",
                [
                    .members([
                        "type": .string("tool_result"), "tool_use_id": item["call_id"] ?? .string(""),
                        "content": .string(output),
                    ])
                ]
            )
        // Chat templates omit the reasoning of earlier turns.
        case "reasoning": return ("assistant", [])
        // The item's JSON is about as long as what the model would see.
        default: return ("user", [text(String(decoding: item.json, as: UTF8.self))])
        }
    }

    private static func text(_ text: String) -> WireValue { .members(["type": .string("text"), "text": .string(text)]) }

    private static func block(_ part: WireValue) -> WireValue? {
        if let content = part["text"]?.text ?? part["refusal"]?.text { return content.isEmpty ? nil : text(content) }
        guard part["type"]?.text == "input_image", let url = part["image_url"]?.text else { return nil }
        return .members(["type": .string("image"), "source": source(url)])
    }

    private static func source(_ url: String) -> WireValue {
        let parts = url.split(separator: ";base64,", maxSplits: 1)
        guard url.hasPrefix("data:"), parts.count == 2 else {
            return .members(["type": .string("url"), "url": .string(url)])
        }
        return .members([
            "type": .string("base64"), "media_type": .string(String(parts[0].dropFirst(5))),
            "data": .string(String(parts[1])),
        ])
    }
}
