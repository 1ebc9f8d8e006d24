import Base
import FoundationEssentials
import Transport

/// A request translated to chat completions, for a server that lacks its original route.
struct Translation {
    /// JSON for `/v1/chat/completions`, with the model name unchanged.
    var body: [UInt8]
    /// Converts the server's response to the client's format.
    var rewriter: any ResponseRewriter
    /// The parts that have a fallback translation if the server rejects the request.
    var alternatives: LearnedRefusals.Kinds = []

    /// - Parameter requestID: Used to derive the ids in the response.
    /// - Throws: `.unsupported`, naming what chat completions cannot express.
    static func of(
        _ root: WireValue, _ route: InferenceRoute, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        switch route {
        case .messages: return try MessagesTranslation.of(root, requestID: requestID, server)
        case .countTokens: return try MessagesTranslation.counting(root, server)
        case .responses: return try ResponsesTranslation.of(root, requestID: requestID, server)
        default: throw RoutingFailure(.unsupported, status: 400, "\(route.path) cannot be translated to chat completions")
        }
    }
}

/// Estimates a prompt's tokens until the server counts them.
enum PromptEstimate {
    /// Tokens assumed for an embedded image or file, regardless of its size.
    private static let fileTokens = 1024

    static func tokens(in value: WireValue) -> Int { max(1, bytes(value) / 4) }

    private static func bytes(_ value: WireValue) -> Int {
        switch value {
        case .string(let text): text.utf8.starts(with: "data:".utf8) ? 4 * fileTokens : text.utf8.count
        case .list(let items): items.reduce(0) { $0 + bytes($1) }
        case .dictionary(let pairs): pairs.reduce(0) { $0 + bytes($1.key) + bytes($1.value) + 4 }
        default: 4
        }
    }
}

/// Serves Anthropic's Messages API on top of a server that supports only chat completions.
enum MessagesTranslation {
    /// Translates `POST /v1/messages`.
    ///
    /// - Parameter requestID: Used to derive the response message's id.
    /// - Throws: `.unsupported`, naming what chat completions cannot express.
    static func of(
        _ root: WireValue, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        let body = try ChatBody(root, server)
        let head = MessageHead(
            id: "msg_" + (requestID.hasPrefix("req_") ? requestID.dropFirst(4) : requestID[...]),
            model: root["model"]?.text ?? "", stopSequences: (root["stop_sequences"]?.items ?? []).compactMap(\.text),
            promptTokens: body.promptTokens, repeatedText: body.repeatedText)
        return Translation(body: body.bytes, rewriter: MessageRewriter(head), alternatives: body.alternatives)
    }

    /// Translates `POST /v1/messages/count_tokens`. Servers report a prompt's token count with their response, so this requests one token.
    static func counting(
        _ root: WireValue, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        var body = try ChatBody(root, server)
        // These fields make no sense for a single token and are not part of the prompt.
        for name in ["stream", "stream_options", "stop", "tool_choice", "response_format"] { body.remove(name) }
        body.set("max_tokens", .integer(1))
        return Translation(
            body: body.bytes, rewriter: TokenCountRewriter(), alternatives: body.alternatives.subtracting(.tokenLimit))
    }
}

/// Converts a chat completion into a token count response.
final class TokenCountRewriter: ResponseRewriter {
    private(set) var fault: String?

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) {}

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard let tokens = (try? WireJSON.parse(body))?["usage"]?["prompt_tokens"]?.integer else {
            fault = "the server did not report how many tokens the prompt has"
            return MessageRewriter.unreadable("the server did not report how many tokens the prompt has")
        }
        return Array(#"{"input_tokens":\#(tokens)}"#.utf8)
    }
}

/// The requests that inference servers support on their native messages and responses routes.
///
/// That is less than chat completions can express: llama.cpp silently drops documents and images in tool results, vLLM and SGLang reject unknown
/// blocks, roles and tools, and none of them continues a final assistant message there. Everything else is translated.
enum NativeSchema {
    static func accepts(_ root: WireValue, _ route: InferenceRoute) -> Bool {
        route == .responses ? acceptsResponse(root) : acceptsMessages(root)
    }

    // MARK: Messages

    /// Fields that only the translation honors, rejects or withholds.
    private static let translatedFields = ChatBody.dropped.union([
        "output_config", "output_format", "service_tier", "container", "mcp_servers", "compaction",
    ])

