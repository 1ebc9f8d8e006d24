import APITypes
import Base
import Dialects
import LocalModels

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

    /// Converts a Responses API request to an Anthropic Messages request with the same prompt. Both translate to chat completions, so this
    /// counts and rejects what a response would.
    ///
    /// - Throws: also if there is nothing to count.
    static func messagesRequest(_ request: WireValue) throws(APIError) -> WireValue {
        let hasInput = request["input"]?.isNull == false
        let chat: WireValue
        do throws(TranslationError) {
            chat = try Translation.of(hasInput ? request : request.with("input", .list([])), .response, requestID: "").chat
        } catch { throw APIError(error) }
        var instructions = ""
        var turns: [Turn] = []
        for message in chat["messages"]?.items ?? [] {
            if message["role"]?.text == "system" {
                instructions = message["content"]?.text ?? ""
            } else {
                try append(message, to: &turns)
            }
        }
        if turns.isEmpty, !instructions.isEmpty {
            turns = [Turn(role: "user", blocks: [text(instructions)])]
            instructions = ""
        }
        guard !turns.isEmpty else { throw .missingInput }
        var pairs = [WirePair("model", request["model"] ?? .null)]
        if !instructions.isEmpty { pairs.append(WirePair("system", .string(instructions))) }
        pairs.append(WirePair("messages", .list(turns.map(\.value))))
        if let tools = chat["tools"]?.items { pairs.append(WirePair("tools", .list(tools.map(tool)))) }
        return .dictionary(pairs)
    }

    /// A message of the Messages API.
    private struct Turn {
        let role: String
        var blocks: [WireValue]

        var value: WireValue { .members(["role": .string(role), "content": .list(blocks)]) }
    }

    private static func append(_ message: WireValue, to turns: inout [Turn]) throws(APIError) {
        var blocks = try Self.blocks(of: message["content"])
        switch message["role"]?.text {
        case "assistant":
            if let thought = message["reasoning"] {
                blocks.insert(.members(["type": .string("thinking"), "thinking": thought, "signature": .string("")]), at: 0)
            }
            blocks += (message["tool_calls"]?.items ?? []).map(toolUse)
            if !blocks.isEmpty { turns.append(Turn(role: "assistant", blocks: blocks)) }
            return
        case "tool":
            blocks = [
                .members([
                    "type": .string("tool_result"), "tool_use_id": message["tool_call_id"] ?? .null,
                    "content": .list(blocks),
                ])
            ]
        default:
            // The images of tools follow their results. Inside a result, they are acceptable to a model without image support too.
            let images = blocks.filter(isImage)
            if !images.isEmpty, let result = turns.last?.blocks.last, result["type"]?.text == "tool_result" {
                turns[turns.count - 1].blocks.removeLast()
                let content = (result["content"]?.items ?? []) + images
                blocks = [result.with("content", .list(content))] + blocks.filter { !isImage($0) }
            }
        }
        // Tool results must be grouped after their calls.
        if turns.last?.role == "user" {
            turns[turns.count - 1].blocks += blocks
        } else if !blocks.isEmpty {
            turns.append(Turn(role: "user", blocks: blocks))
        }
    }

    private static func blocks(of content: WireValue?) throws(APIError) -> [WireValue] {
        var blocks: [WireValue] = []
        for part in content?.text.map({ [text($0)] }) ?? content?.items ?? [] {
            if let written = part["text"]?.text {
                if !written.isEmpty { blocks.append(text(written)) }
            } else if let url = part["image_url"]?["url"]?.text {
                blocks.append(.members(["type": .string("image"), "source": source(url)]))
            } else {
                throw APIError(
                    400, code: "unsupported_parameter", parameter: "input",
                    "only text and images can be counted; omit recordings and other files from `input`")
            }
        }
        return blocks
    }

    private static func text(_ text: String) -> WireValue { .members(["type": .string("text"), "text": .string(text)]) }

    private static func isImage(_ block: WireValue) -> Bool { block["type"]?.text == "image" }

    private static func source(_ url: String) -> WireValue {
        guard let file = EmbeddedFile.parts(url: url) else {
            return .members(["type": .string("url"), "url": .string(url)])
        }
        return .members([
            "type": .string("base64"), "media_type": .string(file.mediaType), "data": .string(String(file.base64)),
        ])
    }

    private static func toolUse(_ call: WireValue) -> WireValue {
        let arguments = call["function"]?["arguments"]?.unwrapped
        return .members([
            "type": .string("tool_use"), "id": call["id"] ?? .null, "name": call["function"]?["name"] ?? .null,
            "input": .dictionary(arguments?.pairs ?? []),
        ])
    }

    private static func tool(_ tool: WireValue) -> WireValue {
        let function = tool["function"]
        return .members([
            "name": function?["name"] ?? .null, "description": function?["description"] ?? .string(""),
            "input_schema": function?["parameters"] ?? .members(["type": .string("object")]),
        ])
    }
}
