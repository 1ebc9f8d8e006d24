import Base

/// Converts a streamed chat completion into the events of an Anthropic message.
///
/// `message_stop` follows the server's own `[DONE]`, and only after a `finish_reason`, so a truncated stream does not look complete. Blocks are
/// sequential, each started and stopped once, with indexes from 0. Servers may interleave several tool calls: the first is streamed to the
/// client, and the others are buffered until it is complete.
struct MessageStream {
    private enum Kind: Equatable {
        case thinking, text
        /// - Parameter number: The index among the completion's tool calls.
        case tool(number: Int?, id: String, name: String)
    }

    private struct Block {
        let kind: Kind
        /// For a tool, all its arguments; otherwise the text not yet sent to the client.
        var text = ""

        var isTool: Bool { if case .tool = kind { true } else { false } }
        /// Whether the block can be closed once another one has begun.
        var isComplete: Bool { !isTool || ToolArguments.isComplete(text) }
    }

    private let head: MessageHead
    /// Maximum bytes buffered for unfinished blocks.
    private let maxBufferedBytes: Int
    private var output: [UInt8] = []
    private var hasStarted = false
    /// Whether the stream has ended; further input is ignored.
    private var hasEnded = false
    /// Unfinished blocks. The first is open at the client; the others wait for it to end.
    private var blocks: [Block] = []
    private var bufferedBytes = 0
    private var hasText = false
    /// The number of finished blocks.
    private var finishedBlocks = 0
    /// The number of tool calls started.
    private var calls = 0
    /// The number of deltas, which approximates the output tokens if the server reports no usage.
    private var deltaCount = 0
    /// The choice that carried the finish reason.
    private var last: WireValue?
    private var usage: MessageUsage?

    init(_ head: MessageHead, maxBufferedBytes: Int = 32 << 20) {
        self.head = head
        self.maxBufferedBytes = maxBufferedBytes
    }

    /// - Parameter events: Complete events only.
    mutating func take(_ events: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        var events = EventData(events)
        while !hasEnded, let event = events.next() {
            if event.data != nil {
                take(event.text)
            } else if !event.isBlank {
                // Comments keep connections alive.
                self.output.append(contentsOf: event.bytes)
            }
        }
        output += self.output
        self.output.removeAll(keepingCapacity: true)
    }

    private mutating func take(_ data: [UInt8]) {
        if data.elementsEqual("[DONE]".utf8) { return end() }
        guard let chunk = try? WireJSON.parse(data), chunk.pairs != nil else {
            return fail(FirstError(status: 502, message: "the server sent an event that is not a JSON object"))
        }
        if let error = FirstError(event: chunk) { return fail(error) }
        if let reported = MessageUsage(chunk["usage"]) { usage = reported }
        begin(of: chunk)
        guard let choice = chunk["choices"]?.items?.first(where: { $0["index"]?.integer ?? 0 == 0 }) else { return }
        if let delta = choice["delta"] { take(delta: delta) }
        if choice["finish_reason"]?.text != nil { last = choice }
    }

    private mutating func begin(of chunk: WireValue) {
        guard !hasStarted else { return }
        hasStarted = true
        let usage = usage ?? MessageUsage(input: head.promptTokens, output: 0)
        write("message_start", ["message": head.message([], stop: nil, usage: usage, of: chunk)])
    }

    private mutating func take(delta: WireValue) {
        if let reasoning = delta.reasoning { add(reasoning, to: .thinking) }
        if let text = delta.contentText {
            add(hasText ? text : head.withoutRepetition(text), to: .text)
            hasText = true
        }
        for call in delta["tool_calls"]?.items ?? [] where !hasEnded { take(call: call) }
    }

    private mutating func add(_ text: String, to kind: Kind) {
        if blocks.last?.kind != kind { begin(kind) }
        add(text, at: blocks.count - 1)
    }

    private mutating func take(call: WireValue) {
        let name = call["function"]?["name"]?.text.flatMap { $0.isEmpty ? nil : $0 }
        let id = call["id"]?.text.flatMap { $0.isEmpty ? nil : $0 }
        let number = call["index"]?.integer
        let arguments = call["function"]?["arguments"] ?? .null
        let text = arguments.isNull ? "" : arguments.text ?? String(decoding: arguments.json, as: UTF8.self)
        var position = blocks.lastIndex { block in
            guard case .tool(let open, let openID, _) = block.kind, number == nil || open == number else { return false }
            // Some servers omit the call index or always use the same one, so a name with a different id also starts a call.
            return name == nil || id == nil || id == openID
        }
        if position == nil {
            guard let name else {
                if text.allSatisfy(\.isWhitespace) { return }
                // Events cannot reopen a finished call, and passing on partial arguments would be worse.
                return fail(FirstError(status: 502, message: "the server sent a part of a tool call that has no beginning"))
            }
            begin(.tool(number: number, id: id ?? "toolu_\(head.id.dropFirst(4))_\(calls)", name: name))
            calls += 1
            position = blocks.count - 1
        }
        if let position, !text.isEmpty { add(text, at: position) }
    }

