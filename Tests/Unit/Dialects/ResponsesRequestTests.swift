import Base
import Testing

@testable import Dialects

private func chat(_ request: String) throws -> WireValue {
    try translated(request) { try ResponsesTranslation.of($0, requestID: "req_00").chat }
}

/// A request, and the expected value of one member of its translation.
struct RequestCase: Sendable, CustomTestStringConvertible {
    var request: String
    var member: String
    /// nil: it is not there.
    var becomes: String?

    init(_ request: String, _ member: String, _ becomes: String?) {
        self.request = request
        self.member = member
        self.becomes = becomes
    }

    var testDescription: String { "\(request) → \(member)" }
}

private let hello = #""input":"Hello.""#
private let tooled = hello + #","tools":[{"type":"function","name":"f"}]"#

@Suite struct ResponsesRequestTests {
    @Test(arguments: [
        RequestCase(hello, "messages", #"[{"role":"user","content":"Hello."}]"#),
        RequestCase(
            hello + #","instructions":"Be kind.""#, "messages",
            #"[{"role":"system","content":"Be kind."},{"role":"user","content":"Hello."}]"#),
        // One system message, at the beginning.
        RequestCase(
            #""instructions":"A","input":[{"role":"developer","content":"B"},{"role":"user","content":"C"}]"#, "messages",
            #"[{"role":"system","content":"A\n\nB"},{"role":"user","content":"C"}]"#),
        RequestCase(
            #""input":[{"role":"user","content":"A"},{"role":"system","content":[{"type":"input_text","text":"B"}]}]"#,
            "messages", #"[{"role":"user","content":"A\n\nB"}]"#),
        // What current Codex may have in its history.
        RequestCase(
            #""input":[{"type":"additional_tools","role":"developer","tools":[{"type":"function","name":"f"}]},"#
                + #"{"role":"user","content":"A"},{"type":"ghost_snapshot","ghost_commit":{}},"#
                + #"{"type":"reasoning","summary":[],"encrypted_content":"x"},"#
                + #"{"type":"custom_tool_call","call_id":"c1","name":"apply_patch","input":"*** Begin"},"#
                + #"{"type":"custom_tool_call_output","call_id":"c1","output":"done"},"#
                + #"{"type":"function_call","call_id":"c2","name":"close","namespace":"agents","arguments":""},"#
                + #"{"type":"function_call_output","call_id":"c2","output":[{"type":"input_text","text":"closed"}]},"#
                + #"{"type":"local_shell_call","call_id":"c3","status":"completed","action":{"type":"exec","command":["ls"]}},"#
                + #"{"type":"function_call_output","call_id":"c3","output":"a"},"#
                + #"{"type":"tool_search_call","call_id":"c4","execution":"client","arguments":{"query":"q"}},"#
                + #"{"type":"tool_search_output","call_id":"c4","execution":"client","tools":[]},"#
                + #"{"type":"web_search_call","id":"ws_1","action":{"type":"search"}},"#
                + #"{"type":"image_generation_call","id":"ig_1","result":""},{"type":"agent_message","content":[{"type":"input_text","text":"B"}]}]"#,
            "messages",
            #"[{"role":"user","content":"A"},"#
                + #"{"role":"assistant","content":null,"tool_calls":[{"id":"c1","type":"function","function":{"name":"apply_patch","arguments":"{\"input\":\"*** Begin\"}"}}]},"#
                + #"{"role":"tool","content":"done","tool_call_id":"c1"},"#
                + #"{"role":"assistant","content":null,"tool_calls":[{"id":"c2","type":"function","function":{"name":"agents__close","arguments":"{}"}}]},"#
                + #"{"role":"tool","content":"closed","tool_call_id":"c2"},"#
                + #"{"role":"assistant","content":null,"tool_calls":[{"id":"c3","type":"function","function":{"name":"local_shell","arguments":"{\"type\":\"exec\",\"command\":[\"ls\"]}"}}]},"#
                + #"{"role":"tool","content":"a","tool_call_id":"c3"},"#
                + #"{"role":"assistant","content":null,"tool_calls":[{"id":"c4","type":"function","function":{"name":"tool_search","arguments":"{\"query\":\"q\"}"}}]},"#
                + #"{"role":"tool","content":"[]","tool_call_id":"c4"},{"role":"user","content":"B"}]"#),
        RequestCase(
            #""input":[{"type":"additional_tools","role":"developer","tools":[{"type":"function","name":"f"}]},{"role":"user","content":"A"}]"#,
            "tools", #"[{"type":"function","function":{"name":"f"}}]"#),
        RequestCase(
            #""input":[{"role":"user","content":"A"},{"type":"configuration_update","reasoning":{"effort":"low"}}],"reasoning":{"effort":"high"}"#,
            "reasoning_effort", #""low""#),
        // A setting stays until a later update changes it.
        RequestCase(
            #""input":[{"type":"configuration_update","reasoning":{"effort":"low"}},{"type":"configuration_update","text":{}}]"#,
            "reasoning_effort", #""low""#),
        // A search that OpenAI ran leaves no result without a call.
        RequestCase(
            #""input":[{"role":"user","content":"A"},{"type":"tool_search_output","id":"t","execution":"server","tools":[]}]"#,
            "messages", #"[{"role":"user","content":"A"}]"#),
        RequestCase(
            #""input":[{"role":"user","content":[{"type":"input_audio","audio_url":"data:audio/mpeg;base64,SUQz"}]}]"#,
            "messages",
            #"[{"role":"user","content":[{"type":"input_audio","input_audio":{"data":"SUQz","format":"mp3"}}]}]"#),
        // Images that a tool gave come behind its result, which is text.
        RequestCase(
            #""input":[{"type":"function_call","call_id":"c1","name":"f","arguments":"{}"},{"type":"function_call_output","call_id":"c1","output":[{"type":"input_image","image_url":"u","detail":"original"}]}]"#,
            "messages",
            #"[{"role":"assistant","content":null,"tool_calls":[{"id":"c1","type":"function","function":{"name":"f","arguments":"{}"}}]},"#
                + #"{"role":"tool","content":"","tool_call_id":"c1"},{"role":"user","content":[{"type":"image_url","image_url":{"url":"u"}}]}]"#
        ),
        RequestCase(
            #""input":[{"role":"user","content":[{"type":"input_file","filename":"a.csv","file_data":"data:text/csv;base64,YSxi"},{"type":"input_text","text":"?"}]}]"#,
            "messages",
            #"[{"role":"user","content":[{"type":"text","text":"a.csv:\na,b"},{"type":"text","text":"?"}]}]"#),
        RequestCase(
            #""input":[{"type":"message","role":"user","content":[{"type":"input_text","text":"What?"},"#
                + #"{"type":"input_image","detail":"low","image_url":"data:image/png;base64,AA=="},"#
                + #"{"type":"input_file","filename":"a.pdf","file_data":"data:application/pdf;base64,AA=="}]}]"#, "messages",
            #"[{"role":"user","content":[{"type":"text","text":"What?"},"#
                + #"{"type":"image_url","image_url":{"url":"data:image/png;base64,AA==","detail":"low"}},"#
                + #"{"type":"file","file":{"file_data":"data:application/pdf;base64,AA==","filename":"a.pdf"}}]}]"#),
        // What was thought, said and called is one message, and each answer another.
        RequestCase(
            #""input":[{"type":"reasoning","id":"rs_1","summary":[],"content":[{"type":"reasoning_text","text":"Hm."}]},"#
                + #"{"type":"message","id":"msg_1","role":"assistant","status":"completed","content":"#
                + #"[{"type":"output_text","text":"I ","annotations":[]},{"type":"output_text","text":"look."}]},"#
                + #"{"type":"function_call","id":"fc_1","call_id":"c1","name":"f","arguments":"{}"},"#
                + #"{"type":"function_call","call_id":"c2","name":"g","arguments":"{\"a\":1}"},"#
                + #"{"type":"function_call_output","call_id":"c1","output":"1"},"#
                + #"{"type":"function_call_output","call_id":"c2","output":[{"type":"input_text","text":"2"}]},"#
                + #"{"type":"function_call","call_id":"c3","name":"f","arguments":"{}"}]"#, "messages",
            #"[{"role":"assistant","content":"I look.","reasoning_content":"Hm.","reasoning":"Hm.","tool_calls":["#
                + #"{"id":"c1","type":"function","function":{"name":"f","arguments":"{}"}},"#
                + #"{"id":"c2","type":"function","function":{"name":"g","arguments":"{\"a\":1}"}}]},"#
                + #"{"role":"tool","content":"1","tool_call_id":"c1"},{"role":"tool","content":"2","tool_call_id":"c2"},"#
                + #"{"role":"assistant","content":null,"tool_calls":["#
                + #"{"id":"c3","type":"function","function":{"name":"f","arguments":"{}"}}]}]"#),
        RequestCase(hello + #","max_output_tokens":7"#, "max_tokens", "7"),
        RequestCase(hello + #","temperature":0.1"#, "temperature", "0.1"),
        RequestCase(hello + #","temperature":null"#, "temperature", nil),
        RequestCase(hello + #","reasoning":{"effort":"low","summary":"auto"}"#, "reasoning_effort", #""low""#),
        RequestCase(hello + #","text":{"verbosity":"high"}"#, "verbosity", #""high""#),
        RequestCase(hello + #","text":{"format":{"type":"text"}}"#, "response_format", nil),
        RequestCase(hello + #","text":{"format":{"type":"json_object"}}"#, "response_format", #"{"type":"json_object"}"#),
        RequestCase(
            hello + #","text":{"format":{"type":"json_schema","name":"n","strict":true,"schema":{"type":"object"}}}"#,
            "response_format",
            #"{"type":"json_schema","json_schema":{"name":"n","strict":true,"schema":{"type":"object"}}}"#),
        RequestCase(
            hello + #","tools":[{"type":"function","name":"f","description":null,"parameters":{},"strict":true}]"#, "tools",
            #"[{"type":"function","function":{"name":"f","parameters":{},"strict":true}}]"#),
        RequestCase(hello + #","tools":[]"#, "tools", nil),
        RequestCase(
            hello + #","tools":[{"type":"function","name":"f"},{"type":"web_search","external_web_access":false}]"#, "tools",
            #"[{"type":"function","function":{"name":"f"}}]"#),
        RequestCase(
            hello
                + #","tools":[{"type":"custom","name":"p","description":"P","format":{"type":"grammar","syntax":"lark","definition":"start: x"}}]"#,
            "tools",
            #"[{"type":"function","function":{"name":"p","description":"P\n\nThe text in `input` follows this lark grammar:\nstart: x","#
                + #""parameters":{"type":"object","properties":{"input":{"type":"string"}},"required":["input"]}}}]"#),
        RequestCase(
            hello + #","tools":[{"type":"custom","name":"p"}],"tool_choice":{"type":"custom","name":"p"}"#, "tool_choice",
            #"{"type":"function","function":{"name":"p"}}"#),
        RequestCase(hello + #","client_metadata":{"installation":"x"}"#, "client_metadata", nil),
        RequestCase(tooled + #","tool_choice":"required""#, "tool_choice", #""required""#),
        // vLLM refuses a choice among nothing, and the SDKs send both with an empty list.
        RequestCase(hello + #","tools":[],"tool_choice":"auto""#, "tool_choice", nil),
        RequestCase(hello + #","tools":[],"parallel_tool_calls":true"#, "parallel_tool_calls", nil),
        RequestCase(tooled + #","parallel_tool_calls":true"#, "parallel_tool_calls", "true"),
        RequestCase(
            tooled + #","tool_choice":{"type":"function","name":"f"}"#, "tool_choice",
            #"{"type":"function","function":{"name":"f"}}"#),
        RequestCase(
            hello + #","tools":[{"type":"function","name":"f"},{"type":"function","name":"g"}],"#
                + #""tool_choice":{"type":"allowed_tools","mode":"auto","tools":[{"type":"function","name":"g"}]}"#, "tools",
            #"[{"type":"function","function":{"name":"g"}}]"#),
        RequestCase(hello + #","include":["message.output_text.logprobs"]"#, "logprobs", "true"),
        RequestCase(hello + #","top_logprobs":3"#, "top_logprobs", "3"),
        RequestCase(hello + #","stream":true"#, "stream_options", #"{"include_usage":true}"#),
        RequestCase(hello + #","stream":false"#, "stream", nil),
        // Both routes have them, or the server does.
        RequestCase(hello + #","metadata":{"a":"b"}"#, "metadata", #"{"a":"b"}"#),
        RequestCase(hello + #","service_tier":"flex""#, "service_tier", #""flex""#),
        RequestCase(hello + #","top_k":5"#, "top_k", "5"),
        // These would mean something else to the server than to the client.
        RequestCase(hello + #","store":true"#, "store", nil),
        RequestCase(hello + #","n":4"#, "n", nil),
        RequestCase(hello + #","truncation":"auto""#, "truncation", nil),
    ])
    func membersAreTranslated(_ row: RequestCase) throws {
        let found = try chat(#"{"model":"m",\#(row.request)}"#)
        #expect(found["model"] == .string("m"))
        #expect(found[row.member] == (try row.becomes.map { try WireJSON.parse($0) }))
    }

    @Test(
        "updates change the tools in their order",
        arguments: [
            ([#""remove":[{"type":"function","name":"f"}]"#], ["n__g", "n__h"]),
            ([#""remove":[{"type":"namespace","name":"n"}]"#], ["f"]),
            (
                [
                    #""remove":[{"type":"namespace","name":"n"}]"#,
                    #""add":[{"reference":{"type":"function","name":"h","namespace":"n"}}]"#,
                ], ["f", "n__h"]
            ),
            ([#""replace":[{"definition":{"type":"function","name":"k"}}]"#], ["k"]),
            ([#""replace":[]"#, #""add":[{"reference":{"type":"namespace","name":"n"}}]"#], ["n__g", "n__h"]),
            ([#""add":[{"definition":{"type":"function","name":"f"}}]"#], ["f", "n__g", "n__h"]),
            ([#""replace":[]"#], []),
        ] as [([String], [String])])
    func toolUpdates(_ updates: [String], _ names: [String]) throws {
        let namespace =
            #"{"type":"namespace","name":"n","tools":[{"type":"function","name":"g"},{"type":"function","name":"h"}]}"#
        let items = updates.map { #"{"type":"configuration_update","tools":{\#($0)}}"# }.joined(separator: ",")
        let found = try chat(#"{"model":"m","input":[\#(items)],"tools":[{"type":"function","name":"f"},\#(namespace)]}"#)
        let functions = found["tools"]?.items ?? []
        #expect(functions.compactMap { $0["function"]?["name"]?.text } == names)
    }

    @Test(arguments: [
        (#""instructions":"A""#, "input"),
        (#""input":7"#, "input"),
        (hello + #","tool_choice":"required""#, "tool_choice"),
        (#""input":[{"type":"additional_tools","tools":[{"type":"computer"}]}]"#, "input[0].tools[0]"),
        (hello + #","tools":[{"type":"web_search"}]"#, "tools[0]"),
        (tooled + #","tool_choice":{"type":"web_search"}"#, "tool_choice"),
        (#""input":[{"type":"compaction_trigger"}]"#, "input[0]"),
        (hello + #","tools":[{"type":"mcp","server_label":"x"}]"#, "tools[0]"),
        (hello + #","tools":[{"type":"function","function":{"name":"f"}}]"#, "tools[0].name"),
        (hello + #","tool_choice":{"type":"file_search"}"#, "tool_choice"),
        (hello + #","text":{"format":{"type":"grammar"}}"#, "text.format"),
        (#""input":[{"type":"item_reference","id":"msg_1"}]"#, "input[0]"),
        (#""input":[{"id":"msg_1"}]"#, "input[0]"),
        (#""input":[{"role":"king","content":"A"}]"#, "input[0].role"),
        (#""input":[{"role":"user"}]"#, "input[0].content"),
        (
            #""input":[{"role":"user","content":[{"type":"input_text","text":"A"},{"type":"input_image","file_id":"f"}]}]"#,
            "input[0].content[1]"
        ),
        (#""input":[{"role":"user","content":[{"type":"input_file","file_url":"https://x"}]}]"#, "input[0].content[0]"),
        (#""input":[{"role":"system","content":[{"type":"input_image","image_url":"x"}]}]"#, "input[0].content[0]"),
    ])
    func isRefused(_ request: String, _ parameter: String) throws {
        let root = try WireJSON.parse(#"{"model":"m",\#(request)}"#)
        let failure = #expect(throws: TranslationError.self) { try ResponsesTranslation.of(root, requestID: "req_00") }
        #expect(failure?.parameter == parameter)
    }
}
