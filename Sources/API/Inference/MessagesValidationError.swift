import Base

/// A missing or malformed required field in a request to Anthropic's Messages API. Null counts as absent.
///
/// The node checks these itself because llama.cpp returns 500 for a request without messages, which would count against its site. All other
/// validation is left to the servers.
package struct MessagesValidationError: Error {
    /// The field's path in Anthropic's notation: `messages.0.content`.
    package var place: String
    package var reason: String

    /// - Parameter requiresMaxTokens: whether `max_tokens` is required.
    package static func check(_ request: JSONSlice, requiresMaxTokens: Bool) throws(MessagesValidationError) {
        let messages = try required("messages", in: request)
        guard messages.isArray else { throw MessagesValidationError(place: "messages", reason: "it must be a list") }
        guard !messages.isEmpty else {
            throw MessagesValidationError(place: "messages", reason: "at least one message is required")
        }
        if requiresMaxTokens { _ = try required("max_tokens", in: request) }
        try forEachObject(in: messages, named: "messages") { (message) throws(MessagesValidationError) in
            try requireString("role", in: message)
            // A system message may change only the effort.
            if message["output_config"] != nil, message["content"] == nil { return }
            try check(content: required("content", in: message))
        }
    }

    /// - Parameter isResult: whether this is the content of a tool result, which cannot contain further results.
    private static func check(content: JSONSlice, isResult: Bool = false) throws(MessagesValidationError) {
        if content.isString { return }
        guard content.isArray else {
            throw MessagesValidationError(place: "content", reason: "it must be a string or a list of blocks")
        }
        try forEachObject(in: content, named: "content") { (block) throws(MessagesValidationError) in
            let type = try required("type", in: block)
            if type.isString("text") {
                try requireString("text", in: block)
            } else if !isResult, type.isString("tool_result"), let blockContent = block["content"] {
                try check(content: blockContent, isResult: true)
            }
        }
    }

    private static func required(_ name: String, in object: JSONSlice) throws(MessagesValidationError) -> JSONSlice {
        guard let member = object[name] else { throw MessagesValidationError(place: name, reason: "Field required") }
        return member
    }

    private static func requireString(_ name: String, in object: JSONSlice) throws(MessagesValidationError) {
        guard try required(name, in: object).isString else {
            throw MessagesValidationError(place: name, reason: "it must be a string")
        }
    }

    /// - Parameter check: names places within the element. This puts the element's own place before them.
    private static func forEachObject(
        in list: JSONSlice, named name: String, _ check: (JSONSlice) throws(MessagesValidationError) -> Void
    ) throws(MessagesValidationError) {
        for (index, element) in list.enumerated() {
            guard element.isObject else {
                throw MessagesValidationError(place: "\(name).\(index)", reason: "it must be an object")
            }
            do { try check(element) } catch {
                throw MessagesValidationError(place: "\(name).\(index).\(error.place)", reason: error.reason)
            }
        }
    }
}
