import Base

/// A response's input as the Responses API lists it: complete items, each with an ID.
enum InputItems {
    /// - Parameters:
    ///   - input: a request's `input`: a string, or items in any form that the API accepts.
    ///   - makeID: generates a missing ID from the item's position and type.
    static func of(_ input: WireValue?, makeID: (Int, String) -> String) -> [WireValue] {
        if let text = input?.text { return [message("user", .string(text), id: makeID(0, "message"))] }
        return (input?.items ?? []).enumerated().map { index, item in
            let type = item["type"]?.text ?? "message"
            let id = item["id"]?.text
            if type == "message" {
                return message(item["role"]?.text ?? "user", item["content"] ?? .list([]), id: id ?? makeID(index, type))
            }
            return item.with("id", .string(id ?? makeID(index, type)))
        }
    }

    /// Items whose IDs refer to nothing.
    static func of(_ input: WireValue?, name: String) -> [WireValue] {
        of(input) { "\($1 == "message" ? "msg" : "item")_\(name)\($0)" }
    }

    private static func message(_ role: String, _ content: WireValue, id: String) -> WireValue {
        var content = content
        if let text = content.text {
            content = .list([
                role == "assistant"
                    ? .members(["type": .string("output_text"), "text": .string(text), "annotations": .list([])])
                    : .members(["type": .string("input_text"), "text": .string(text)])
            ])
        }
        return .members([
            "id": .string(id), "type": .string("message"), "role": .string(role), "status": .string("completed"),
            "content": content,
        ])
    }

    /// A page of items (platform.openai.com/docs/api-reference/responses/input-items).
    ///
    /// - Parameter arguments: `limit`, 1 to 100; `order`, `asc` or `desc`; `after`, the ID of the last item seen.
    /// - Returns: nil if an argument is invalid.
    static func page(_ items: [WireValue], _ arguments: [String: String]) -> WireValue? {
        guard let limit = Int(arguments["limit"] ?? "20"), (1...100).contains(limit),
            ["asc", "desc"].contains(arguments["order"] ?? "desc")
        else { return nil }
        var items = items
        if arguments["order"] != "asc" { items.reverse() }
        if let after = arguments["after"] {
            guard let index = items.firstIndex(where: { $0["id"]?.text == after }) else { return nil }
            items.removeFirst(index + 1)
        }
        let page = Array(items.prefix(limit))
        return .members([
            "object": .string("list"), "data": .list(page), "first_id": page.first?["id"] ?? .null,
            "last_id": page.last?["id"] ?? .null, "has_more": .bool(items.count > limit),
        ])
    }
}
