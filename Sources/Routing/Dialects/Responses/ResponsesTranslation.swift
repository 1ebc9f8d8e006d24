import Base

/// Translates an OpenAI Responses API request to chat completions, and the response back (platform.openai.com/docs/api-reference/responses).
enum ResponsesTranslation {
    static func of(
        _ root: WireValue, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        let request = try ResponsesRequest(root, server)
        let frame = ResponseFrame(
            request: root, name: String(requestID.dropFirst(4)), createdAt: Router.nowSeconds)
        return Translation(
            body: request.chat.json, rewriter: ResponsesRewriter(frame, tools: request.tools),
            alternatives: request.alternatives)
    }

    /// The failure for a request that chat completions cannot express, or that is invalid for this route.
    ///
    /// - Parameter parameter: The path of the offending field.
    static func refusal(_ parameter: String, _ message: String) -> RoutingFailure {
        var failure = RoutingFailure(.unsupported, status: 400, message)
        failure.upstreamResponse = (
            400, "application/json",
            Array(
                Dialect.openAI.error(
                    status: 400, type: "invalid_request_error", code: "unsupported_parameter", parameter: parameter,
                    message: message
                ).utf8)
        )
        return failure
    }
}

/// A Responses API request, translated to chat completions.
struct ResponsesRequest {
    private let root: WireValue
    private let server: ServerTraits
    private var members: [WirePair] = []
    /// The parts of the request that have a fallback translation.
    private(set) var alternatives: LearnedRefusals.Kinds = []
    /// Tools by the names that the model sees.
    private(set) var tools: [String: ClientTool] = [:]

    init(_ root: WireValue, _ server: ServerTraits) throws(RoutingFailure) {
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

    private mutating func translate() throws(RoutingFailure) {
        if let prompt = root["prompt"], !prompt.isNull {
            throw ResponsesTranslation.refusal(
                "prompt", "prompts stored at OpenAI are not available here; send the text as `instructions` and `input`")
        }
        put("model", root["model"])
        let input = try ResponsesInput(root, acceptsImages: server.acceptsImages)
        if input.hasResultImages { alternatives.insert(.images) }
        put("messages", .list(input.messages))
        put("max_tokens", root["max_output_tokens"])
        put(effort: input.configuration["reasoning"]?["effort"] ?? root["reasoning"]?["effort"])
        put("verbosity", root["text"]?["verbosity"])
        put("response_format", try format(input.configuration["text"]?["format"] ?? root["text"]?["format"]))
        let tools = try ResponsesTools(root, added: input.addedTools)
        self.tools = tools.byName
        if !tools.functions.isEmpty {
            put("tools", .list(tools.functions))
            // Servers reject `tool_choice` without tools.
            put("tool_choice", tools.choice)
        }
        let logprobs = root["top_logprobs"]?.integer ?? 0
        let includes = root["include"]?.items?.contains { $0.text == "message.output_text.logprobs" } ?? false
        if logprobs > 0 || includes {
            put("logprobs", .bool(true))
            put("top_logprobs", .integer(Int64(logprobs)))
        }
        if root["stream"]?.truth == true {
            put("stream", .bool(true))
            put("stream_options", .members(["include_usage": .bool(true)]))
        }
        for pair in root.pairs ?? [] {
            guard let name = pair.key.text, !Self.handledMembers.contains(name) else { continue }
            if name == "parallel_tool_calls", tools.functions.isEmpty { continue }
            put(name, pair.value)
        }
    }

    private mutating func put(effort: WireValue?) {
        let isHigh = ["xhigh", "max"].contains(effort?.text)
        if isHigh { alternatives.insert(.highEfforts) }
        put("reasoning_effort", isHigh && !server.acceptsHighEfforts ? .string("high") : effort)
    }

    /// `text.format` as `response_format`; nil for plain text.
    private func format(_ format: WireValue?) throws(RoutingFailure) -> WireValue? {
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

/// Converts a server's chat completion, streamed or not, into a Responses API response.
final class ResponsesRewriter: ResponseRewriter {
    private let frame: ResponseFrame
    private let tools: [String: ClientTool]
    private let maxBytes: Int
    private var streamAssembler: ResponseAssembler
    /// Whether the stream has ended; further input is ignored.
    private var hasEnded = false

    /// - Parameters:
    ///   - tools: The request's tools, by the names that the model sees.
    ///   - maxBytes: Maximum size of a streamed response, which is buffered because the final event repeats it.
    init(_ frame: ResponseFrame, tools: [String: ClientTool] = [:], maxBytes: Int = 32 << 20) {
        self.frame = frame
        self.tools = tools
        self.maxBytes = maxBytes
        streamAssembler = ResponseAssembler(frame, tools: tools, isStream: true)
    }

    private var now: UInt64 { Router.nowSeconds }

    func rewrite(events bytes: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        var events = EventData(bytes)
        while !hasEnded, let event = events.next() {
            guard let data = event.data else {
                if !event.isBlank { output.append(contentsOf: event.bytes) }
                continue
            }
            if data.elementsEqual("[DONE]".utf8) {
                hasEnded = true
                // A stream without a finish reason was truncated; omitting the final event signals that to the client.
                if streamAssembler.isComplete { _ = streamAssembler.finish(now: now) }
            } else if let chunk = try? WireJSON.parse(Array(data)) {
                if let error = FirstError(event: chunk) {
                    hasEnded = true
                    _ = streamAssembler.fail(
                        error.message, code: BrokenStream.code(error.code), reason: StreamFault.code(status: error.status))
                } else {
                    streamAssembler.take(chunk)
                }
            }
            if streamAssembler.bytes > maxBytes, !hasEnded {
                hasEnded = true
                _ = streamAssembler.fail("the response is larger than \(maxBytes) bytes")
            }
            output += streamAssembler.events.take()
        }
    }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        var limits = ParseLimits()
        limits.bytes = body.count
        guard let completion = try? WireJSON.parse(body, limits: limits), completion["choices"]?.items?.isEmpty == false
        else {
            let error = WireValue.members([
                "code": .string("server_error"), "message": .string("the server's response is not a chat completion"),
            ])
            return frame.object(.failed, model: nil, error: error).json
        }
        var assembler = ResponseAssembler(frame, tools: tools, isStream: false)
        assembler.take(completion)
        return assembler.finish(now: now).json
    }
}
