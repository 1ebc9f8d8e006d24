import Base

/// Assembles a response from a chat completion, chunk by chunk, and records each step as an event. A non-streamed completion is one large chunk.
struct ResponseAssembler {
    private static let itemBytes = 256

    private(set) var frame: ResponseFrame
    /// Tools by the names that the model sees.
    private let tools: [String: ClientTool]
    var events: ResponseEvents
    private(set) var items: [ResponseItem] = []
    /// The index of the open message or reasoning item.
    private var current: Int?
    /// Item index of each tool call, by its index in the chat. Calls stay open until the end, because servers may interleave them.
    private var calls: [Int: Int] = [:]
    private var model: String?
    private var usage = WireValue.null
    private var finishReason: String?
    private(set) var hasStarted = false
    /// Approximate memory used, in bytes: the text plus per-item overhead.
    private(set) var bytes = 0

    init(_ frame: ResponseFrame, tools: [String: ClientTool] = [:], isStream: Bool) {
        self.frame = frame
        self.tools = tools
        events = ResponseEvents(isEnabled: isStream)
    }

    /// Whether the server has sent a finish reason.
    var isComplete: Bool { finishReason != nil }

    /// Consumes one chunk of a chat completion, or a complete one.
    mutating func take(_ chunk: WireValue) {
        // Azure's first chunk has an empty name.
        if model?.isEmpty ?? true { model = chunk["model"]?.text }
        begin()
        if let reported = chunk["usage"], reported.isObject { usage = ResponseFrame.usage(reported) }
        // Use the first choice. Only a stray field could have requested several.
        guard let choice = chunk["choices"]?.items?.first(where: { $0["index"]?.integer ?? 0 == 0 }) else { return }
        if let delta = choice["delta"] ?? choice["message"] {
            write(delta.reasoning, .reasoning)
            write(delta["content"]?.text, .text, logprobs: choice["logprobs"]?["content"]?.items ?? [])
            write(delta["refusal"]?.text, .refusal)
            for (position, call) in (delta["tool_calls"]?.items ?? []).enumerated() {
                takeCall(call, number: call["index"]?.integer ?? position)
            }
        }
        finishReason = choice["finish_reason"]?.text ?? finishReason
    }

    /// Consumes a piece that follows a chunk of its kind.
    mutating func take(_ piece: ChunkReader.Piece) {
        switch piece.kind {
        case .text: write(piece.text, .text)
        case .thought: write(piece.text, .reasoning)
        case .arguments(let number): if let index = calls[number ?? 0] { write(arguments: piece.text, index) }
        }
    }

    private mutating func begin() {
        guard !hasStarted else { return }
        hasStarted = true
        let object = frame.object(.inProgress, model: model)
        events.add("response.created", ["response": object])
        events.add("response.in_progress", ["response": object])
    }

    // MARK: Items

    private mutating func open(_ kind: ResponseItem.Kind) -> Int {
        let index = items.count
        let prefix =
            switch kind {
            case .reasoning: "rs"
            case .message: "msg"
            case .call(_, let tool): tool.idPrefix
            }
        items.append(ResponseItem(kind: kind, id: "\(prefix)_\(frame.name)\(index)", index: index, options: frame.reasoning))
        bytes += Self.itemBytes
        events.add("response.output_item.added", ["output_index": .integer(Int64(index)), "item": items[index].value])
        return index
    }

    private mutating func write(_ text: String?, _ part: ResponseItem.PartKind, logprobs: [WireValue] = []) {
        guard let text, !text.isEmpty else { return }
        let index = itemIndex(for: part)
        let last = items[index].parts.count - 1
        items[index].parts[last].text += text
        // As text they take a fifth of the memory.
        let logprobs = logprobs.map { WireJSON.buffer(of: ResponseFrame.logprob($0)).text }
        items[index].parts[last].logprobs += logprobs.map(WireValue.literal)
        bytes += text.utf8.count * (part == .reasoning ? 4 : 1) + logprobs.reduce(0) { $0 + $1.utf8.count + 64 }
        switch part {
        case .text:
            events.add(
                "response.output_text.delta", on: items[index],
                ["delta": .string(text), "logprobs": .list(logprobs.map(WireValue.literal))])
        case .refusal: events.add("response.refusal.delta", on: items[index], ["delta": .string(text)])
        case .reasoning:
            events.add("response.reasoning_text.delta", on: items[index], ["delta": .string(text)])
            addSummaryEvent("text.delta", index, "delta", .string(text))
        }
    }

    /// Servers make no summaries, so a client that asks for one gets the whole thought as that too.
    private mutating func addSummaryEvent(
        _ name: String, _ index: Int, _ member: StaticString, _ value: @autoclosure () -> WireValue
    ) {
        guard frame.reasoning.wantsSummary, items[index].kind == .reasoning else { return }
        events.add(
            "response.reasoning_summary_\(name)",
            [
                "item_id": .string(items[index].id), "output_index": .integer(Int64(index)), "summary_index": .integer(0),
                member: value(),
            ])
    }

