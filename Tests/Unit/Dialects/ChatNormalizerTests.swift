import Base
import Testing

@testable import Dialects

/// Messages as `ROLE: TEXT`, where `calls` stands for a tool call and `result` for its answer.
private func turns(_ lines: [String]) -> [WireValue] {
    lines.map { line in
        let (role, text) = (String(line.prefix { $0 != ":" }), String(line.drop { $0 != ":" }.dropFirst(2)))
        switch role {
        case "calls":
            let call = WireValue.members(["function": .members(["name": .string("f"), "arguments": .string(text)])])
            return .members(["role": .string("assistant"), "content": .null, "tool_calls": .list([call])])
        case "result": return .members(["role": .string("tool"), "tool_call_id": .string("c"), "content": .string(text)])
        default: return .members(["role": .string(role), "content": .string(text)])
        }
    }
}

@Suite struct ChatNormalizerTests {
    @Test("an assistant's other output is not lost in a merge", arguments: ["audio", "function_call"])
    func otherOutput(_ name: String) {
        var messages = turns(["user: a", "assistant: b", "assistant: c"])
        messages[1] = messages[1].with(name, .members(["id": .string("1")]))
        #expect(ChatNormalizer.strict(messages) == messages)
    }

    @Test(
        "instructions go first or are merged into an adjacent message",
        arguments: [
            (["system: a", "user: b"], ["system: a", "user: b"]),
            (["developer: a", "user: b"], ["system: a", "user: b"]),
            (["system: a", "developer: b", "user: c"], ["system: a\n\nb", "user: c"]),
            (["user: a", "system: b"], ["user: a\n\nb"]),
            (["user: a", "assistant: b", "system: c", "user: d"], ["user: a", "assistant: b", "user: c\n\nd"]),
            (["user: a", "assistant: b", "system: c"], ["user: a", "assistant: b", "user: c"]),
            (
                ["user: a", "assistant: b", "system: c", "assistant: d"],
                ["user: a", "assistant: b", "user: c", "assistant: d"]
            ),
            // Between a call and its result nothing may stand, and behind the result no user.
            (["user: a", "calls: {}", "system: b", "result: 1"], ["user: a", "calls: {}", "result: 1\n\nb"]),
            (["user: a", "calls: {}", "result: 1", "system: b"], ["user: a", "calls: {}", "result: 1\n\nb"]),
            (
                ["user: a", "calls: {}", "result: 1", "developer: b", "result: 2", "user: c"],
                ["user: a", "calls: {}", "result: 1\n\nb", "result: 2", "user: c"]
            ),
            // Users and assistants take turns.
            (["user: a", "user: b", "assistant: c", "assistant: d"], ["user: a\n\nb", "assistant: c\n\nd"]),
            (["user: a", "calls: ", "result: 1"], ["user: a", "calls: {}", "result: 1"]),
            (["user: a", "calls: {\"b\":", "result: 1"], ["user: a", #"calls: {"INVALID_JSON":"{\"b\":"}"#, "result: 1"]),
        ])
    func order(_ input: [String], _ strict: [String]) {
        #expect(ChatNormalizer.strict(turns(input)) == turns(strict))
    }

    @Test("later turns keep the prefix of earlier ones")
    func prefix() {
        let conversation = turns([
            "system: a", "user: b", "system: c", "calls: {}", "result: 1", "system: d", "assistant: e", "user: f",
            "system: g",
        ])
        var before = ChatNormalizer.strict(Array(conversation.prefix(3)))
        for count in [6, 9] {
            let now = ChatNormalizer.strict(Array(conversation.prefix(count)))
            #expect(Array(now.prefix(before.count)) == before)
            before = now
        }
    }

    @Test("text after an image stays a separate part")
    func images() throws {
        let image = #"{"type":"image_url","image_url":{"url":"u"}}"#
        let input = try WireJSON.parse(
            #"[{"role":"user","content":[{"type":"text","text":"a"},\#(image)]},{"role":"system","content":[{"type":"text","text":"b"}]}]"#
        )
        let strict = try WireJSON.parse(
            #"[{"role":"user","content":[{"type":"text","text":"a"},\#(image),{"type":"text","text":"b"}]}]"#)
        #expect(ChatNormalizer.strict(input.items ?? []) == strict.items)
    }
}
