import Base

@testable import Dialects

/// Takes the input as a server's chat completion, streamed and not, and rewrites it for the clients of both APIs.
enum RewritingTarget {
    private static let messageHead = MessageHead(id: "msg_1", model: "m", stopSequences: ["END"])
    private static let frame = ResponseFrame(
        request: .members(["reasoning": .members(["summary": .string("auto")])]), name: "1", createdAt: 1)
    private static let tools = ["custom": ClientTool(form: .custom, name: "custom")]

    static func run(_ input: [UInt8]) throws {
        let sent = text(ofChat: input)
        let message = try readInAnyPieces(input) { try ClientStream.events(from: MessageRewriter(messageHead), of: $0) }
        let response = try readInAnyPieces(input) {
            try ClientStream.events(from: ResponsesRewriter(frame, tools: tools), of: $0)
        }
        for (api, received) in [
            ("message", try ClientStream.text(ofMessage: message)),
            ("response", try ClientStream.text(ofResponse: response)),
        ] {
            guard let received else { continue }
            try check(sent != nil, "a \(api) is complete only if the server's stream was")
            // The two APIs have different places for a refusal, and one takes a whole message for a delta.
            guard !input.includes("refusal"), !input.includes("message"), !input.includes("\\u00") else { continue }
            try check(received.string, equals: sent?.string, "a complete \(api) has the server's text")
        }
        for rewriter in [MessageRewriter(messageHead), ResponsesRewriter(frame), TokenCountRewriter()]
            as [any ResponseRewriter]
        {
            let body = try? WireJSON.parse(rewriter.rewrite(body: input, status: 200), limits: ClientStream.limits)
            try check(body?.pairs != nil, "a rewritten body is a JSON object")
        }
        try checkRecorder(input)
        try checkRecognizedChunks(input)
    }

    /// Each chunk gets its own number of spaces, so that none is recognized as an earlier one with another text.
    private static func checkRecognizedChunks(_ stream: [UInt8]) throws {
        let chunks = EventStream.data(in: stream).filter { !$0.contains(0x0A) }
        let spaced = chunks.enumerated().map { index, chunk in
            chunk.first == UInt8(ascii: "{") ? chunk + repeatElement(0x20, count: index) : chunk
        }
        let rewriters: [() -> any ResponseRewriter] = [
            { MessageRewriter(messageHead) }, { ResponsesRewriter(frame, tools: tools) },
        ]
        for rewriter in rewriters {
            let events = try [chunks, spaced].map { chunks in
                try ClientStream.events(from: rewriter(), of: [chunks.flatMap { EventStream.event(of: $0) }[...]])
            }
            try check(events[0] == events[1], "a recognized chunk has the effect of a parsed one")
        }
    }

    /// The text of the first choice; nil unless the stream is valid up to its `[DONE]`, and has a finish reason.
    private static func text(ofChat stream: [UInt8]) -> [UInt8]? {
        var text: [UInt8] = []
        var isFinished = false
        for data in EventStream.data(in: stream) {
            if data.equals("[DONE]") { return isFinished ? text : nil }
            if data.allSatisfy(WireJSON.isSpace) { continue }
            guard let chunk = try? WireJSON.parse(data), chunk["error"]?.pairs == nil else { return nil }
            let choice = chunk["choices"]?.items?.first { $0["index"]?.integer ?? 0 == 0 }
            text += (choice?["delta"]?["content"]?.text ?? "").utf8
            if choice?["finish_reason"]?.text != nil { isFinished = true }
        }
        return nil
    }

    /// The recorder edits the responses of servers that have the Responses API themselves.
    private static func checkRecorder(_ input: [UInt8]) throws {
        func isJSON(_ text: [UInt8]) -> Bool { JSONTarget.scannerRefusal(of: text) == nil }
        for id in [nil, "resp_a_b_1"] {
            let recorder = ResponseRecorder(id: id, previous: "resp_a_b_0") { _ in true }
            var output: [UInt8] = []
            EventStream.relay([input[...]]) { recorder.rewrite(events: $0, into: &output) }
            for (sent, received) in zip(EventStream.data(in: input), EventStream.data(in: output)) {
                try check(isJSON(received), equals: isJSON(sent), "a stamped event stays JSON")
            }
        }
    }
}

/// Reads a stream as the SDKs do, and checks the order of its events.
enum ClientStream {
    /// A translation nests what it repeats a little deeper.
    static let limits = {
        var limits = ParseLimits.unlimited
        limits.depth += 16
        return limits
    }()

    static func events(from rewriter: any ResponseRewriter, of pieces: [Bytes]) throws -> [WireValue] {
        var output: [UInt8] = []
        EventStream.relay(pieces) { rewriter.rewrite(events: $0, into: &output) }
        return try EventStream.data(in: output).map { data in
            let event = try require(try? WireJSON.parse(data, limits: limits), "an event is JSON")
            // This field comes from the clock.
            return event["response"].map { event.with("response", $0.without(["completed_at"])) } ?? event
        }
    }

    /// The text of an Anthropic message; nil if it is not complete.
    static func text(ofMessage events: [WireValue], hasBlocks: Bool = true) throws -> [UInt8]? {
        let successors = [
            "": ["message_start"], "message_start": [hasBlocks ? "content_block_start" : "message_delta"],
            "content_block_start": ["content_block_delta", "content_block_stop"],
            "content_block_delta": ["content_block_delta", "content_block_stop"],
            "content_block_stop": ["content_block_start", "message_delta"], "message_delta": ["message_stop"],
        ]
        var previous = ""
        var finishedBlocks = 0
        var text: [UInt8] = []
        for event in events {
            let type = event["type"]?.text ?? ""
            let allowed = try require(successors[previous], "nothing follows the end of a message")
            try check(allowed.contains(type) || type == "error", "the events of a message are in order")
            try check(event["index"]?.integer ?? finishedBlocks, equals: finishedBlocks, "blocks are numbered from 0")
            if type == "content_block_stop" { finishedBlocks += 1 }
            text += (event["delta"]?["text"]?.text ?? "").utf8
            previous = type
        }
        return previous == "message_stop" ? text : nil
    }

    /// The text of a response of the Responses API; nil if it is not complete.
    static func text(ofResponse events: [WireValue]) throws -> [UInt8]? {
        var items: [WireValue?] = []
        var text: [UInt8] = []
        for (position, event) in events.enumerated() {
            let type = event["type"]?.text ?? ""
            try check(event["sequence_number"]?.integer, equals: position, "events are numbered from 0")
            try check((position == 0) == (type == "response.created"), "a response begins once")
            if type == "response.output_item.added" { items.append(nil) }
            if let index = event["output_index"]?.integer {
                try check(items.indices.contains(index) && items[index] == nil, "an event belongs to an open item")
                if type == "response.output_item.done" { items[index] = event["item"] }
            }
            if type == "response.output_text.delta" { text += (event["delta"]?.text ?? "").utf8 }
            guard ["response.completed", "response.incomplete", "response.failed"].contains(type) else { continue }
            try check(position == events.count - 1, "nothing follows the end of a response")
            if type == "response.failed" { return nil }
            let output = event["response"]?["output"]?.items ?? []
            try check(output, equals: items, "the last event repeats the finished items")
            let parts = output.flatMap { $0["content"]?.items ?? [] }.filter { $0["type"]?.text == "output_text" }
            try check(parts.flatMap { ($0["text"]?.text ?? "").utf8 }, equals: text, "the items have the text of the deltas")
            return text
        }
        return nil
    }
}
