import Base
import Testing

@testable import Dialects

private let request = #"{"model":"m","input":"Hello.","temperature":0.5,"metadata":{"a":"b"}}"#

private func rewriter() throws -> any ResponseRewriter {
    try ResponsesTranslation.of(try WireJSON.parse(request), requestID: "req_00").rewriter
}

/// What a client gets of a server's whole answer.
private func response(_ body: String) throws -> WireValue {
    try WireJSON.parse(try rewriter().rewrite(body: Array(body.utf8), status: 200))
}

private func chunk(_ delta: String, reason: String? = nil, more: String = "") -> String {
    let reason = reason.map { "\"\($0)\"" } ?? "null"
    return #"data: {"model":"served","choices":[{"index":0,"delta":\#(delta),"finish_reason":\#(reason)}]\#(more)}"# + "\n\n"
}

/// The events that a client gets, and what comes beside them.
private func events(
    _ stream: [String], by custom: (any ResponseRewriter)? = nil
) throws -> (events: [WireValue], rest: String) {
    let rewriter = try custom ?? rewriter()
    var output: [UInt8] = []
    for part in stream { Array(part.utf8).withUnsafeBytes { rewriter.rewrite(events: $0, into: &output) } }
    var events: [WireValue] = []
    var rest = ""
    for event in String(decoding: output, as: UTF8.self).split(separator: "\n\n") {
        let lines = event.split(separator: "\n")
        guard lines.count == 2, lines[0].hasPrefix("event: "), lines[1].hasPrefix("data: ") else {
            rest += event
            continue
        }
        let value = try WireJSON.parse(String(lines[1].dropFirst(6)))
        #expect(value["type"]?.text == String(lines[0].dropFirst(7)))
        #expect(value["sequence_number"]?.integer == events.count)
        events.append(value)
    }
    return (events, rest)
}

private func names(_ events: [WireValue]) -> [String] {
    events.map { String(($0["type"]?.text ?? "").dropFirst("response.".count)) }
}