    private static func acceptsMessages(_ root: WireValue) -> Bool {
        let messages = root["messages"]?.items ?? []
        return (root.pairs ?? []).allSatisfy { !translatedFields.contains($0.key.text ?? "") }
            && isText(root["system"] ?? .null) && messages.last?["role"]?.text == "user"
            && messages.allSatisfy { message in
                ["user", "assistant"].contains(message["role"]?.text)
                    && (message["content"]?.items ?? []).allSatisfy(accepts(block:))
            }
            && ["auto", nil].contains(root["tool_choice"]?["type"]?.text)
            && (root["tools"]?.items ?? []).allSatisfy {
                ["custom", nil].contains($0["type"]?.text) && $0["input_schema"]?.pairs != nil && $0["defer_loading"] == nil
            }
    }

    private static func accepts(block: WireValue) -> Bool {
        switch block["type"]?.text {
        case "text", "thinking", "tool_use": true
        case "tool_result": isText(block["content"] ?? .null) && block["is_error"]?.truth != true && block["status"] == nil
        default: false
        }
    }

    private static func isText(_ content: WireValue) -> Bool {
        guard let blocks = content.items else { return content.isNull || content.text != nil }
        return blocks.allSatisfy {
            $0["type"]?.text == "text" && $0["text"]?.text?.hasPrefix(ChatTurns.billing) == false
        }
    }

    // MARK: Responses

    private static func acceptsResponse(_ root: WireValue) -> Bool {
        let items = root["input"]?.items ?? []
        let isInstructed = root["instructions"]?.text != nil
        return root["client_metadata"] == nil && [nil, "auto", "none", "required"].contains(root["tool_choice"]?.text)
            && root["tool_choice"]?.pairs == nil
            && (root["tools"]?.items ?? []).allSatisfy { $0["type"]?.text == "function" }
            && items.enumerated().allSatisfy { index, item in accepts(item: item, isFirst: index == 0 && !isInstructed) }
    }

    private static func accepts(item: WireValue, isFirst: Bool) -> Bool {
        switch item["type"]?.text ?? "message" {
        case "message":
            let role = item["role"]?.text
            return role == "user" || role == "assistant" || role == "system" && isFirst
        case "reasoning": return item["content"]?.items?.isEmpty == false
        case "function_call":
            return item["namespace"] == nil && ToolArguments.text(item["arguments"]) == item["arguments"]?.text
        case "function_call_output": return item["output"]?.text != nil && item["call_id"]?.text != nil
        default: return false
        }
    }
}

/// Converts tool call arguments in either direction. They may be empty or invalid JSON, from models or, for tools without parameters, from
/// servers.
enum ToolArguments {
    /// The arguments as an object. Invalid JSON is wrapped as Anthropic recommends, so that it is not mistaken for a call without arguments.
    static func object(_ arguments: WireValue?) -> WireValue {
        guard let arguments, !arguments.isNull, arguments.text?.allSatisfy(\.isWhitespace) != true else {
            return .members([:])
        }
        let object = arguments.unwrapped
        if object.pairs != nil { return object }
        return .members(["INVALID_JSON": .string(arguments.text ?? String(decoding: arguments.json, as: UTF8.self))])
    }

    /// The arguments as the JSON text of an object, unchanged if already valid. Servers parse the arguments of earlier calls and reject the
    /// request if they cannot.
    static func text(_ arguments: WireValue?) -> String {
        let object = object(arguments)
        if let text = arguments?.text, !text.allSatisfy(\.isWhitespace), arguments?.unwrapped.pairs != nil { return text }
        return String(decoding: object.json, as: UTF8.self)
    }

    /// Whether the text is a complete JSON object.
    static func isComplete(_ text: String) -> Bool {
        text.utf8.last { $0 > 0x20 } == UInt8(ascii: "}") && WireValue.string(text).unwrapped.pairs != nil
    }
}

/// A file that a request carries in base64.
enum EmbeddedFile {
    private static let textTypes: Set<String> = [
        "application/json", "application/xml", "application/yaml", "application/x-yaml", "application/toml",
        "application/csv",
        "application/javascript", "application/sql",
    ]

    /// The file's text; nil if its media type is not textual or it is not UTF-8.
    static func text(mediaType: some StringProtocol, base64: some StringProtocol) -> String? {
        let type = mediaType.split(separator: ";").first.map { $0.lowercased() } ?? ""
        guard type.hasPrefix("text/") || textTypes.contains(type), let data = Data(base64Encoded: String(base64)) else {
            return nil
        }
        return String(validating: data, as: UTF8.self)
    }

    /// The text in a `data:` URL (RFC 2397).
    static func text(url: String) -> String? {
        guard url.hasPrefix("data:"), let comma = url.firstIndex(of: ",") else { return nil }
        let type = url[url.index(url.startIndex, offsetBy: 5)..<comma]
        guard type.hasSuffix(";base64") else { return nil }
        return text(mediaType: type, base64: url[url.index(after: comma)...])
    }
}
