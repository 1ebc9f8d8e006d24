import Base

/// Puts a response together of what a chat completion says, piece by piece, and writes each step down as an event. A whole answer is
/// one large piece.
struct ResponseAssembly {
    private static let itemBytes = 256

    let frame: ResponseFrame
    /// Tools by the names that the model has for them.
    private let tools: [String: ClientTool]
    var events: ResponseEvents
    private(set) var items: [ResponseItem] = []
    /// The message or the reasoning that is being written.
    private var current: Int?
    /// Where the calls of tools stand, by their number in the chat. They stay open to the end: servers may write several at once.
    private var calls: [Int: Int] = [:]
    private var model: String?
    private var usage = WireValue.null
    private var finishReason: String?
    private var hasBegun = false
    /// Of text, and of what it takes to keep it.
    private(set) var bytes = 0

    init(_ frame: ResponseFrame, tools: [String: ClientTool] = [:], isStream: Bool) {
        self.frame = frame
        self.tools = tools
        events = ResponseEvents(areWanted: isStream)
    }

    /// The server has said why it ended.
    var isWhole: Bool { finishReason != nil }

    /// Takes a chunk of a chat completion, or all of one.
    mutating func take(_ chunk: WireValue) {
        if model == nil { model = chunk["model"]?.text }
        begin()
        if let told = chunk["usage"], told.pairs != nil { usage = ResponseFrame.usage(told) }
        // Of several answers, which only a stray field could have asked for, the first is the response.
        guard let choice = chunk["choices"]?.items?.first(where: { $0["index"]?.integer ?? 0 == 0 }) else { return }
        if let said = choice["delta"] ?? choice["message"] {
            write(said["reasoning_content"]?.text ?? said["reasoning"]?.text, .reasoning)
            write(said["content"]?.text, .text, logprobs: choice["logprobs"]?["content"]?.items ?? [])
            write(said["refusal"]?.text, .refusal)
            for (position, call) in (said["tool_calls"]?.items ?? []).enumerated() {
                takeCall(call, number: call["index"]?.integer ?? position)
            }
        }
        finishReason = choice["finish_reason"]?.text ?? finishReason
    }

    private mutating func begin() {
        guard !hasBegun else { return }
        hasBegun = true
        let object = frame.object(.inProgress, model: model)
        events.add("created", ["response": object])
        events.add("in_progress", ["response": object])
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
        items.append(ResponseItem(kind: kind, id: "\(prefix)_\(frame.name)\(index)", index: index))
        bytes += Self.itemBytes
        events.add("output_item.added", ["output_index": .integer(Int64(index)), "item": items[index].value])
        return index
    }

    private mutating func write(_ text: String?, _ part: ResponseItem.PartKind, logprobs: [WireValue] = []) {
        guard let text, !text.isEmpty else { return }
        let index = place(for: part)
        let last = items[index].parts.count - 1
        items[index].parts[last].text += text
        items[index].parts[last].logprobs += logprobs
        bytes += text.utf8.count + logprobs.count * Self.itemBytes
        switch part {
        case .text: events.add("output_text.delta", on: items[index], ["delta": .string(text), "logprobs": .list(logprobs)])
        case .refusal: events.add("refusal.delta", on: items[index], ["delta": .string(text)])
        case .reasoning: events.add("reasoning_text.delta", on: items[index], ["delta": .string(text)])
        }
    }

    /// The item that is written, with a part of this kind as its last.
    private mutating func place(for part: ResponseItem.PartKind) -> Int {
        let kind: ResponseItem.Kind = part == .reasoning ? .reasoning : .message
        if let current, items[current].kind != kind { close(current, .completed) }
        let index = current ?? open(kind)
        current = index
        if items[index].parts.last?.kind != part {
            closePart(index)
            items[index].parts.append(ResponseItem.Part(kind: part))
            events.add(
                "content_part.added", on: items[index], ["part": items[index].parts[items[index].parts.count - 1].value])
        }
        return index
    }

    private mutating func takeCall(_ call: WireValue, number: Int) {
        let function = call["function"]
        let index = calls[number].flatMap { isNew(call, after: $0) ? nil : $0 } ?? openCall(call, number: number)
        guard let arguments = function?["arguments"]?.text, !arguments.isEmpty else { return }
        write(arguments: arguments, index)
    }