@Suite struct ResponsesRewriterTests {
    @Test func aCompleteResponse() throws {
        let found = try response(
            #"{"model":"served","choices":[{"index":0,"finish_reason":"tool_calls","message":{"role":"assistant","#
                + #""reasoning_content":"Hm.","content":"Hi.","tool_calls":[{"id":"c1","type":"function","#
                + #""function":{"name":"f","arguments":"{}"}}]},"logprobs":{"content":[{"token":"Hi.","logprob":-1}]}}],"#
                + #""usage":{"prompt_tokens":3,"completion_tokens":4,"total_tokens":7,"#
                + #""prompt_tokens_details":{"cached_tokens":2},"completion_tokens_details":{"reasoning_tokens":1}}}"#)
        #expect(found["id"]?.text == "resp_00")
        #expect(found["status"]?.text == "completed" && found["incomplete_details"]?.isNull == true)
        #expect(found["model"]?.text == "served")
        #expect(found["temperature"]?.number == 0.5 && found["metadata"]?["a"]?.text == "b")
        #expect(found["store"] == .bool(false) && found["completed_at"]?.integer != nil)
        let output = try #require(found["output"]?.items)
        #expect(output.map { $0["type"]?.text } == ["reasoning", "message", "function_call"])
        #expect(output[0]["content"]?.items?.first?["text"]?.text == "Hm.")
        let text = output[1]["content"]?.items?.first
        #expect(text?["text"]?.text == "Hi." && text?["annotations"] == .list([]) && text?["logprobs"]?.items?.count == 1)
        #expect(output[2]["call_id"]?.text == "c1" && output[2]["name"]?.text == "f" && output[2]["arguments"]?.text == "{}")
        #expect(output.allSatisfy { $0["status"]?.text == "completed" })
        let usage = found["usage"]
        #expect(usage?["input_tokens"]?.integer == 3 && usage?["output_tokens"]?.integer == 4)
        #expect(usage?["input_tokens_details"]?["cached_tokens"]?.integer == 2)
        #expect(usage?["output_tokens_details"]?["reasoning_tokens"]?.integer == 1)
    }

    @Test(arguments: [
        ("length", "incomplete", "max_output_tokens"), ("content_filter", "incomplete", "content_filter"),
        ("stop", "completed", nil), ("tool_calls", "completed", nil),
    ])
    func finishReasonsMapToStatuses(_ reason: String, _ status: String, _ incompleteReason: String?) throws {
        let found = try response(#"{"choices":[{"message":{"content":"Hi"},"finish_reason":"\#(reason)"}]}"#)
        #expect(found["status"]?.text == status && found["incomplete_details"]?["reason"]?.text == incompleteReason)
        #expect(found["output"]?.items?.first?["status"]?.text == status)
        #expect(found["model"]?.text == "m", "the request's, where the server names none")
    }

    @Test func anEmptyResponseHasATextPart() throws {
        let found = try response(#"{"choices":[{"message":{"content":""},"finish_reason":"stop"}]}"#)
        #expect(found["output"]?.items?.first?["content"]?.items?.first?["text"]?.text == "")
    }

    @Test(arguments: ["no JSON", "{}", #"{"choices":[]}"#, "[]"])
    func anInvalidChatCompletionFails(_ body: String) throws {
        let found = try response(body)
        #expect(found["status"]?.text == "failed" && found["error"]?["code"]?.text == "server_error")
    }

    @Test func aStream() throws {
        let (events, rest) = try events([
            ": waiting\n\n", chunk(#"{"role":"assistant","content":null}"#), chunk(#"{"reasoning_content":"Hm."}"#),
            chunk(#"{"content":"H"}"#) + chunk(#"{"content":"i"}"#), chunk("{}", reason: "stop"),
            #"data: {"choices":[],"usage":{"prompt_tokens":3,"completion_tokens":4}}"# + "\n\n", "data: [DONE]\n\n",
            chunk(#"{"content":"late"}"#),
        ])
        #expect(rest == ": waiting")
        #expect(
            names(events) == [
                "created", "in_progress", "output_item.added", "content_part.added", "reasoning_text.delta",
                "reasoning_text.done", "content_part.done", "output_item.done", "output_item.added", "content_part.added",
                "output_text.delta", "output_text.delta", "output_text.done", "content_part.done", "output_item.done",
                "completed",
            ])
        #expect(events[10]["output_index"]?.integer == 1 && events[10]["content_index"]?.integer == 0)
        #expect(events[10]["item_id"] == events[8]["item"]?["id"])
        #expect(events[12]["text"]?.text == "Hi")
        let last = try #require(events.last?["response"])
        #expect(last["output"]?.items == [events[7], events[14]].compactMap { $0["item"] })
        #expect(last["usage"]?["total_tokens"]?.integer == 7)
        #expect(last["id"] == events[0]["response"]?["id"])
    }

    @Test func streamedToolCalls() throws {
        let (events, _) = try events([
            chunk(#"{"content":"I look."}"#),
            chunk(#"{"tool_calls":[{"index":0,"id":"c1","function":{"name":"f","arguments":""}}]}"#),
            chunk(#"{"tool_calls":[{"index":1,"id":"c2","function":{"name":"g","arguments":"{"}}]}"#),
            chunk(#"{"tool_calls":[{"index":0,"function":{"arguments":"{}"}}]}"#),
            chunk(#"{"tool_calls":[{"index":1,"function":{"arguments":"}"}}]}"#), chunk("{}", reason: "tool_calls"),
            "data: [DONE]\n\n",
        ])
        #expect(names(events).filter { $0.hasPrefix("function") }.count == 5)
        let output = events.last?["response"]?["output"]?.items ?? []
        #expect(output.map { $0["type"]?.text } == ["message", "function_call", "function_call"])
        #expect(output.dropFirst().map { $0["arguments"]?.text } == ["{}", "{}"])
        #expect(output.dropFirst().map { $0["call_id"]?.text } == ["c1", "c2"])
    }

    @Test func aRefusalIsASeparatePart() throws {
        let (events, _) = try events([
            chunk(#"{"content":"A"}"#), chunk(#"{"refusal":"No."}"#), chunk("{}", reason: "stop"), "data: [DONE]\n\n",
        ])
        let parts = events.last?["response"]?["output"]?.items?.first?["content"]?.items ?? []
        #expect(parts.map { $0["type"]?.text } == ["output_text", "refusal"])
        #expect(events.first { $0["type"]?.text == "response.refusal.delta" }?["content_index"]?.integer == 1)
    }

    /// `Relay` tells the client of a stream that has no last event.
    @Test(arguments: [
        [chunk(#"{"content":"Hi"}"#)], [chunk(#"{"content":"Hi"}"#), "data: [DONE]\n\n"],
        [chunk(#"{"content":"Hi"}"#, reason: "stop")],
        [chunk(#"{"content":"Hi"}"#), #"data: {"error":{"message":"broken"}}"# + "\n\n", "data: [DONE]\n\n"],
    ])
    func aTruncatedStreamDoesNotLookComplete(_ stream: [String]) throws {
        let (events, rest) = try events(stream)
        #expect(!names(events).contains("completed") && rest.isEmpty)
    }

    @Test(arguments: [
        (#"data: {"error":{"message":"broken","code":500}}"# + "\n\n", "broken", "server_error"),
        (
            #"data: {"object":"error","message":"long","code":"context_length_exceeded"}"# + "\n\n",
            "Your input exceeds the context window of this model. long",
            "context_length_exceeded"
        ),
        (chunk("{}", reason: "abort") + "data: [DONE]\n\n", "the server aborted its response", "server_error"),
        (#"data: {"choices":["# + "\n\n", "the server sent an event that is not JSON", "server_error"),
    ])
    func anErrorEndsWithAFailedEvent(_ last: String, _ message: String, _ code: String) throws {
        let (events, rest) = try events([chunk(#"{"content":"Hi"}"#), last, chunk(#"{"content":"late"}"#)])
        #expect(rest.isEmpty && names(events).last == "failed")
        let response = events.last?["response"]
        #expect(response?["status"]?.text == "failed" && response?["output"]?.items?.count == 1)
        #expect(response?["error"]?["message"]?.text == message && response?["error"]?["code"]?.text == code)
    }

    /// Of each kind of tool that a client runs: a call as the model writes it, and as the client gets it.
    @Test(arguments: [
        (#"{"type":"function","name":"f"}"#, "f", "", #"{"type":"function_call","name":"f","arguments":"{}"}"#),
        (
            #"{"type":"custom","name":"apply_patch"}"#, "apply_patch", #"{"input":"*** Begin"}"#,
            #"{"type":"custom_tool_call","name":"apply_patch","input":"*** Begin"}"#
        ),
        (#"{"type":"custom","name":"p"}"#, "p", "no JSON", #"{"type":"custom_tool_call","name":"p","input":"no JSON"}"#),
        (
            #"{"type":"namespace","name":"agents","tools":[{"type":"function","name":"close"}]}"#, "agents__close",
            #"{"id":1}"#, #"{"type":"function_call","name":"close","arguments":"{\"id\":1}","namespace":"agents"}"#
        ),
        (
            #"{"type":"local_shell"}"#, "local_shell", #"{"command":["ls"]}"#,
            #"{"type":"local_shell_call","action":{"type":"exec","command":["ls"],"env":{}}}"#
        ),
        (
            #"{"type":"tool_search","execution":"client","parameters":{}}"#, "tool_search", #"{"query":"q"}"#,
            #"{"type":"tool_search_call","arguments":{"query":"q"},"execution":"client"}"#
        ),
    ])
    func clientToolCalls(_ tool: String, _ name: String, _ arguments: String, _ call: String) throws {
        let root = try WireJSON.parse(#"{"model":"m","input":"Hello.","tools":[\#(tool)]}"#)
        func item(_ response: WireValue?) -> WireValue? {
            response?["output"]?.items?.first?.without(["id", "call_id", "status"])
        }
        func makeRewriter() throws -> any ResponseRewriter {
            try ResponsesTranslation.of(root, requestID: "req_00").rewriter
        }
        let function = WireValue.members(["name": .string(name), "arguments": .string(arguments)])
        let toolCall = WireValue.members(["index": .integer(0), "id": .string("c1"), "function": function])
        let whole = WireValue.members([
            "choices": .list([
                .members([
                    "finish_reason": .string("tool_calls"), "message": .members(["tool_calls": .list([toolCall])]),
                ])
            ])
        ])
        #expect(try item(WireJSON.parse(makeRewriter().rewrite(body: whole.json, status: 200))) == WireJSON.parse(call))
        let delta = String(decoding: WireValue.members(["tool_calls": .list([toolCall])]).json, as: UTF8.self)
        let (events, _) = try events(
            [chunk(delta), chunk("{}", reason: "tool_calls"), "data: [DONE]\n\n"], by: makeRewriter())
        #expect(try item(events.last?["response"]) == WireJSON.parse(call))
    }

    @Test func responseSizeIsLimited() throws {
        let frame = ResponseFrame(request: .members([:]), name: "00", createdAt: 0)
        let piece = String(repeating: "x", count: 400)
        let stream =
            Array(repeating: chunk(#"{"content":"\#(piece)"}"#), count: 2) + [
                chunk("{}", reason: "stop"), "data: [DONE]\n\n",
            ]
        let cut = try events(stream, by: ResponsesRewriter(frame, maxBytes: 1000))
        #expect(names(cut.events).last == "failed" && !names(cut.events).contains("completed"))
        let whole = try events(stream, by: ResponsesRewriter(frame, maxBytes: 2000))
        #expect(whole.rest.isEmpty && names(whole.events).last == "completed")
    }
}