    // MARK: Blocks

    private mutating func begin(_ kind: Kind) {
        blocks.append(Block(kind: kind))
        if blocks.count == 1 { writeStart() } else { endCompleteBlocks() }
    }

    private mutating func add(_ text: String, at position: Int) {
        deltaCount += 1
        if position == 0 { writeDelta(text, of: blocks[0].kind) }
        // Keep all arguments to detect their end; other text is not needed once it is sent.
        if position == 0, !blocks[0].isTool { return }
        blocks[position].text += text
        bufferedBytes += text.utf8.count
        guard bufferedBytes <= maxBufferedBytes else {
            return fail(FirstError(status: 502, message: "tool calls are larger than \(maxBufferedBytes) bytes"))
        }
        if position == 0 { endCompleteBlocks() }
    }

    /// Closes complete blocks from the front while others are waiting.
    private mutating func endCompleteBlocks() {
        while blocks.count > 1, blocks[0].isComplete { endFirst() }
    }

    private mutating func endFirst() {
        write("content_block_stop", ["index": .integer(Int64(finishedBlocks))])
        bufferedBytes -= blocks.removeFirst().text.utf8.count
        finishedBlocks += 1
        guard let next = blocks.first else { return }
        writeStart()
        if !next.text.isEmpty { writeDelta(next.text, of: next.kind) }
        if next.isTool { return }
        bufferedBytes -= next.text.utf8.count
        blocks[0].text = ""
    }

    private mutating func writeStart() {
        let content: WireValue =
            switch blocks[0].kind {
            case .thinking: .members(["type": .string("thinking"), "thinking": .string(""), "signature": .string("")])
            case .text: .members(["type": .string("text"), "text": .string("")])
            case .tool(_, let id, let name):
                .members(["type": .string("tool_use"), "id": .string(id), "name": .string(name), "input": .members([:])])
            }
        write("content_block_start", ["index": .integer(Int64(finishedBlocks)), "content_block": content])
    }

    private mutating func writeDelta(_ text: String, of kind: Kind) {
        let (type, member) =
            switch kind {
            case .thinking: ("thinking_delta", "thinking")
            case .text: ("text_delta", "text")
            case .tool: ("input_json_delta", "partial_json")
            }
        let delta = WireValue.dictionary([WirePair("type", .string(type)), WirePair(member, .string(text))])
        write("content_block_delta", ["index": .integer(Int64(finishedBlocks)), "delta": delta])
    }

    // MARK: End of stream

    private mutating func end() {
        hasEnded = true
        guard let last else { return }
        if MessageStop.isAborted(last) { return fail(FirstError(status: 502, message: "the server aborted its response")) }
        // Clients read the first block, so emit one even if it is empty.
        if blocks.isEmpty, finishedBlocks == 0 { begin(.text) }
        while !blocks.isEmpty { endFirst() }
        let stop = MessageStop(last, callsTools: calls > 0, stopSequences: head.stopSequences)
        write(
            "message_delta",
            [
                "delta": .members([
                    "stop_reason": .string(stop.reason), "stop_sequence": stop.sequence.map { .string($0) } ?? .null,
                ]),
                "usage": (usage ?? MessageUsage(input: head.promptTokens, output: deltaCount)).value,
            ])
        write("message_stop", [:])
    }

    private mutating func fail(_ error: FirstError) {
        hasEnded = true
        let body = Dialect.anthropic.error(
            status: error.status, type: "", code: error.code, parameter: nil, message: error.message)
        output += Array("event: error\ndata: \(body)\n\n".utf8)
    }

    private mutating func write(_ name: String, _ members: KeyValuePairs<String, WireValue>) {
        let data = WireValue.dictionary([WirePair("type", .string(name))] + members.map { WirePair($0.key, $0.value) })
        output += Array("event: \(name)\ndata: ".utf8) + data.json + Array("\n\n".utf8)
    }
}

extension EventData.Event {
    /// The event's data lines, joined with line feeds.
    var text: [UInt8] {
        guard isSplit else { return data.map { Array($0) } ?? [] }
        let lines = bytes.split { $0 == 10 || $0 == 13 }.filter { $0.starts(with: "data:".utf8) }
        return Array(lines.map { $0.dropFirst($0.starts(with: "data: ".utf8) ? 6 : 5) }.joined(separator: [10]))
    }
}
