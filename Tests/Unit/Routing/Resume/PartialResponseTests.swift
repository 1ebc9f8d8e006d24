import Dialects
import Testing
import Transport

@testable import Routing

@Suite("Partial responses")
struct PartialResponseTests {
    private func partial(_ fields: String = "") throws -> PartialResponse {
        let body = Array(#"{"messages":[{"role":"user","content":"a"}]\#(fields)}"#.utf8)
        return try #require(body.withUnsafeBytes { PartialResponse(of: $0) })
    }

    private func chunk(_ delta: String, id: String = "a", finish: String = "null") -> String {
        #"data: {"id":"\#(id)","created":1,"model":"m","choices":[{"index":0,"delta":\#(delta),"finish_reason":\#(finish)}]}"#
            + "\n\n"
    }

    /// What goes to the client.
    private func take(_ partial: PartialResponse, _ events: String) -> (String, StreamFault?) {
        let fault = Array(events.utf8).withUnsafeBytes { partial.take($0) }
        let output = String(decoding: partial.output, as: UTF8.self)
        partial.isHeadSent = partial.isHeadSent || !output.isEmpty
        partial.sent()
        return (output, fault)
    }

    @Test("the first site's events pass as they are")
    func first() throws {
        let partial = try partial()
        let events =
            chunk(#"{"role":"assistant","content":""}"#) + ": comment\n\n" + chunk(#"{"content":"Hé \"x\""}"#)
            + "event: odd\ndata: {\"x\":1}\r\n\r\n" + chunk("{}", finish: #""stop""#) + "data: [DONE]\n\n"
        let (output, fault) = take(partial, events)
        #expect(output == events)
        #expect(fault == nil)
        #expect(partial.isFinished)
        #expect(partial.tokens == 1)
    }

    @Test("a later site's events become part of the same response")
    func later() throws {
        let partial = try partial(#","max_tokens":9,"stream_options":{"include_usage":true}"#)
        _ = take(partial, chunk(#"{"role":"assistant","content":"One"}"#) + chunk(#"{"content":" two"}"#))
        partial.switchSite(at: "beta")
        #expect(!partial.hasOutputFromCurrentSite)
        let (output, fault) = take(
            partial,
            ": hello\n\n" + chunk(#"{"role":"assistant","content":null}"#, id: "b")
                + chunk(#"{"content":" three"}"#, id: "b")
                + chunk("{}", id: "b", finish: #""length""#)
                + #"data: {"id":"b","created":9,"model":"other","choices":[],"usage":{"prompt_tokens":12,"completion_tokens":7,"total_tokens":19}}"#
                + "\n\ndata: [DONE]\n\n")
        #expect(fault == nil)
        #expect(
            output == ": hello\n\n: continued at site beta\n\n" + chunk(#"{"content":" three"}"#)
                + chunk("{}", finish: #""length""#)
                + #"data: {"id":"a","created":1,"model":"m","choices":[],"usage":{"prompt_tokens":10,"completion_tokens":9,"total_tokens":19}}"#
                + "\n\ndata: [DONE]\n\n")
        #expect(partial.tokens == 3)
        #expect(partial.tokensDelivered == 3)
    }

    @Test("events with several tokens are counted by the server's running count, which the client does not get")
    func runningCount() throws {
        func counted(_ text: String, _ prompt: Int, _ tokens: Int) -> String {
            chunk(#"{"content":"\#(text)"}"#)
                .replacing("]}", with: #"],"usage":{"prompt_tokens":\#(prompt),"completion_tokens":\#(tokens)}}"#)
        }
        let fields = #","max_tokens":48,"stream_options":{"include_usage":true}"#
        let partial = try partial(fields)
        let (first, _) = take(partial, counted("a b c d", 39, 4) + counted(" e f g h", 39, 8))
        #expect(partial.tokens == 8 && !first.contains("completion_tokens"))
        let body = Array(#"{"messages":[{"role":"user","content":"a"}]\#(fields)}"#.utf8)
        let sent = body.withUnsafeBytes { partial.splices(.fields).with(partial.plan.countingSplice).applied(in: $0) }
        #expect(
            String(decoding: sent, as: UTF8.self)
                .hasSuffix(#""max_tokens":40,"stream_options":{"include_usage":true,"continuous_usage_stats":true}}"#))
        partial.switchSite(at: "beta")
        let end = #"data: {"choices":[],"usage":{"prompt_tokens":48,"completion_tokens":40}}"# + "\n\n"
        let (rest, _) = take(partial, counted(" i j", 48, 40) + end)
        #expect(partial.tokens == 48 && rest.hasSuffix(#""usage":{"prompt_tokens":39,"completion_tokens":48}}"# + "\n\n"))
    }

    @Test("a response that its server aborts is a fault")
    func aborted() throws {
        let (output, fault) = take(try partial(), chunk("{}", finish: #""abort""#) + "data: [DONE]\n\n")
        #expect(output.isEmpty && fault == .aborted)
    }

    @Test("a node's interruption event is withheld, and earlier events pass")
    func reportedStreamFaultIsWithheld() throws {
        let partial = try partial()
        let (output, fault) = take(
            partial,
            chunk(#"{"content":"One"}"#)
                + #"data: {"error":{"message":"why","type":"mesh_stream_interrupted","param":null,"code":"upstream_stalled","site":"b"}}"#
                + "\n\n" + chunk(#"{"content":"more"}"#))
        #expect(output == chunk(#"{"content":"One"}"#))
        #expect(fault?.code == "upstream_stalled" && fault?.words == "why")
    }

    @Test(
        "server errors of any format are faults",
        arguments: [#"{"message":"m"}"#, #""text""#, "{}", #"{"code":7,"type":[]}"#])
    func errors(_ error: String) throws {
        let (output, fault) = take(try partial(), #"data: {"error":\#(error)}"# + "\n\n")
        #expect(output.isEmpty)
        #expect(fault?.code == "upstream_error")
    }

    @Test(
        "non-text deltas pass but prevent resuming",
        arguments: [
            #"{"reasoning_content":"hm"}"#, #"{"tool_calls":[{"index":0}]}"#, #"{"refusal":"no"}"#,
            #"{"content":[{"type":"text"}]}"#,
        ])
    func unfit(_ delta: String) throws {
        let partial = try partial()
        let (output, fault) = take(partial, chunk(delta))
        #expect(output == chunk(delta))
        #expect(fault == nil)
        #expect(!partial.canResume)
    }

    @Test(
        "invalid events prevent resuming",
        arguments: ["data: nonsense\n\n", "data: {\"a\":1,\ndata: \"b\":2}\n\n", "data: [1]\n\n"])
    func strange(_ event: String) throws {
        let first = try partial()
        #expect(take(first, event).0 == event)
        #expect(!first.canResume)
        let later = try partial()
        _ = take(later, chunk(#"{"content":"One"}"#))
        later.switchSite(at: "beta")
        let (output, fault) = take(later, event)
        #expect(output.isEmpty)
        #expect(fault?.code == "continuation_unfit")
    }

    @Test("text over the limit prevents resuming but still passes")
    func limit() throws {
        let partial = try partial()
        let piece = String(repeating: "x", count: 1 << 16)
        for _ in 0..<16 { _ = take(partial, chunk(#"{"content":"\#(piece)"}"#)) }
        #expect(partial.canResume)
        let last = chunk(#"{"content":"y"}"#)
        #expect(take(partial, last).0 == last)
        #expect(!partial.canResume)
        #expect(partial.splices(.lastMessage).isEmpty, "nothing is kept of it")
        #expect(partial.tokensDelivered == 17)
    }

    @Test("a response is continued at most three times")
    func times() throws {
        let partial = try partial()
        _ = take(partial, chunk(#"{"content":"a"}"#))
        for _ in 0..<3 {
            #expect(partial.canResume)
            partial.switchSite(at: "beta")
            _ = take(partial, chunk(#"{"content":"b"}"#))
        }
        #expect(!partial.canResume)
    }

    @Test("a site that sends nothing does not count as a continuation")
    func silent() throws {
        let partial = try partial()
        _ = take(partial, chunk(#"{"content":"a"}"#))
        for _ in 0..<9 { partial.switchSite(at: "beta") }
        #expect(partial.canResume)
    }

    @Test("tokens over the requested limit are dropped")
    func excess() throws {
        let partial = try partial(#","max_tokens":3"#)
        _ = take(partial, chunk(#"{"content":"a"}"#))
        partial.switchSite(at: "beta")
        for text in ["b", "c", "d"] { _ = take(partial, chunk(#"{"content":"\#(text)"}"#)) }
        #expect(partial.tokens == 3)
    }

    @Test("a site's name cannot end its comment")
    func name() throws {
        let partial = try partial()
        _ = take(partial, chunk(#"{"content":"a"}"#))
        partial.switchSite(at: "be\n\ndata: x")
        #expect(take(partial, chunk(#"{"content":"b"}"#)).0.hasPrefix(": continued at site bedata: x\n\ndata: {"))
    }
}

@Suite("Whitespace between two sites' text")
struct WhitespaceOverlapTests {
    @Test(
        "trailing whitespace of JSON-escaped text",
        arguments: [
            ("a", "", 0), ("a ", " ", 1), (#"a\n"#, "\n", 2), (#"a\\n"#, "", 0), (#"a\\\n"#, "\n", 2),
            (#"a \n\t "#, " \n\t ", 6),
            (#"\n"#, "\n", 2), ("", "", 0), ("n", "", 0), (#"a\r\n"#, "\r\n", 4), (#"a\\ "#, " ", 1),
        ])
    func trailing(_ text: String, _ space: String, _ bytes: Int) {
        let found = WhitespaceOverlap.trailingSpace(Array(text.utf8))
        #expect(String(decoding: found.space, as: UTF8.self) == space)
        #expect(found.bytes == bytes)
    }

    @Test(
        "repeated whitespace is not sent twice",
        arguments: [
            (" ", [" world"], "world"), ("\n\n", [#"\n\n"#, "x"], "x"), ("\n\n", [#"\n"#, "x", #"\n"#], #"x\n"#),
            (" ", ["x", " y"], "x y"), ("\n ", [#"\n"#, "  y"], " y"), ("", [" x"], " x"), ("  ", [" ", " ", " x"], " x"),
            ("\t", [#"\\t"#], #"\\t"#),
        ] as [(String, [String], String)])
    func join(_ space: String, _ pieces: [String], _ expected: String) {
        var overlap = WhitespaceOverlap(Array(space.utf8))
        let joined = pieces.flatMap { overlap.join(Array($0.utf8)) }
        #expect(String(decoding: joined, as: UTF8.self) == expected)
    }
}