    /// The index of the open item, after making sure that its last part is of this kind.
    private mutating func itemIndex(for part: ResponseItem.PartKind) -> Int {
        let kind: ResponseItem.Kind = part == .reasoning ? .reasoning : .message
        if let current, items[current].kind != kind { close(current, .completed) }
        let index = current ?? open(kind)
        current = index
        if items[index].parts.last?.kind != part {
            closePart(index)
            items[index].parts.append(ResponseItem.Part(kind: part))
            events.add(
                "response.content_part.added", on: items[index],
                ["part": items[index].parts[items[index].parts.count - 1].value])
            addSummaryEvent("part.added", index, "part", ResponseItem.summary(""))
            bytes += Self.itemBytes
        }
        return index
    }

    private mutating func takeCall(_ call: WireValue, number: Int) {
        let function = call["function"]
        let index = calls[number].flatMap { isNew(call, after: $0) ? nil : $0 } ?? openCall(call, number: number)
        guard let arguments = function?["arguments"]?.text, !arguments.isEmpty else { return }
        write(arguments: arguments, index)
    }

    /// Whether this starts a new call. Some servers give all calls the same index, so a name with a different id also starts one.
    private func isNew(_ call: WireValue, after index: Int) -> Bool {
        guard let id = call["id"]?.text, !id.isEmpty else { return false }
        return id != items[index].serversCallID && call["function"]?["name"]?.text?.isEmpty == false
    }

    private mutating func openCall(_ call: WireValue, number: Int) -> Int {
        if let current { close(current, .completed) }
        let name = call["function"]?["name"]?.text ?? ""
        let id = frame.turn.callIDs.claim(call["id"]?.text) ?? "call_\(frame.name)\(items.count)"
        let index = open(.call(id: CallSignature.signedID(id, of: call), tools[name] ?? ClientTool(name: name)))
        items[index].serversCallID = call["id"]?.text
        calls[number] = index
        return index
    }

    private mutating func write(arguments: String, _ index: Int) {
        items[index].arguments += arguments
        bytes += arguments.utf8.count
        // A custom tool's input can be extracted from the JSON only once that is complete.
        guard case .call(_, let tool) = items[index].kind, tool.form == .function else { return }
        events.add("response.function_call_arguments.delta", on: items[index], ["delta": .string(arguments)])
    }

    private mutating func closePart(_ index: Int) {
        guard let part = items[index].parts.last else { return }
        switch part.kind {
        case .text:
            events.add(
                "response.output_text.done", on: items[index],
                ["text": .string(part.text), "logprobs": .list(part.logprobs)])
        case .refusal: events.add("response.refusal.done", on: items[index], ["refusal": .string(part.text)])
        case .reasoning: events.add("response.reasoning_text.done", on: items[index], ["text": .string(part.text)])
        }
        events.add("response.content_part.done", on: items[index], ["part": part.value])
        addSummaryEvent("text.done", index, "text", .string(part.text))
        addSummaryEvent("part.done", index, "part", ResponseItem.summary(part.text))
    }

    private mutating func close(_ index: Int, _ status: ResponseFrame.Status) {
        // Servers send no arguments for a tool without parameters, but clients parse them as JSON.
        if case .call = items[index].kind, items[index].arguments.allSatisfy(\.isWhitespace) {
            write(arguments: "{}", index)
        }
        items[index].status = status
        if current == index { current = nil }
        switch items[index].kind {
        case .call(_, let tool) where tool.form == .function:
            events.add(
                "response.function_call_arguments.done", on: items[index],
                ["name": .string(tool.name), "arguments": .string(items[index].arguments)])
        case .call(_, let tool) where tool.form == .custom:
            let input = WireValue.string(ClientTool.input(items[index].arguments))
            events.add("response.custom_tool_call_input.delta", on: items[index], ["delta": input])
            events.add("response.custom_tool_call_input.done", on: items[index], ["input": input])
        case .call: break
        case .reasoning, .message: closePart(index)
        }
        events.add("response.output_item.done", ["output_index": .integer(Int64(index)), "item": items[index].value])
    }

    // MARK: Finishing

