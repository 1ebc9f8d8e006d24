import Base
import Testing

@testable import Dialects

/// Whether two texts are the same JSON, the order of members aside.
func isSameJSON(_ one: some StringProtocol, _ other: String) throws -> Bool {
    func sorted(_ value: WireValue) -> WireValue {
        switch value {
        case .dictionary(let pairs):
            .dictionary(
                pairs.map { WirePair(key: $0.key, value: sorted($0.value)) }
                    .sorted { ($0.key.text ?? "") < ($1.key.text ?? "") })
        case .list(let items): .list(items.map(sorted))
        default: value
        }
    }
    return try sorted(WireJSON.parse(String(one))) == sorted(WireJSON.parse(other))
}

/// The translated body of a request.
private func chat(_ members: String, _ server: ServerTraits = ServerTraits()) throws -> String {
    let chat = try translated(#"{"model":"m","max_tokens":9,\#(members)}"#) {
        try MessagesTranslation.of($0, requestID: "req_1", server).chat
    }
    return String(decoding: chat.json, as: UTF8.self)
}

private func messages(_ list: String) -> String { #""messages":[\#(list)]"# }
private let hello = messages(#"{"role":"user","content":"Hi"}"#)

@Suite struct MessagesRequestTests {
    @Test(
        "messages",
        arguments: [
            (#"{"role":"user","content":"Hi"}"#, #"{"role":"user","content":"Hi"}"#),
            (
                #"{"role":"user","content":[{"type":"text","text":"a","cache_control":{"type":"ephemeral"}},{"type":"text","text":"b"}]}"#,
                #"{"role":"user","content":"a\nb"}"#
            ),
            (
                #"{"role":"system","content":[{"type":"text","text":"Be brief."}]}"#,
                #"{"role":"system","content":"Be brief."}"#
            ),
            // What Claude Code tells Anthropic's accounting, and what of its tools comes and goes.
            (
                #"{"role":"system","content":[{"type":"text","text":"x-anthropic-billing-header: cc_version=2;"},{"type":"tool_addition","tool":{"type":"tool_reference","name":"f"}},{"type":"tool_removal","tool":{"type":"tool_reference","name":"g"}}]}"#,
                #"{"role":"system","content":"The tool f can be called now.\nThe tool g can no longer be called."}"#
            ),
            (
                #"{"role":"user","content":[{"type":"text","text":"What?"},{"type":"image","source":{"type":"base64","media_type":"image/png","data":"iVBO"}}]}"#,
                #"{"role":"user","content":[{"type":"text","text":"What?"},{"type":"image_url","image_url":{"url":"data:image/png;base64,iVBO"}}]}"#
            ),
            (
                #"{"role":"user","content":[{"type":"image","source":{"type":"url","url":"https://a.b/c.png"}}]}"#,
                #"{"role":"user","content":[{"type":"image_url","image_url":{"url":"https://a.b/c.png"}}]}"#
            ),
            (
                #"{"role":"user","content":[{"type":"document","title":"T","source":{"type":"text","media_type":"text/plain","data":"D"}}]}"#,
                #"{"role":"user","content":"T\nD"}"#
            ),
            (
                #"{"role":"user","content":[{"type":"document","source":{"type":"content","content":[{"type":"text","text":"D"}]}}]}"#,
                #"{"role":"user","content":"D"}"#
            ),
            (
                #"{"role":"user","content":[{"type":"search_result","title":"T","source":"S","content":[{"type":"text","text":"D"}]}]}"#,
                #"{"role":"user","content":"T\nS\nD"}"#
            ),
            (
                #"{"role":"assistant","content":[{"type":"thinking","thinking":"Hm.","signature":""},{"type":"redacted_thinking","data":"x"},{"type":"text","text":"Let me see."},{"type":"tool_use","id":"t1","name":"look","input":{"at":"ü"}}]}"#,
                #"{"role":"assistant","content":"Let me see.","reasoning_content":"Hm.","reasoning":"Hm.","tool_calls":[{"id":"t1","type":"function","function":{"name":"look","arguments":"{\"at\":\"ü\"}"}}]}"#
            ),
            (
                #"{"role":"assistant","content":[{"type":"tool_use","id":"t1","name":"look","input":{}}]}"#,
                #"{"role":"assistant","content":null,"tool_calls":[{"id":"t1","type":"function","function":{"name":"look","arguments":"{}"}}]}"#
            ),
            // Results stand right behind the calls, what the user says after them.
            (
                #"{"role":"user","content":[{"type":"text","text":"And?"},{"type":"tool_result","tool_use_id":"t1","content":"12"},{"type":"tool_result","tool_use_id":"t2","is_error":true,"content":[{"type":"text","text":"gone"}]}]}"#,
                #"{"role":"tool","tool_call_id":"t1","content":"12"},{"role":"tool","tool_call_id":"t2","content":"Error: gone"},{"role":"user","content":"And?"}"#
            ),
            // A chat has one result for each call, so later ones are the user's words.
            (
                #"{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1","status":"running","content":"1"}]},"#
                    + #"{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1","content":"2"}]}"#,
                #"{"role":"tool","tool_call_id":"t1","content":"Still running: 1"},"#
                    + #"{"role":"user","content":"Result of the earlier tool call t1: 2"}"#
            ),
            // Only the first of these system messages has a user's message after it.
            (
                #"{"role":"system","content":"A","clear_at":"next_user_message"},{"role":"user","content":"B"},"#
                    + #"{"role":"system","content":"C","clear_at":"next_user_message"},"#
                    + #"{"role":"system","output_config":{"effort":"low"}}"#,
                #"{"role":"user","content":"B\n\nC"}"#
            ),
            // What ran at Anthropic is left out; a file that a tool has read is beside its result.
            (
                #"{"role":"assistant","content":[{"type":"server_tool_use","id":"s1","name":"web_search","input":{}},{"type":"web_search_tool_result","tool_use_id":"s1","content":[]},{"type":"text","text":"Rain."}]}"#,
                #"{"role":"assistant","content":"Rain."}"#
            ),
            (
                #"{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1","content":"read"},{"type":"document","source":{"type":"base64","media_type":"application/pdf","data":""}}]}"#,
                #"{"role":"tool","tool_call_id":"t1","content":"read"},{"role":"user","content":"\#(ContentPlaceholder.document)"}"#
            ),
            (
                #"{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1","content":[{"type":"tool_reference","tool_name":"f"}]}]}"#,
                #"{"role":"tool","tool_call_id":"t1","content":"The tool f can be called now."}"#
            ),
            (
                #"{"role":"user","content":[{"type":"document","title":"T","source":{"type":"base64","media_type":"text/csv","data":"YSxi"}}]}"#,
                #"{"role":"user","content":"T\na,b"}"#
            ),
            (
                #"{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1"}]}"#,
                #"{"role":"tool","tool_call_id":"t1","content":""}"#
            ),
            (
                #"{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1","content":[{"type":"text","text":"seen"},{"type":"image","source":{"type":"url","url":"u"}}]}]}"#,
                #"{"role":"tool","tool_call_id":"t1","content":"seen"},{"role":"user","content":[{"type":"image_url","image_url":{"url":"u"}}]}"#
            ),
        ])
    func message(_ input: String, _ sent: String) throws {
        let next = #"{"role":"\#(input.contains(#""role":"assistant""#) ? "user" : "assistant")","content":"!"}"#
        let body = try chat(messages(input + "," + next))
        let turns = try #require(WireJSON.parse(body)["messages"])
        #expect(try isSameJSON(String(decoding: turns.json, as: UTF8.self), "[\(sent),\(next)]"), "\(body)")
    }

    @Test(
        "fields",
        arguments: [
            (#""system":"S""#, #""messages":[{"role":"system","content":"S"},{"role":"user","content":"Hi"}]"#),
            (
                #""system":[{"type":"text","text":"S"},{"type":"text","text":"T"}]"#,
                #""messages":[{"role":"system","content":"S\nT"},{"role":"user","content":"Hi"}]"#
            ),
            (#""stop_sequences":["a"],"stop":"b""#, #""stop":["a"]"#),
            (#""temperature":0.5,"top_p":0.9,"top_k":40"#, #""temperature":0.5,"top_p":0.9,"top_k":40"#),
            (#""metadata":{"user_id":"u"},"user":"other""#, #""user":"u""#),
            (#""stream":true,"stream_options":{}"#, #""stream":true,"stream_options":{"include_usage":true}"#),
            (
                #""stream":false,"seed":18446744073709551615,"min_p":0.1"#,
                #""stream":false,"seed":18446744073709551615,"min_p":0.1"#
            ),
            (
                #""tools":[{"name":"f","description":"F","input_schema":{"type":"object"},"cache_control":{}},{"type":"custom","name":"g","strict":true}]"#,
                #""tools":[{"type":"function","function":{"name":"f","description":"F","parameters":{"type":"object"}}},{"type":"function","function":{"name":"g","parameters":{"type":"object","properties":{}},"strict":true}}]"#
            ),
            // Claude Code's name for its user, and what it would have Anthropic check, tell of the client's machine.
            (#""metadata":{"user_id":"{\"device_id\":\"d\"}"},"safeguards":[{"type":"x"}]"#, ""),
            (#""metadata":{"user_id":"user_d_account_a_session_s"},"billing_policy":{},"fallbacks":[]"#, ""),
            (#""tools":[],"tool_choice":{"type":"auto","disable_parallel_tool_use":true}"#, ""),
            (
                #""thinking":{"type":"enabled","budget_tokens":1024}"#,
                #""chat_template_kwargs":{"enable_thinking":true,"thinking":true}"#
            ),
            (#""thinking":{"type":"disabled"}"#, #""chat_template_kwargs":{"enable_thinking":false,"thinking":false}"#),
            (
                #""thinking":{"type":"disabled"},"chat_template_kwargs":{"a":1}"#,
                #""chat_template_kwargs":{"a":1,"enable_thinking":false,"thinking":false}"#
            ),
            (
                #""thinking":{"type":"adaptive"},"chat_template_kwargs":{"thinking":false}"#,
                #""chat_template_kwargs":{"thinking":false}"#
            ),
            (
                #""output_config":{"effort":"max","format":{"type":"json_schema","schema":{"a":1}}}"#,
                #""reasoning_effort":"max","response_format":{"type":"json_schema","json_schema":{"name":"answer","strict":true,"schema":{"a":1}}}"#
            ),
            (
                #""output_format":{"type":"json_schema","schema":{}}"#,
                #""response_format":{"type":"json_schema","json_schema":{"name":"answer","strict":true,"schema":{}}}"#
            ),
            (#""service_tier":"auto","inference_geo":"global","mcp_servers":[]"#, ""),
            (#""service_tier":"standard_only""#, #""service_tier":"default""#),
            (#""service_tier":"flex","tools":null,"system":null"#, #""service_tier":"flex""#),
        ])
    func field(_ input: String, _ sent: String) throws {
        let turns = sent.contains(#""messages""#) ? sent : hello + (sent.isEmpty ? "" : "," + sent)
        let body = try chat(hello + "," + input)
        #expect(try isSameJSON(body, #"{"model":"m","max_tokens":9,\#(turns)}"#), "\(body)")
    }

    @Test(
        "tool choice",
        arguments: [
            (#"{"type":"auto"}"#, #""auto""#, nil), (#"{"type":"any"}"#, #""required""#, nil),
            (#"{"type":"none"}"#, #""none""#, nil),
            (
                #"{"type":"tool","name":"f","disable_parallel_tool_use":true}"#,
                #"{"type":"function","function":{"name":"f"}}"#, false
            ),
        ] as [(String, String, Bool?)])
    func toolChoice(_ input: String, _ sent: String, _ parallel: Bool?) throws {
        let body = try WireJSON.parse(chat(hello + #","tools":[{"name":"f"}],"tool_choice":\#(input)"#))
        #expect(try body["tool_choice"] == WireJSON.parse(sent))
        #expect(body["parallel_tool_calls"]?.truth == parallel)
    }

    @Test("a final assistant message is continued")
    func prefill() throws {
        let begun = messages(#"{"role":"user","content":"Hi"},{"role":"assistant","content":"Hel"}"#)
        let asked = try WireJSON.parse(chat(begun))
        #expect(asked["continue_final_message"]?.truth == true && asked["add_generation_prompt"]?.truth == false)
        #expect(try WireJSON.parse(chat(begun, ServerTraits(prefix: .lastMessage)))["continue_final_message"] == nil)
    }

    @Test(
        "hosted tools are dropped if there are others, and deferred tools are added once loaded",
        arguments: [
            (#"{"name":"f"},{"type":"web_search_20250305","name":"web_search"}"#, "", ["f"]),
            (#"{"type":"bash_20250124","name":"bash"},{"type":"code_execution_20250825","name":"c"}"#, "", ["bash"]),
            (#"{"name":"f"},{"name":"g","defer_loading":true},{"name":"h","defer_loading":true}"#, "h", ["f", "h"]),
            (
                #"{"name":"f"},{"name":"g","defer_loading":true},{"type":"tool_search_tool_regex_20251119","name":"s"}"#, "",
                ["f", "g"]
            ),
            (#"{"name":"g","defer_loading":true}"#, "", ["g"]),
        ])
    func tools(_ input: String, _ loaded: String, _ names: [String]) throws {
        let reference = #"{"role":"system","content":[{"type":"tool_reference","tool_name":"\#(loaded)"}]}"#
        let body = try WireJSON.parse(
            chat(messages(#"{"role":"user","content":"Hi"},"# + reference) + #","tools":[\#(input)]"#))
        #expect(body["tools"]?.items?.map { $0["function"]?["name"]?.text } == names)
        #expect(body["tools"]?.items?.allSatisfy { $0["function"]?["parameters"]?["type"]?.text == "object" } == true)
    }

    @Test(
        "system messages withdraw, restore and redefine tools",
        arguments: [
            (#"{"type":"tool_removal","tool":{"name":"f"}}"#, ["g"]),
            (#"{"type":"tool_removal","tool":{"name":"f"}},{"type":"tool_addition","tool":{"name":"f"}}"#, ["f", "g"]),
            (#"{"type":"tool_addition","tool":{"definition":{"name":"f"}}}"#, ["g", "f"]),
        ] as [(String, [String])])
    func toolChanges(_ blocks: String, _ names: [String]) throws {
        let turns = messages(#"{"role":"user","content":"Hi"},{"role":"system","content":[\#(blocks)]}"#)
        let functions = try WireJSON.parse(chat(turns + #","tools":[{"name":"f"},{"name":"g"}]"#))["tools"]?.items ?? []
        #expect(functions.compactMap { $0["function"]?["name"]?.text } == names)
    }

    @Test("a text-only model gets a placeholder for a tool's image, and a user's image is rejected")
    func images() throws {
        let image = #"{"type":"image","source":{"type":"base64","media_type":"image/png","data":"iVBO"}}"#
        let blind = ServerTraits(fallbacks: .images)
        let result = messages(#"{"role":"user","content":[{"type":"tool_result","tool_use_id":"t","content":[\#(image)]}]}"#)
        #expect(
            try WireJSON.parse(chat(result, blind))["messages"]
                == WireJSON.parse(#"[{"role":"tool","tool_call_id":"t","content":"\#(ContentPlaceholder.image)"}]"#))
        let failure = #expect(throws: TranslationError.self) {
            try chat(messages(#"{"role":"user","content":[\#(image)]}"#), blind)
        }
        #expect(failure?.message.hasSuffix(" does not support image input.") == true)
    }

    @Test(
        "a limit above what the context has left is lowered",
        arguments: [
            (32_000, nil, 32_000), (32_000, 200_000, 32_000), (41_000, 40_960, 40_954), (9_000, 9_005, 8_999),
            // So near to the end only the server can say what is left.
            (9_000, 4_096, nil),
        ] as [(Int, Int?, Int?)])
    func limit(_ asked: Int, _ context: Int?, _ sent: Int?) throws {
        let root = try WireJSON.parse(#"{"model":"m","max_tokens":\#(asked),\#(hello)}"#)
        func maxTokens(_ server: ServerTraits) throws -> Int? {
            try WireJSON.parse(MessagesTranslation.of(root, requestID: "req_1", server).chat.json)["max_tokens"]?.integer
        }
        #expect(try maxTokens(ServerTraits(contextTokens: context)) == sent)
        #expect(try maxTokens(ServerTraits(contextTokens: context, fallbacks: .tokenLimit)) == nil)
    }

    @Test("an unsupported effort is lowered to high")
    func effort() throws {
        let body = try WireJSON.parse(
            chat(hello + #","output_config":{"effort":"xhigh"}"#, ServerTraits(fallbacks: .efforts)))
        #expect(body["reasoning_effort"]?.text == "high")
    }

    @Test(
        "untranslatable fields are rejected with their path",
        arguments: [
            (#""system":"S""#, "messages: "), (#""messages":"Hi""#, "messages: "),
            (messages("5"), "messages.0.content: "), (messages(#"{"content":"Hi"}"#), "messages.0.role: "),
            (messages(#"{"role":"tool","content":"Hi"}"#), "messages.0.role: "),
            (messages(#"{"role":"user","content":5}"#), "messages.0.content: "),
            (messages(#"{"role":"user","content":[{"type":"text"}]}"#), "messages.0.content.0.text: "),
            (messages(#"{"role":"user","content":[{}]}"#), "messages.0.content.0.type: "),
            (
                messages(
                    #"{"role":"user","content":[{"type":"document","source":{"type":"base64","media_type":"application/pdf","data":""}}]}"#
                ),
                "messages.0.content.0.source: "
            ),
            (
                messages(#"{"role":"user","content":[{"type":"image","source":{"type":"file","file_id":"f"}}]}"#),
                "messages.0.content.0.source: "
            ),
            (
                messages(#"{"role":"user","content":[{"type":"container_upload","file_id":"f"}]}"#),
                "messages.0.content.0: the server of this model does not accept container_upload here"
            ),
            (
                hello + #","tools":[{"type":"web_search_20250305","name":"web_search"}]"#,
                "tools.0: the tool web_search_20250305 "
            ),
            (
                hello
                    + #","tools":[{"name":"f"},{"type":"web_search_20250305","name":"w"}],"tool_choice":{"type":"tool","name":"w"}"#,
                "tools.1: the tool web_search_20250305 "
            ),
            (hello + #","compaction":{"type":"summarize"}"#, "compaction: "),
            (hello + #","tools":[{}]"#, "tools.0.name: "), (hello + #","mcp_servers":[{}]"#, "mcp_servers: "),
            (hello + #","system":[{"type":"image","source":{"type":"url","url":"u"}}]"#, "system: "),
        ] as [(String, String)])
    func refused(_ input: String, _ prefix: String) throws {
        let failure = #expect(throws: TranslationError.self) { try chat(input) }
        #expect(failure?.message.hasPrefix(prefix) == true, "\(failure?.message ?? "")")
    }

    @Test("tokens are counted by generating one token")
    func counting() throws {
        let root = try WireJSON.parse(
            #"{"model":"m",\#(hello),"tools":[{"name":"f"}],"tool_choice":{"type":"any"},"stream":true,"max_tokens":99}"#)
        let translation = try MessagesTranslation.counting(root)
        let tools = #"[{"type":"function","function":{"name":"f","parameters":{"type":"object","properties":{}}}}]"#
        #expect(
            try isSameJSON(
                String(decoding: translation.chat.json, as: UTF8.self),
                #"{"model":"m",\#(hello),"tools":\#(tools),"max_tokens":1}"#))
        func rewritten(_ body: String) -> String {
            String(decoding: translation.rewriter.rewrite(body: Array(body.utf8), status: 200), as: UTF8.self)
        }
        #expect(rewritten(#"{"choices":[],"usage":{"prompt_tokens":31,"completion_tokens":1}}"#) == #"{"input_tokens":31}"#)
        #expect(rewritten("{}").hasPrefix(#"{"type":"error""#))
    }
}
