import Base
import Transport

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
        /// What the client has not received yet.
        var text = ""
        var arguments = ArgumentsProgress()

        /// Whether the block can be closed once another one has begun.
        var isComplete: Bool { if case .tool = kind { arguments.isComplete } else { true } }
    }

    /// The memory of a block apart from its text.
    private static let blockBytes = 256

    private var head: MessageHead
    /// Maximum bytes buffered for unfinished blocks.
    private let maxBufferedBytes: Int
    private var reader = ChunkReader()
    private var output: [UInt8] = []
    private var hasStarted = false
    /// Whether the stream has ended; further input is ignored.
    private var hasEnded = false
    /// Whether an error was written, which nothing may follow.
    private var hasFailed = false
    private var isRefusal = false
    /// All blocks so far.
    private var blocks: [Block] = []
    /// The index of the block that is open at the client. Later ones wait for it to end.
    private var open = 0
    /// The index of the latest block of a tool call: of any, by the call's number, and by its id.
    private var lastCall: Int?
    private var callsByNumber: [Int: Int] = [:]
    private var callsByID: [String: Int] = [:]
    private(set) var bufferedBytes = 0
    private var hasText = false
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
                event.withData { take($0) }
            } else if !event.isBlank {
                // Comments keep connections alive.
                self.output.append(contentsOf: event.bytes)
            }
        }
        if output.isEmpty { swap(&output, &self.output) } else { output += self.output }
        self.output = []
    }

    private mutating func take(_ data: UnsafeRawBufferPointer) {
        if let piece = reader.piece(in: data) { return take(piece) }
        if data.elementsEqual("[DONE]".utf8) { return end() }
        let earlier = reader
        reader = earlier.read(data) { take(chunk: $0) }
    }

    private mutating func take(_ piece: ChunkReader.Piece) {
        guard !head.hidesOutput else { return }
        switch piece.kind {
        case .text: add(content: piece.text)
        case .thought: add(piece.text, to: .thinking)
        case .arguments(let number): add(arguments: piece.text, name: nil, id: nil, number: number)
        }
    }

    private mutating func take(chunk received: WireValue?) {
        guard let received, received.isObject else {
            return fail(ErrorBody(status: 502, message: "the server sent an event that is not a JSON object"))
        }
        if let error = ErrorBody(event: received) { return fail(error) }
        guard let chunk = ContentParts.joined(in: received) else {
            return fail(ErrorBody(status: 502, message: ServerWords(ContentParts.unknownPartMessage)))
        }
        if let reported = MessageUsage(chunk["usage"]) { usage = reported }
        begin(of: chunk)
        guard let choice = chunk["choices"]?.items?.first(where: { $0["index"]?.integer ?? 0 == 0 }) else { return }
        if let delta = choice["delta"], !head.hidesOutput { take(delta: delta) }
        if choice["finish_reason"]?.text != nil { last = choice.detached }
    }

    private mutating func begin(of chunk: WireValue) {
        guard !hasStarted else { return }
        hasStarted = true
        let usage = usage ?? MessageUsage(input: head.promptTokens, output: 0)
        write("message_start", ["message": head.message([], stop: nil, usage: usage, of: chunk)])
    }

    private mutating func take(delta: WireValue) {
        if let reasoning = delta.reasoning { add(reasoning, to: .thinking) }
        if let text = delta.contentText { add(content: text) }
        if delta.isRefusal { isRefusal = true }
        for call in delta["tool_calls"]?.items ?? [] where !hasEnded { take(call: call) }
    }

    private mutating func add(content text: String) {
        add(hasText ? text : head.withoutRepetition(text), to: .text)
        hasText = true
    }

    private mutating func add(_ text: String, to kind: Kind) {
        if blocks.last?.kind != kind { begin(kind) }
        add(text, at: blocks.count - 1)
    }

    private mutating func take(call: WireValue) {
        let name = call["function"]?["name"]?.text.flatMap { $0.isEmpty ? nil : $0 }
        let id = call["id"]?.text.flatMap { $0.isEmpty ? nil : $0 }
        let arguments = call["function"]?["arguments"] ?? .null
        let text = arguments.isNull ? "" : arguments.text ?? String(decoding: arguments.json, as: UTF8.self)
        add(arguments: text, name: name, id: id, number: call["index"]?.integer, of: call)
    }

    private mutating func add(arguments text: String, name: String?, id: String?, number: Int?, of call: WireValue? = nil) {
        // Some servers omit the call index or always use the same one, so a name with a different id also starts a call.
        var position =
            if let id, name != nil { callsByID[id] } else if let number { callsByNumber[number] } else { lastCall }
        if let found = position, case .tool(let known, _, _) = blocks[found].kind,
            found < open || number != nil && known != number
        {
            position = nil
        }
        if position == nil {
            guard let name else {
                if text.allSatisfy(\.isWhitespace) { return }
                // Events cannot reopen a finished call, and passing on partial arguments would be worse.
                return fail(ErrorBody(status: 502, message: "the server sent a part of a tool call that has no beginning"))
            }
            let uniqueID = head.turn.callIDs.claim(id) ?? "toolu_\(head.id.dropFirst(4))_\(calls)"
            begin(.tool(number: number, id: CallSignature.signedID(uniqueID, of: call), name: name))
            calls += 1
            position = blocks.count - 1
            lastCall = position
            if let number { callsByNumber[number] = position }
            if let id { callsByID[id] = position }
        }
        if let position, !text.isEmpty { add(text, at: position) }
    }

    // MARK: Blocks

    private mutating func begin(_ kind: Kind) {
        blocks.append(Block(kind: kind))
        buffer(bytes: Self.blockBytes)
        if blocks.count == open + 1 { writeStart() } else { endCompleteBlocks() }
    }

    private mutating func add(_ text: String, at position: Int) {
        deltaCount += 1
        let kind = blocks[position].kind
        if case .tool = kind { blocks[position].arguments.take(text) }
        if position == open, !isHidden(kind) {
            writeDelta(text, of: kind)
            return endCompleteBlocks()
        }
        blocks[position].text += text
        buffer(bytes: text.utf8.count)
    }

    private mutating func buffer(bytes: Int) {
        bufferedBytes += bytes
        guard bufferedBytes > maxBufferedBytes, !hasEnded else { return }
        fail(ErrorBody(status: 502, message: "tool calls are larger than \(String(maxBufferedBytes)) bytes"))
    }

    private func isHidden(_ kind: Kind) -> Bool { kind == .thinking && head.hidesThinking }

    /// Closes complete blocks from the front while others are waiting.
    private mutating func endCompleteBlocks() {
        while blocks.count > open + 1, blocks[open].isComplete { endOpenBlock() }
    }

    private mutating func endOpenBlock() {
        // Some clients send a thought back only if it has a signature.
        if blocks[open].kind == .thinking { writeDelta("signature_delta", "signature", Thought.token(takeText())) }
        write("content_block_stop", ["index": .integer(Int64(open))])
        open += 1
        guard open < blocks.count else { return }
        writeStart()
        if !blocks[open].text.isEmpty, !isHidden(blocks[open].kind) { writeDelta(takeText(), of: blocks[open].kind) }
    }

    private mutating func takeText() -> String {
        defer { blocks[open].text = "" }
        bufferedBytes -= blocks[open].text.utf8.count
        return blocks[open].text
    }

    private mutating func writeStart() {
        let content: WireValue =
            switch blocks[open].kind {
            case .thinking: .members(["type": .string("thinking"), "thinking": .string(""), "signature": .string("")])
            case .text: .members(["type": .string("text"), "text": .string("")])
            case .tool(_, let id, let name):
                .members(["type": .string("tool_use"), "id": .string(id), "name": .string(name), "input": .members([:])])
            }
        write("content_block_start", ["index": .integer(Int64(open)), "content_block": content])
    }

    private mutating func writeDelta(_ text: String, of kind: Kind) {
        let (type, member): (StaticString, StaticString) =
            switch kind {
            case .thinking: ("thinking_delta", "thinking")
            case .text: ("text_delta", "text")
            case .tool: ("input_json_delta", "partial_json")
            }
        writeDelta(type, member, text)
    }

    private mutating func writeDelta(_ type: StaticString, _ member: StaticString, _ text: String) {
        guard !hasFailed else { return }
        var event = TypedEvent("content_block_delta")
        event.add("index", .integer(Int64(open)))
        event.add("delta", type: type, member, text)
        event.write(to: &output)
    }

    // MARK: End of stream

    private mutating func end() {
        hasEnded = true
        guard let last else { return }
        if MessageStop.isAborted(last) { return fail(ErrorBody(status: 502, message: "the server aborted its response")) }
        // Clients read the first block, so emit one even if it is empty.
        if blocks.isEmpty, !head.hidesOutput { begin(.text) }
        while open < blocks.count { endOpenBlock() }
        let isCut = blocks.last?.isComplete == false && usage.map(head.isAtLimit) == true
        var stop =
            head.hidesOutput || isCut
            ? .atLimit : MessageStop(last, callsTools: calls > 0, stopSequences: head.stopSequences)
        if isRefusal { stop = .refusal }
        if head.hidesOutput { usage?.output = 0 }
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

    private mutating func fail(_ error: ErrorBody) {
        defer { (hasEnded, hasFailed) = (true, true) }
        let body = Dialect.anthropic.error(
            status: error.status, type: "", code: error.clientCode(overflowPhrases: head.turn.overflowPhrases),
            parameter: nil, message: error.message.text)
        output += Array("event: error\ndata: \(body)\n\n".utf8)
    }

    private mutating func write(_ name: String, _ members: KeyValuePairs<StaticString, WireValue>) {
        guard !hasFailed else { return }
        var event = TypedEvent(name)
        for (name, value) in members { event.add(name, value) }
        event.write(to: &output)
    }
}
