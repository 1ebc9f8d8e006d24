import Base
import Testing

@testable import Dialects

/// What a client gets of a stream, an event a line: its name, and of its data what matters here.
private func message(_ events: [String], at once: Int = 1, lineEnd: String = "\n") -> [String] {
    let rewriter = MessageRewriter(MessageHead(id: "msg_1", model: "m", stopSequences: ["END"]))
    var output: [UInt8] = []
    var rest = events[...]
    while !rest.isEmpty {
        let now = rest.prefix(once).map { $0.split(separator: "\n").joined(separator: lineEnd) + lineEnd + lineEnd }.joined()
        rest = rest.dropFirst(once)
        Array(now.utf8).withUnsafeBytes { rewriter.rewrite(events: $0, into: &output) }
    }
    return String(decoding: output, as: UTF8.self).split(separator: "\n\n").map(String.init)
}

/// An event of a streamed chat completion.
private func chunk(_ delta: String, _ more: String = #""finish_reason":null"#) -> String {
    #"data: {"id":"c","choices":[{"index":0,"delta":{\#(delta)},\#(more)}]}"#
}

private func call(_ index: Int, _ more: String) -> String { chunk(#""tool_calls":[{"index":\#(index),\#(more)}]"#) }
private func end(_ reason: String) -> String { chunk("", #""finish_reason":"\#(reason)""#) }
private let role = chunk(#""role":"assistant","content":"""#)
private let usage =
    #"data: {"choices":[],"usage":{"prompt_tokens":7,"completion_tokens":3,"prompt_tokens_details":{"cached_tokens":4}}}"#
private let done = "data: [DONE]"

private func event(_ name: String, _ members: String = "") -> String {
    "event: \(name)\ndata: {\"type\":\"\(name)\"\(members.isEmpty ? "" : ",")\(members)}"
}
private func start(_ index: Int, _ block: String) -> String {
    event("content_block_start", #""index":\#(index),"content_block":{\#(block)}"#)
}
private func delta(_ index: Int, _ delta: String) -> String {
    event("content_block_delta", #""index":\#(index),"delta":{\#(delta)}"#)
}
private func stop(_ index: Int) -> String { event("content_block_stop", #""index":\#(index)"#) }
private func tokens(_ input: Int, _ cached: Int, _ output: Int) -> String {
    #""usage":{"input_tokens":\#(input),"cache_creation_input_tokens":0,"cache_read_input_tokens":\#(cached),"output_tokens":\#(output)}"#
}
private let begin = event(
    "message_start",
    #""message":{"id":"msg_1","type":"message","role":"assistant","model":"m","content":[],"stop_reason":null,"#
        + #""stop_sequence":null,\#(tokens(0, 0, 0))}"#)
private func ended(_ reason: String, _ sequence: String = "null", _ tokens: String = tokens(3, 4, 3)) -> [String] {
    [
        event("message_delta", #""delta":{"stop_reason":"\#(reason)","stop_sequence":\#(sequence)},\#(tokens)"#),
        event("message_stop"),
    ]
}

private let textBlock = #""type":"text","text":"""#
private let thinking = #""type":"thinking","thinking":"","signature":"""#
private func tool(_ id: String, _ name: String) -> String {
    #""type":"tool_use","id":"\#(id)","name":"\#(name)","input":{}"#
}
private func json(_ index: Int, _ part: String) -> String {
    delta(index, #""type":"input_json_delta","partial_json":"\#(part)""#)
}

@Suite struct MessagesStreamTests {
    @Test(
        "text, in events that come one by one or together, with any line ends", arguments: [1, 2, 99], ["\n", "\r\n", "\r"])
    func text(once: Int, lineEnd: String) {
        let events = [role, chunk(#""content":"Hé""#), chunk(#""content":"\nyou""#), end("stop"), usage, done]
        let expected =
            [
                begin, start(0, textBlock), delta(0, #""type":"text_delta","text":"Hé""#),
                delta(0, #""type":"text_delta","text":"\nyou""#), stop(0),
            ] + ended("end_turn")
        #expect(message(events, at: once, lineEnd: lineEnd) == expected)
    }

    @Test("reasoning, text and tool calls become sequential blocks")
    func blocks() {
        let events = [
            role, chunk(#""reasoning_content":"Hm""#), chunk(#""reasoning":".""#), chunk(#""content":"So""#),
            call(0, #""id":"a","type":"function","function":{"name":"f","arguments":""}"#),
            call(0, #""function":{"arguments":"{\"x\""}"#),
            call(0, #""function":{"arguments":":1}"}"#),
            call(1, #""id":"b","type":"function","function":{"name":"g","arguments":"{}"}"#),
            end("tool_calls"), usage, done,
        ]
        let expected =
            [
                begin, start(0, thinking), delta(0, #""type":"thinking_delta","thinking":"Hm""#),
                delta(0, #""type":"thinking_delta","thinking":".""#),
                delta(0, #""type":"signature_delta","signature":"meshnode""#), stop(0),
                start(1, textBlock), delta(1, #""type":"text_delta","text":"So""#), stop(1),
                start(2, tool("a", "f")), json(2, #"{\"x\""#), json(2, ":1}"), stop(2),
                start(3, tool("b", "g")), json(3, "{}"), stop(3),
            ] + ended("tool_use")
        #expect(message(events) == expected)
    }

    @Test("calls with the same or no index are distinguished by ID")
    func unnumbered() {
        for index in [#""index":0,"#, ""] {
            func call(_ id: String) -> String {
                chunk(#""tool_calls":[{\#(index)"id":"\#(id)","function":{"name":"f","arguments":"{}"}}]"#)
            }
            let expected =
                [begin, start(0, tool("a", "f")), json(0, "{}"), stop(0), start(1, tool("b", "f")), json(1, "{}"), stop(1)]
                + ended("tool_use")
            #expect(message([role, call("a"), call("b"), end("stop"), usage, done]) == expected)
        }
    }

    @Test("interleaved calls stay separate")
    func interleaved() {
        func open(_ index: Int, _ id: String) -> String {
            call(index, #""id":"\#(id)","type":"function","function":{"name":"f","arguments":""}"#)
        }
        func part(_ index: Int, _ json: String) -> String { call(index, #""function":{"arguments":"\#(json)"}"#) }
        let events = [
            role, open(0, "a"), open(1, "b"), open(2, "c"), part(0, #"{\"x\""#), part(1, #"{\"y\""#), part(0, ":1}"),
            part(1, ":2}"), part(0, #"\n"#), end("tool_calls"), usage, done,
        ]
        let expected =
            [
                begin, start(0, tool("a", "f")), json(0, #"{\"x\""#), json(0, ":1}"), stop(0), start(1, tool("b", "f")),
                json(1, #"{\"y\""#), json(1, ":2}"), stop(1), start(2, tool("c", "f")), stop(2),
            ] + ended("tool_use")
        #expect(message(events) == expected)
    }

    @Test("buffered arguments are limited")
    func limit() {
        let events = [
            call(0, #""id":"a","function":{"name":"f","arguments":"{"}"#),
            call(1, #""id":"b","function":{"name":"f","arguments":"\#(String(repeating: "8", count: 10_000))"}"#),
        ]
        for (bytes, isTaken) in [(10_000, false), (11_000, true)] {
            var stream = MessageStream(MessageHead(id: "msg_1", model: "m", stopSequences: []), maxBufferedBytes: bytes)
            var output: [UInt8] = []
            Array(events.map { $0 + "\n\n" }.joined().utf8).withUnsafeBytes { stream.take($0, into: &output) }
            #expect(String(decoding: output, as: UTF8.self).contains("event: error") != isTaken)
        }
    }

    @Test("an empty message has a text")
    func empty() {
        #expect(message([role, end("stop"), usage, done]) == [begin, start(0, textBlock), stop(0)] + ended("end_turn"))
    }

    @Test("message_start has the known or estimated prompt tokens")
    func beginning() throws {
        func first(_ events: [String]) throws -> Int? {
            let rewriter = MessageRewriter(MessageHead(id: "msg_1", model: "m", stopSequences: [], promptTokens: 31))
            var output: [UInt8] = []
            Array(events.joined(separator: "\n\n").utf8).withUnsafeBytes { rewriter.rewrite(events: $0, into: &output) }
            let line = String(decoding: output, as: UTF8.self).split(separator: "\n")[1].dropFirst("data: ".count)
            return try WireJSON.parse(String(line))["message"]?["usage"]?["input_tokens"]?.integer
        }
        #expect(try first([role, ""]) == 31)
        #expect(try first([#"data: {"choices":[],"usage":{"prompt_tokens":7,"completion_tokens":0}}"#, ""]) == 7)
    }

    @Test("message_delta has the stop reason and usage")
    func ends() {
        let word = chunk(#""content":"a""#)
        func last(_ events: String...) -> [String] { message([word] + events).suffix(2) }
        #expect(last(end("length"), usage, done) == ended("max_tokens"))
        #expect(
            last(chunk("", #""finish_reason":"stop","stop_reason":"END""#), usage, done) == ended("stop_sequence", #""END""#)
        )
        // The pieces are counted where the server counts nothing.
        #expect(last(word, end("stop"), done) == ended("end_turn", "null", tokens(0, 0, 2)))
    }

    @Test(
        "a truncated stream does not look complete",
        arguments: [
            [role], [role, chunk(#""content":"a""#)], [chunk(#""content":"a""#), end("stop"), usage],
            [chunk(#""content":"a""#), done], [done],
        ])
    func cut(_ events: [String]) {
        #expect(!message(events).joined().contains("message_stop"))
        #expect(!message(events).joined().contains("event: error"))
    }

    @Test(
        "an error event is passed on and ends the stream",
        arguments: [
            (
                #"data: {"error":{"message":"out of memory","type":"InternalServerError","code":500}}"#, "api_error",
                "out of memory"
            ),
            (#"data: {"object":"error","message":"too many","code":429}"#, "rate_limit_error", "too many"),
            ("data: <html>", "api_error", "the server sent an event that is not a JSON object"),
            (
                call(3, #""function":{"arguments":"{}"}"#), "api_error",
                "the server sent a part of a tool call that has no beginning"
            ),
            (end("abort") + "\n\n" + done, "api_error", "the server aborted its response"),
        ])
    func failure(_ event: String, _ type: String, _ why: String) throws {
        let emitted = message(
            [role, chunk(#""content":"a""#)] + event.split(separator: "\n\n").map(String.init) + [end("stop"), done])
        let last = try #require(emitted.last)
        #expect(last.hasPrefix("event: error\ndata: "))
        let data = try WireJSON.parse(String(last.dropFirst("event: error\ndata: ".count)))
        #expect(data["type"]?.text == "error" && data["error"]?["type"]?.text == type)
        #expect(data["error"]?["message"]?.text == why)
    }

    @Test("comments pass, multi-line data is joined, and other choices are ignored")
    func framing() {
        let split = "data: {\"choices\":\ndata:[{\"delta\":{\"content\":\"a\u{2028}\"}}]}"
        let other = #"data: {"choices":[{"index":1,"delta":{"content":"b"},"finish_reason":"stop"}]}"#
        let expected = [
            ": alive", begin, start(0, textBlock), delta(0, "\"type\":\"text_delta\",\"text\":\"a\u{2028}\""), stop(0),
        ]
        #expect(message([": alive", "event: x\n" + split, other, end("stop"), usage, done]) == expected + ended("end_turn"))
    }
}