    /// Some servers number all calls alike: a name with another id begins one, too.
    private func isNew(_ call: WireValue, after index: Int) -> Bool {
        guard case .call(let known, _) = items[index].kind, let id = call["id"]?.text, !id.isEmpty else { return false }
        return id != known && call["function"]?["name"]?.text?.isEmpty == false
    }

    private mutating func openCall(_ call: WireValue, number: Int) -> Int {
        if let current { close(current, .completed) }
        let name = call["function"]?["name"]?.text ?? ""
        let index = open(
            .call(id: call["id"]?.text ?? "call_\(frame.name)\(items.count)", tools[name] ?? ClientTool(name: name)))
        calls[number] = index
        return index
    }

    private mutating func write(arguments: String, _ index: Int) {
        items[index].arguments += arguments
        bytes += arguments.utf8.count
        // What stands in JSON is for a custom tool only once it is whole.
        guard case .call(_, let tool) = items[index].kind, tool.form == .function else { return }
        events.add("function_call_arguments.delta", on: items[index], ["delta": .string(arguments)])
    }

    private mutating func closePart(_ index: Int) {
        guard let part = items[index].parts.last else { return }
        switch part.kind {
        case .text:
            events.add("output_text.done", on: items[index], ["text": .string(part.text), "logprobs": .list(part.logprobs)])
        case .refusal: events.add("refusal.done", on: items[index], ["refusal": .string(part.text)])
        case .reasoning: events.add("reasoning_text.done", on: items[index], ["text": .string(part.text)])
        }
        events.add("content_part.done", on: items[index], ["part": part.value])
    }

    private mutating func close(_ index: Int, _ status: ResponseFrame.Status) {
        // Servers write nothing for a tool without parameters, and clients parse what they get.
        if case .call = items[index].kind, items[index].arguments.allSatisfy(\.isWhitespace) {
            write(arguments: "{}", index)
        }
        items[index].status = status
        if current == index { current = nil }
        switch items[index].kind {
        case .call(_, let tool) where tool.form == .function:
            events.add(
                "function_call_arguments.done", on: items[index],
                ["name": .string(tool.name), "arguments": .string(items[index].arguments)])
        case .call(_, let tool) where tool.form == .custom:
            let input = WireValue.string(ClientTool.input(items[index].arguments))
            events.add("custom_tool_call_input.delta", on: items[index], ["delta": input])
            events.add("custom_tool_call_input.done", on: items[index], ["input": input])
        case .call: break
        case .reasoning, .message: closePart(index)
        }
        events.add("output_item.done", ["output_index": .integer(Int64(index)), "item": items[index].value])
    }

    // MARK: The end

    /// The whole response, once the server has ended.
    ///
    /// - Parameter now: seconds since 1970.
    mutating func finish(now: UInt64) -> WireValue {
        begin()
        if ["abort", "error"].contains(finishReason) { return fail("the server aborted its answer") }
        // Who asks for a response's text finds one, be it empty.
        if items.isEmpty { _ = place(for: .text) }
        let reason: String? =
            switch finishReason {
            case "length": "max_output_tokens"
            case "content_filter": "content_filter"
            default: nil
            }
        let status: ResponseFrame.Status = reason == nil ? .completed : .incomplete
        // What was written when the limit was met is the last item.
        for item in items where item.status == .inProgress {
            close(item.index, item.index == items.count - 1 ? status : .completed)
        }
        let response = frame.object(
            status, model: model, output: items.map(\.value), usage: usage, reason: reason,
            endedAt: reason == nil ? now : nil)
        events.add(status.rawValue, ["response": response])
        return response
    }

    /// The response as one that has failed, with what there is of it.
    mutating func fail(_ message: String, code: String = "server_error") -> WireValue {
        begin()
        for index in items.indices where items[index].status == .inProgress { items[index].status = .incomplete }
        let error = WireValue.members(["code": .string(code), "message": .string(message)])
        let response = frame.object(.failed, model: model, output: items.map(\.value), usage: usage, error: error)
        events.add("failed", ["response": response])
        return response
    }
}
