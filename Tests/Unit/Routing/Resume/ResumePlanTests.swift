import Dialects
import Testing
import Transport

@testable import Routing

@Suite("Requests that continue a response")
struct ResumePlanTests {
    private func spliced(
        _ body: String, text: String = "So", tokens: Int = 1, style: PrefixStyle = .lastMessage, tokenCap: Int? = nil
    ) throws -> String {
        let bytes = Array(body.utf8)
        let plan = try #require(bytes.withUnsafeBytes { ResumePlan($0) })
        let splices = plan.splices(text: Array(text.utf8), tokens: tokens, style: style, tokenCap: tokenCap)
        return String(decoding: bytes.withUnsafeBytes { splices.applied(in: $0) }, as: UTF8.self)
    }

    @Test("the delivered text becomes a final message, and the rest is unchanged")
    func message() throws {
        let body = #" { "model":"m" , "messages" : [ {"role":"user","content":"a]\"b"} ] ,"seed" : 7 }"#
        #expect(
            try spliced(body)
                == #" { "model":"m" , "messages" : [ {"role":"user","content":"a]\"b"} ,{"role":"assistant","content":"So"}] ,"seed" : 7 }"#
        )
        #expect(
            try spliced(body, style: .fields)
                == #" {"continue_final_message":true,"add_generation_prompt":false, "model":"m" , "messages" : [ {"role":"user","content":"a]\"b"} ,{"role":"assistant","content":"So"}] ,"seed" : 7 }"#
        )
    }

    @Test("the request is unchanged if nothing was delivered")
    func nothing() throws {
        let body = #"{"model":"m","messages":[{"role":"user","content":"a"}],"max_tokens":9}"#
        #expect(try spliced(body, text: "", tokens: 0, style: .fields) == body)
    }

    @Test(
        "the token limit is reduced, but not below one",
        arguments: [
            (#""max_tokens":9"#, 4, nil, #""max_tokens":5"#),
            (#""max_completion_tokens": 9"#, 12, nil, #""max_completion_tokens": 1"#),
            (#""max_tokens":9,"max_completion_tokens":20"#, 8, nil, #""max_tokens":1,"max_completion_tokens":12"#),
            (#""max_tokens":null"#, 4, nil, #""max_tokens":null"#), (#""max_tokens":9"#, 2, 1, #""max_tokens":1"#),
            (#""max_tokens": null"#, 2, 1, #""max_tokens": 1"#),
        ] as [(String, Int, Int?, String)])
    func limits(_ asked: String, _ tokens: Int, _ tokenCap: Int?, _ expected: String) throws {
        let body = #"{"messages":[{"role":"user","content":"a"}],\#(asked)}"#
        let spliced = try spliced(body, tokens: tokens, tokenCap: tokenCap)
        #expect(spliced == #"{"messages":[{"role":"user","content":"a"},{"role":"assistant","content":"So"}],\#(expected)}"#)
    }

    @Test("one token is requested if only the end is missing")
    func endOnly() throws {
        let spliced = try spliced(#"{"messages":[{"role":"user","content":"a"}]}"#, tokenCap: 1)
        #expect(
            spliced == #"{"max_tokens":1,"messages":[{"role":"user","content":"a"},{"role":"assistant","content":"So"}]}"#)
    }

    @Test(
        "fields that prevent resuming",
        arguments: [
            #""n":2"#, #""n":1.0"#, #""tools":[{"type":"function"}]"#, #""functions":[{}]"#, #""logprobs":true"#,
            #""top_logprobs":2"#,
            #""response_format":{"type":"json_object"}"#, #""guided_json":{"type":"object"}"#, #""grammar":"root ::= x""#,
            #""continue_final_message":true"#, #""add_generation_prompt":true"#, #""min_tokens":3"#, #""max_tokens":"9""#,
            #""max_tokens":-1"#, #""best_of":2"#, #""continue_final_message":null"#, #""add_generation_prompt":false"#,
            #""\u0074ools":[1]"#, #""messages":[]"#,
            #""\u0063\u006f\u006e\u0074\u0069\u006e\u0075\u0065\u005f\u0066\u0069\u006e\u0061\u006c\u005f\u006d\u0065\u0073\u0073\u0061\u0067\u0065":true"#,
        ])
    func unfit(_ field: String) {
        let body = Array(#"{"messages":[{"role":"user","content":"a"}],\#(field)}"#.utf8)
        #expect(body.withUnsafeBytes { ResumePlan($0) } == nil)
    }

    @Test(
        "fields that allow resuming",
        arguments: [
            #""n":1"#, #""tools":[]"#, #""tools":null"#, #""logprobs":false"#, #""response_format":null"#, #""stop":["x"]"#,
            #""temperature":0.5"#, #""stream_options":{"include_usage":true}"#, #""tool_choice":"none""#,
        ])
    func fit(_ field: String) {
        let body = Array(#"{"messages":[{"role":"user","content":"a"}],\#(field)}"#.utf8)
        #expect(body.withUnsafeBytes { ResumePlan($0) } != nil)
    }

    @Test(
        "message lists that cannot be continued",
        arguments: [
            "[]", #"[{"role":"user","content":"a"},{"role":"assistant","content":"b"}]"#, "[1]", #""text""#, "{}",
            #"[{"role":"user","content":"a"},{"r\u006fle":"assist\u0061nt","content":"b"}]"#,
        ])
    func messages(_ messages: String) {
        let body = Array(#"{"messages":\#(messages)}"#.utf8)
        #expect(body.withUnsafeBytes { ResumePlan($0) } == nil)
    }
}
