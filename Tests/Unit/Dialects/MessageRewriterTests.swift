import Base
import Testing

@testable import Dialects

private let head = MessageHead(id: "msg_1", model: "m", stopSequences: ["END"])

/// A message made of a chat completion with this choice.
private func message(_ choice: String, usage: String = "null") throws -> WireValue {
    let body = #"{"id":"chatcmpl-1","system_fingerprint":"f","choices":[{"index":0,\#(choice)}],"usage":\#(usage)}"#
    return try WireJSON.parse(MessageRewriter(head).rewrite(body: Array(body.utf8), status: 200))
}

@Suite struct MessageRewriterTests {
    @Test func aCompleteMessage() throws {
        let result = try message(
            #""message":{"role":"assistant","content":"Hello","reasoning_content":"Hm."},"finish_reason":"stop""#,
            usage: #"{"prompt_tokens":30,"completion_tokens":5,"prompt_tokens_details":{"cached_tokens":20}}"#)
        #expect(
            try isSameJSON(
                WireJSON.write(result, style: .compact),
                """
                {"id":"msg_1","type":"message","role":"assistant","model":"m","content":[
                {"type":"thinking","thinking":"Hm.","signature":"meshnode"},{"type":"text","text":"Hello"}],
                "stop_reason":"end_turn","stop_sequence":null,"system_fingerprint":"f",
                "usage":{"input_tokens":10,"cache_read_input_tokens":20,"cache_creation_input_tokens":0,"output_tokens":5}}
                """))
    }

    @Test(
        "finish reasons map to stop reasons",
        arguments: [
            (#""finish_reason":"stop""#, "end_turn", nil), (#""finish_reason":"length""#, "max_tokens", nil),
            (#""finish_reason":"content_filter""#, "refusal", nil), (#""finish_reason":"tool_calls""#, "tool_use", nil),
            (#""finish_reason":"stop","stop_reason":"END""#, "stop_sequence", "END"),
            (#""finish_reason":"stop","matched_stop":"END""#, "stop_sequence", "END"),
            // A token's number, or a string that was not the client's.
            (#""finish_reason":"stop","stop_reason":151645"#, "end_turn", nil),
            (#""finish_reason":"stop","stop_reason":"<|im_end|>""#, "end_turn", nil),
        ] as [(String, String, String?)])
    func stop(_ choice: String, _ reason: String, _ sequence: String?) throws {
        let result = try message(#""message":{"content":"a"},"# + choice)
        #expect(result["stop_reason"]?.text == reason)
        #expect(result["stop_sequence"]?.text == sequence)
    }

    @Test(
        "tool input is always an object",
        arguments: [
            (#""{\"a\":[1]}""#, #"{"a":[1]}"#), (#""""#, "{}"), ("null", "{}"), (#"{"a":1}"#, #"{"a":1}"#),
            (#""{\"a\":""#, #"{"INVALID_JSON":"{\"a\":"}"#), (#""[1]""#, #"{"INVALID_JSON":"[1]"}"#),
        ])
    func input(_ arguments: String, _ input: String) throws {
        let call = #"{"id":"t1","type":"function","function":{"name":"f","arguments":\#(arguments)}}"#
        // Where a request names the tool, vLLM says `stop`.
        let result = try message(#""message":{"content":null,"tool_calls":[\#(call)]},"finish_reason":"stop""#)
        #expect(result["stop_reason"]?.text == "tool_use")
        #expect(
            try result["content"] == WireJSON.parse(#"[{"type":"tool_use","id":"t1","name":"f","input":\#(input)}]"#))
    }

    @Test(
        "a body that is not a chat completion becomes an error",
        arguments: [
            "", "5", "{}", #"{"choices":[]}"#, #"{"choices":[{}]}"#,
            #"{"choices":[{"message":{"content":"a"},"finish_reason":"abort"}]}"#,
        ])
    func unreadable(_ body: String) throws {
        let rewriter = MessageRewriter(head)
        let result = try WireJSON.parse(rewriter.rewrite(body: Array(body.utf8), status: 200))
        #expect(result["type"]?.text == "error" && result["error"]?["type"]?.text == "api_error")
        // Another site may answer.
        #expect(rewriter.fault != nil)
    }

    @Test func anEmptyMessageHasAText() throws {
        let result = try message(#""message":{"role":"assistant","content":""},"finish_reason":"stop""#)
        #expect(result["content"] == .list([.members(["type": .string("text"), "text": .string("")])]))
    }
}
