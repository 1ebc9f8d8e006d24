import Base
import CLinux

/// Translates an OpenAI Responses API request to chat completions, and the response back (platform.openai.com/docs/api-reference/responses).
enum ResponsesTranslation {
    static func of(
        _ root: WireValue, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(TranslationError) -> Translation {
        let request = try ResponsesRequest(root, server)
        var frame = ResponseFrame(
            request: root, name: String(requestID.dropFirst(4)), createdAt: mesh_realtime_ns() / 1_000_000_000)
        frame.turn = TurnContext(server, chat: request.chat, callIDs: request.callIDs)
        return Translation(
            chat: request.chat, rewriter: ResponsesRewriter(frame, tools: request.tools),
            alternatives: request.alternatives)
    }

    /// The failure for a request that chat completions cannot express, or that is invalid for this route.
    ///
    /// - Parameter parameter: The path of the offending field.
    static func refusal(_ parameter: String, _ message: String) -> TranslationError {
        TranslationError(message: message, parameter: parameter)
    }
}

/// A Responses API request, translated to chat completions.
struct ResponsesRequest {
    private let root: WireValue
    private let server: ServerTraits
    private var members: [WirePair] = []
    /// The parts of the request that have a fallback translation.
    private(set) var alternatives: Fallbacks = []
    /// Tools by the names that the model sees.
    private(set) var tools: [String: ClientTool] = [:]
    private(set) var callIDs = CallIDs()

    init(_ root: WireValue, _ server: ServerTraits) throws(TranslationError) {
        self.root = root
        self.server = server
        try translate()
    }

    /// The chat completions body.
    var chat: WireValue { .dictionary(members) }

    /// Members that are not passed through: they are translated, mean nothing to a server, reveal the client's machine, or collide with a chat
    /// completions member generated here. All others pass unchanged, because the two APIs share many and servers add more.
    private static let handledMembers: Set<String> = [
        "model", "input", "instructions", "previous_response_id", "store", "background", "conversation", "prompt", "include",
        "truncation", "text", "reasoning", "tools", "tool_choice", "max_output_tokens", "max_tool_calls", "top_logprobs",
        "stream", "stream_options", "context_management", "messages", "response_format", "reasoning_effort", "verbosity",
        "logprobs", "max_tokens", "max_completion_tokens", "n", "functions", "function_call", "client_metadata",
    ]

    private mutating func put(_ name: String, _ value: WireValue?) {
        if let value, !value.isNull { members.append(WirePair(name, value)) }
    }

    private mutating func translate() throws(TranslationError) {
        put("model", root["model"])
        let input = try ResponsesInput(root, acceptsImages: server.acceptsImages)
        callIDs = input.callIDs
        if input.hasResultImages { alternatives.insert(.images) }
        put("messages", .list(input.messages))
        put("max_tokens", root["max_output_tokens"])
        let effort = input.effort ?? root["reasoning"]?["effort"]
        let thinking = ThinkingRequest(
            isWanted: effort?.text.map { $0 != "none" } ?? (ReasoningOptions(root).wantsSummary ? true : nil),
            effort: effort,
            options: root["chat_template_kwargs"], server)
        members += thinking.members
        alternatives.formUnion(thinking.alternatives)
        put("verbosity", root["text"]?["verbosity"])
        put("response_format", try format(input.format ?? root["text"]?["format"]))
        let tools = try ResponsesTools(root, changes: input.toolChanges)
        self.tools = tools.byName
        if !tools.functions.isEmpty {
            put("tools", .list(tools.functions))
            // Servers reject `tool_choice` without tools.
            put("tool_choice", tools.choice)
        }
        let logprobs = root["top_logprobs"]?.integer ?? 0
        if logprobs > 0 || Self.includesLogprobs(root) {
            put("logprobs", .bool(true))
            put("top_logprobs", .integer(Int64(logprobs)))
        }
        if root["stream"]?.truth == true {
            put("stream", .bool(true))
            put("stream_options", .members(["include_usage": .bool(true)]))
        }
        for pair in root.pairs ?? [] {
            guard let name = pair.key.text, !Self.handledMembers.contains(name),
                !thinking.members.contains(where: { $0.name == name })
            else { continue }
            if name == "parallel_tool_calls", tools.functions.isEmpty { continue }
            put(name, pair.value)
        }
    }

    static func includesLogprobs(_ request: WireValue) -> Bool {
        request["include"]?.items?.contains(.string("message.output_text.logprobs")) ?? false
    }

    /// `text.format` as `response_format`; nil for plain text.
    private func format(_ format: WireValue?) throws(TranslationError) -> WireValue? {
        guard let format, !format.isNull else { return nil }
        switch format["type"]?.text {
        case "text": return nil
        case "json_object": return .members(["type": .string("json_object")])
        case "json_schema":
            return .members(["type": .string("json_schema"), "json_schema": format.without(["type"])])
        default:
            throw ResponsesTranslation.refusal(
                "text.format", "`text.format.type` must be text, json_schema or json_object")
        }
    }
}

/// How a Responses API request wants its reasoning.
struct ReasoningOptions {
    let wantsSummary: Bool
    /// Whether reasoning items get `encrypted_content`.
    let wantsToken: Bool
    /// Whether the request leaves all of it to the server.
    let isDefault: Bool

    init(_ request: WireValue) {
        let reasoning = request["reasoning"]
        wantsSummary = ![nil, "none"].contains(reasoning?["summary"]?.text ?? reasoning?["generate_summary"]?.text)
        wantsToken = request["include"]?.items?.contains(.string("reasoning.encrypted_content")) == true
        isDefault = !wantsSummary && !wantsToken && reasoning?["effort"]?.text == nil
    }
}
