import Base
import Dialects
import LocalModels

/// Ollama's OpenAI routes shorten a prompt that is too long and answer as if it were whole. Its own routes can be told to refuse instead, so a
/// prompt that may be too long is shown to those first. The server keeps what it has read, so the real request does not read it again.
struct OllamaPrompt: Equatable {
    let path: String
    let body: WireValue

    /// Tokens that a chat template may add to the text of a request.
    static let templateTokens = 256

    /// The same prompt for Ollama's own API, with at most one token of output. Nil for a route that has no prompt.
    init?(_ request: WireValue, _ route: InferenceRoute, model: String) {
        let common = WireValue.members([
            "model": .string(model), "truncate": .bool(false), "stream": .bool(false),
            "options": .members(["num_predict": .integer(1)]),
        ])
        switch route {
        case .chat:
            path = "/api/chat"
            body = common.with("messages", .list((request["messages"]?.items ?? []).map(Self.message)))
                .with("tools", request["tools"] ?? .null)
        case .completions:
            path = "/api/generate"
            body = common.with("prompt", request["prompt"] ?? .null).with("suffix", request["suffix"] ?? .null)
        case .embeddings:
            path = "/api/embed"
            body = common.with("input", request["input"] ?? .null)
        default: return nil
        }
    }

    private static func message(_ message: WireValue) -> WireValue {
        let parts = message["content"]?.items ?? []
        let images = parts.compactMap { part -> WireValue? in
            let url = part["image_url"]?["url"]?.text ?? part["image_url"]?.text
            return url?.split(separator: ";base64,", maxSplits: 1).dropFirst().first.map { .string(String($0)) }
        }
        let calls = (message["tool_calls"]?.items ?? []).map { call -> WireValue in
            let function = call["function"]
            return .members([
                "function": .members([
                    "name": function?["name"] ?? .null, "arguments": ToolArguments.object(function?["arguments"]),
                ])
            ])
        }
        return .members([
            "role": message["role"] ?? .null,
            "content": .string(message["content"]?.text ?? parts.compactMap { $0["text"]?.text }.joined(separator: "\n\n")),
            "thinking": message["reasoning"] ?? .null, "images": .list(images), "tool_calls": .list(calls),
        ])
    }

    static func isTooLong(status: Int, _ response: [UInt8]) -> Bool {
        status == 400 && (try? WireJSON.parse(response))?["error"]?.text?.contains("context length") == true
    }
}
