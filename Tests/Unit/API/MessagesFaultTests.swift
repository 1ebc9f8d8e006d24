import Base
import Testing
import Transport

@testable import API

/// The path of the invalid field; nil if the request is valid.
private func fault(_ body: String, requiresMaxTokens: Bool = true) -> String? {
    Array(body.utf8).withUnsafeBytes { text in
        do throws(MessagesValidationError) {
            try JSONOutline(object: text)?.withRoot(of: text) { (request) throws(MessagesValidationError) in
                try MessagesValidationError.check(request, requiresMaxTokens: requiresMaxTokens)
            }
            return nil
        } catch { return error.place }
    }
}

private func request(_ messages: String) -> String { #"{"max_tokens":1,"messages":\#(messages)}"# }

@Suite struct MessagesFaultTests {
    @Test(
        "valid messages",
        arguments: [
            #"[{"role":"user","content":"Hi"}]"#, #"[{"role":"user","content":""},{"role":"assistant","content":[]}]"#,
            #"[{"role":"user","content":[{"type":"text","text":"Hi"},{"type":"image"},{"type":"new","text":5}]}]"#,
            #"[{"role":"user","content":[{"type":"tool_result"},{"type":"tool_result","content":"12"}]}]"#,
            #"[{"role":"user","content":[{"type":"tool_result","content":[{"type":"text","text":"12"}]}]}]"#,
        ])
    func allowed(_ messages: String) { #expect(fault(request(messages)) == nil) }

    @Test(
        "invalid requests, with the path of the field",
        arguments: [
            ("{}", "messages"), (request("null"), "messages"), (request("5"), "messages"), (request("[]"), "messages"),
            (#"{"messages":[{"role":"user","content":"Hi"}]}"#, "max_tokens"), (request("[5]"), "messages.0"),
            (request(#"[{"role":"user","content":"Hi"},{"content":"Hi"}]"#), "messages.1.role"),
            (request(#"[{"role":5,"content":"Hi"}]"#), "messages.0.role"),
            (request(#"[{"role":"user"}]"#), "messages.0.content"),
            (request(#"[{"role":"user","content":5}]"#), "messages.0.content"),
            (request(#"[{"role":"user","content":["Hi"]}]"#), "messages.0.content.0"),
            (request(#"[{"role":"user","content":[{}]}]"#), "messages.0.content.0.type"),
            (request(#"[{"role":"user","content":[{"type":"text"}]}]"#), "messages.0.content.0.text"),
            (request(#"[{"role":"user","content":[{"type":"text","text":5}]}]"#), "messages.0.content.0.text"),
            (
                request(#"[{"role":"user","content":[{"type":"tool_result","content":[{"type":"text"}]}]}]"#),
                "messages.0.content.0.content.0.text"
            ),
        ])
    func refused(_ body: String, _ place: String) { #expect(fault(body) == place) }

    @Test("a token count needs no max_tokens; invalid JSON is left to the body scan")
    func others() {
        #expect(fault(#"{"messages":[{"role":"user","content":"Hi"}]}"#, requiresMaxTokens: false) == nil)
        #expect(fault(#"{"messages":"#) == nil)
    }
}
