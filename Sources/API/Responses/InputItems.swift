import Base
import Globus

/// What goes into a response, as the responses route lists it: whole items, each with an id.
enum InputItems {
    /// - Parameters:
    ///   - input: of a request: a text, or items in any of the forms that the route takes.
    ///   - name: makes the ids of those that have none.
    static func of(_ input: WireValue?, name: String) -> [WireValue] {
        if let text = input?.text { return [message("user", .string(text), id: "msg_\(name)0")] }
        return (input?.items ?? []).enumerated().map { index, item in
            let type = item["type"]?.text ?? "message"
            let id = item["id"]?.text
            if type == "message" {
                return message(item["role"]?.text ?? "user", item["content"] ?? .list([]), id: id ?? "msg_\(name)\(index)")
            }
            let prefix = ["function_call": "fc", "function_call_output": "fco", "reasoning": "rs"][type] ?? "item"
            return item.with("id", .string(id ?? "\(prefix)_\(name)\(index)"))
        }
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

    /// A page of them (platform.openai.com/docs/api-reference/responses/input-items).
    ///
    /// - Parameters:
    ///   - arguments: `limit`, 1 to 100; `order`, `asc` or `desc`; `after`, the id of the last one seen.
    /// - Returns: nil where an argument is none of these.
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