    /// The complete response, once the server has finished.
    ///
    /// - Parameter now: Seconds since 1970.
    mutating func finish(now: UInt64) -> WireValue {
        begin()
        if ["abort", "error"].contains(finishReason) { return fail("the server aborted its response") }
        // Clients expect a text part, even an empty one.
        if items.isEmpty { _ = itemIndex(for: .text) }
        let reason: String? =
            switch finishReason {
            case "length": "max_output_tokens"
            case "content_filter": "content_filter"
            default: isCallCut ? "max_output_tokens" : nil
            }
        let status: ResponseFrame.Status = reason == nil ? .completed : .incomplete
        // Only the last item was cut off by the limit.
        for item in items where item.status == .inProgress {
            close(item.index, item.index == items.count - 1 ? status : .completed)
        }
        let response = frame.object(
            status, model: model, output: items.map(\.value), usage: usage, reason: reason,
            endedAt: reason == nil ? now : nil)
        events.add("response.\(status.rawValue)", ["response": response])
        return response
    }

    /// Whether the limit has ended the response within the arguments of a call.
    private var isCallCut: Bool {
        guard let last = items.last, case .call = last.kind, let output = usage["output_tokens"]?.integer else {
            return false
        }
        return frame.turn.isAtLimit(input: usage["input_tokens"]?.integer ?? 0, output: output)
            && !ArgumentsProgress.isComplete(last.arguments)
    }

    /// The response marked as failed, with its partial output.
    /// - Parameter reason: the node's own code for it.
    mutating func fail(_ message: String, code: String = "server_error", reason: String = "upstream_error") -> WireValue {
        begin()
        for index in items.indices where items[index].status == .inProgress { items[index].status = .incomplete }
        let error = WireValue.members(["code": .string(code), "message": .string(message), "reason": .string(reason)])
        let response = frame.object(.failed, model: model, output: items.map(\.value), usage: usage, error: error)
        events.add("response.failed", ["response": response])
        return response
    }
}

/// One item of a response's output while it is being generated.
struct ResponseItem {
    enum Kind: Equatable {
        case reasoning, message
        /// A tool call, with the id that its output refers to.
        case call(id: String, ClientTool)
    }

    enum PartKind { case text, refusal, reasoning }

    struct Part {
        let kind: PartKind
        var text = ""
        var logprobs: [WireValue] = []

        var value: WireValue {
            switch kind {
            case .text:
                .members([
                    "type": .string("output_text"), "text": .string(text), "annotations": .list([]),
                    "logprobs": .list(logprobs),
                ])
            case .refusal: .members(["type": .string("refusal"), "refusal": .string(text)])
            case .reasoning: .members(["type": .string("reasoning_text"), "text": .string(text)])
            }
        }
    }

    let kind: Kind
    let id: String
    /// The position in the output.
    let index: Int
    let options: ReasoningOptions
    /// The parts of a message or reasoning item; the last one is open.
    var parts: [Part] = []
    /// The arguments of a call.
    var arguments = ""
    /// The ID that the server gave a call. The client gets another if the conversation already has it.
    var serversCallID: String?
    var status = ResponseFrame.Status.inProgress

    /// Adds the members that identify this item and its open part.
    func addLocation(to event: inout TypedEvent) {
        event.add("item_id", .string(id))
        event.add("output_index", .integer(Int64(index)))
        if !parts.isEmpty { event.add("content_index", .integer(Int64(parts.count - 1))) }
    }

    static func summary(_ text: String) -> WireValue { .members(["type": .string("summary_text"), "text": .string(text)]) }

    var value: WireValue {
        let content = WireValue.list(parts.map(\.value))
        let status = WireValue.string(status.rawValue)
        switch kind {
        case .reasoning:
            let item = WireValue.members([
                "id": .string(id), "type": .string("reasoning"),
                "summary": .list(options.wantsSummary ? parts.map { Self.summary($0.text) } : []), "content": content,
                "status": status,
            ])
            guard options.wantsToken, let thought = parts.first?.text else { return item }
            return item.with("encrypted_content", .string(Thought.token(thought)))
        case .message:
            return .members([
                "id": .string(id), "type": .string("message"), "role": .string("assistant"), "status": status,
                "content": content,
            ])
        case .call(let call, let tool): return tool.call(id: id, callID: call, arguments: arguments, status: status)
        }
    }
}

/// Writes the events of a response's stream, numbered from 0.
struct ResponseEvents {
    /// Whether events are recorded; false for a non-streamed response.
    let isEnabled: Bool
    private var bytes: [UInt8] = []
    private var next: Int64 = 0

    init(isEnabled: Bool) { self.isEnabled = isEnabled }

    /// - Parameter item: The item that the event refers to; nil if it refers to the response or contains the whole item.
    mutating func add(
        _ type: String, on item: ResponseItem? = nil, _ members: @autoclosure () -> KeyValuePairs<StaticString, WireValue>
    ) {
        guard isEnabled else { return }
        var event = TypedEvent(type)
        event.add("sequence_number", .integer(next))
        next += 1
        item?.addLocation(to: &event)
        for (name, value) in members() { event.add(name, value) }
        event.write(to: &bytes)
    }

    /// Returns and clears the events written since the last call.
    mutating func take() -> [UInt8] {
        defer { bytes = [] }
        return bytes
    }
}
