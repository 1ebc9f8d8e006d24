import Base
import Dialects
import Gossip
import Transport

/// A server's response to one question of a probe, and what it shows. Only what no weak model would cause counts as a fault.
struct ProbeAnswer {
    enum Evidence: Equatable {
        case passed, unknown
        case failed(ProbeFault)
    }

    private static let templateMarkers = [
        "<|im_end|>", "<|im_start|>", "<|eot_id|>", "<|start_header_id|>", "<|endoftext|>", "<|end|>", "<|user|>",
        "<|assistant|>",
        "<end_of_turn>", "<start_of_turn>", "[INST]", "[/INST]", "</s>",
    ]
    private static let thoughtMarkers = ["<think>", "</think>", "[THINK]", "<|channel|>", "assistantfinal"]
    private static let callMarkers = [
        "tool_call>", "[TOOL_CALLS]", "<|python_tag|>", "<function=", "<|tool_call", "tool▁call", "to=functions.",
    ]
    /// Some servers report the exceptions of a template with status 500.
    private static let templateErrorWords = ["template", "jinja", "role"]

    private let response: BufferedHTTPResponse
    private let choice: WireValue?
    private let text: String
    let promptTokens: Int?

    init(_ response: BufferedHTTPResponse) {
        let root = response.json
        self.response = response
        choice = root?["choices"]?.items?.first.flatMap { $0["message"]?.isObject == true ? $0 : nil }
        text = choice?["message"]?["content"]?.text ?? ""
        promptTokens = root?["usage"]?["prompt_tokens"]?.integer.flatMap {
            ProbeResults.plausibleTokens.contains($0) ? $0 : nil
        }
    }

    var isCompletion: Bool { choice != nil }
    private var hasStopped: Bool { choice?["finish_reason"]?.text == "stop" }
    private var errorMessage: String { ErrorBody.messageForOwnRequest(status: response.status, body: response.body) }

    func mentions(_ words: String) -> Bool { text.contains(words) }

    var cleanEnd: Evidence {
        if Self.templateMarkers.contains(where: mentions) { return .failed(.markersInText) }
        return hasStopped ? .passed : .unknown
    }

    var reasoning: Evidence {
        if Self.thoughtMarkers.contains(where: mentions) { return .failed(.reasoningInText) }
        return choice?["message"]?.reasoning == nil ? .unknown : .passed
    }

    var toolCall: Evidence {
        if choice?["message"]?["tool_calls"]?.items?.isEmpty == false { return .passed }
        if ErrorWords.all.lacksToolParser(errorMessage) { return .failed(.noToolParser) }
        if hasStopped, isBlank { return .failed(.callLost) }
        return hasStopped && hasCallAsText ? .failed(.callAsText) : .unknown
    }

    private var isBlank: Bool {
        let hasParts = choice?["message"]?["content"]?.items?.isEmpty == false
        return !hasParts && text.allSatisfy(\.isWhitespace)
    }

    /// Whether the text is a well-formed call. No parser could read a broken one.
    private var hasCallAsText: Bool {
        let answer = withoutThought
        let isMarked = Self.callMarkers.contains { answer.contains($0) }
        guard let start = answer.firstIndex(of: "{") else { return isMarked && answer.contains(ProbeQuestion.toolName) }
        guard let end = answer[start...].lastIndex(of: "}"), let call = try? WireJSON.parse(String(answer[start...end]))
        else { return false }
        let standsAlone = answer[..<start].allSatisfy { $0.isWhitespace || $0 == "[" }
        return isMarked || standsAlone && call["name"]?.text == ProbeQuestion.toolName
    }

    private var withoutThought: Substring { text.firstRange(of: "</think>").map { text[$0.upperBound...] } ?? text[...] }

    var toolResult: Evidence {
        if isCompletion { return .passed }
        if ContextOverflow.isReported(status: response.status, response.body) || ErrorWords.all.lacksModel(errorMessage) {
            return .unknown
        }
        let message = errorMessage.lowercased()
        let isFromTemplate = response.status == 500 && Self.templateErrorWords.contains { message.contains($0) }
        return [400, 422].contains(response.status) || isFromTemplate ? .failed(.toolResultRejected) : .unknown
    }

    /// A server that applies a schema leaves the model no choice, so prose shows that it has not.
    var schema: Evidence {
        if let value = try? WireJSON.parse(String(withoutThought)), value.isObject {
            return value[ProbeQuestion.schemaMember] == nil ? .unknown : .passed
        }
        guard hasStopped, let first = withoutThought.first(where: { !$0.isWhitespace }) else { return .unknown }
        return first != "{" ? .failed(.schemaIgnored) : .unknown
    }
}
