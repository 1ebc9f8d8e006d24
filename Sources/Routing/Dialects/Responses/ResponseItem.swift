import Base

/// One item of a response's output while it is written.
struct ResponseItem {
    enum Kind: Equatable {
        case reasoning, message
        /// Of a tool, by the id that its answer names.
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
    /// Where it stands in the output.
    let index: Int
    /// Of a message or reasoning; the last one is written.
    var parts: [Part] = []
    /// Of a call.
    var arguments = ""
    var status = ResponseFrame.Status.inProgress

    /// What names it, and the part that is written, in events.
    var place: [WirePair] {
        let place = [WirePair("item_id", .string(id)), WirePair("output_index", .integer(Int64(index)))]
        return parts.isEmpty ? place : place + [WirePair("content_index", .integer(Int64(parts.count - 1)))]
    }

    var value: WireValue {
        let content = WireValue.list(parts.map(\.value))
        let status = WireValue.string(status.rawValue)
        switch kind {
        case .reasoning:
            return .members([
                "id": .string(id), "type": .string("reasoning"), "summary": .list([]), "content": content,
                "encrypted_content": .null, "status": status,
            ])
        case .message:
            return .members([
                "id": .string(id), "type": .string("message"), "role": .string("assistant"), "status": status,
                "content": content,
            ])
        case .call(let call, let tool): return tool.call(id: id, callID: call, arguments: arguments, status: status)
        }
    }
}
