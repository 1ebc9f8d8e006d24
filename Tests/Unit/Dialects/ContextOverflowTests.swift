import Base
import ServerProfiles
import Testing

@testable import Dialects

/// What servers answer to a prompt that is too long.
private let overflows = [
    #"{"error":{"message":"This model's maximum context length is 4096 tokens. However, your request has 5000 input tokens.","code":400}}"#,
    #"{"error":{"code":400,"message":"request (5000 tokens) exceeds the available context size (4096 tokens)","type":"exceed_context_size_error"}}"#,
    #"{"object":"error","message":"The input (5000 tokens) is longer than the model's context length (4096 tokens).","code":400}"#,
    #"{"error":"Input validation error: `inputs` must have less than 4096 tokens. Given: 5000","error_type":"validation"}"#,
    #"{"type":"error","error":{"type":"invalid_request_error","message":"prompt is too long: 5000 tokens > 4096 maximum"}}"#,
]

private func error(_ body: String, in dialect: Dialect) throws -> WireValue? {
    try WireJSON.parse(dialect.reshaped(Array(body.utf8), status: 400))["error"]
}

@Suite struct ContextOverflowTests {
    @Test(
        arguments: overflows,
        [
            (Dialect.openAI, "maximum context length"), (.responses, "exceeds the context window"),
            (.anthropic, "prompt is too long"),
        ])
    func hasTheDialectsCodeAndWords(_ body: String, _ expected: (dialect: Dialect, words: String)) throws {
        let found = try #require(try error(body, in: expected.dialect))
        #expect(found["code"]?.text == "context_length_exceeded" && found["type"]?.text == "invalid_request_error")
        let message = try #require(found["message"]?.text)
        #expect(message.contains(expected.words) && message.contains("4096"))
        // Each node on the way reshapes it.
        #expect(
            try error(String(decoding: WireValue.members(["error": found]).json, as: UTF8.self), in: expected.dialect)?[
                "message"]?.text == message)
    }

    @Test(arguments: overflows.prefix(3))
    func claudeCodeLearnsHowMuchToDrop(_ body: String) throws {
        #expect(
            try error(body, in: .anthropic)?["message"]?.text?.hasPrefix("prompt is too long: 5000 tokens > 4096 maximum")
                == true)
    }

    @Test func aQuotedPromptIsNoOverflow() {
        let body =
            #"{"message":"1 validation error: {'type': 'missing', 'input': {'content': 'What is the maximum context length?'}}"}"#
        #expect(!ContextOverflow.isReported(status: 400, Array(body.utf8)))
    }
}
