import Base
import Routing
import Transport

/// A missing or malformed required field in a request to Anthropic's Messages API.
///
/// The node checks these itself because llama.cpp returns 500 for a request without messages, which would count against its site. All other
/// validation is left to the servers.
package struct MessagesValidationError: Error {
    /// The field's path in Anthropic's notation: `messages.0.content`.
    package var place: String
    package var reason: String

    /// - Parameters:
    ///   - body: invalid JSON passes here; the body scan reports it with its offset.
    ///   - requiresMaxTokens: whether `max_tokens` is required.
    package static func check(_ body: UnsafeRawBufferPointer, requiresMaxTokens: Bool) throws(MessagesValidationError) {
        guard let members = Members(body, 0..<body.count) else { return }
        let messages = try required(members.messages, "messages")
        guard messages.kind == .array else { throw MessagesValidationError(place: "messages", reason: "it must be a list") }
        let isEmpty = body[messages.value].dropFirst().first { !WireJSON.isSpace($0) } == UInt8(ascii: "]")
        guard !isEmpty else { throw MessagesValidationError(place: "messages", reason: "at least one message is required") }
        if requiresMaxTokens { _ = try required(members.maxTokens, "max_tokens") }
        try forEachObject(in: messages, named: "messages", of: body) { (message) throws(MessagesValidationError) in
            try requireString(message.role, "role")
            // A system message may change only the effort.
            if message.content == nil, message.outputConfig != nil { return }
            try check(content: required(message.content, "content"), of: body)
        }
    }

    /// - Parameter isResult: whether this is the content of a tool result, which cannot contain further results.
    private static func check(content: Member, of body: UnsafeRawBufferPointer, isResult: Bool = false)
        throws(MessagesValidationError)
    {
        if content.kind == .string { return }
        guard content.kind == .array else {
            throw MessagesValidationError(place: "content", reason: "it must be a string or a list of blocks")
        }
        try forEachObject(in: content, named: "content", of: body) { (block) throws(MessagesValidationError) in
            let type = body[try required(block.type, "type").value]
            if type.elementsEqual("\"text\"".utf8) {
                try requireString(block.text, "text")
            } else if !isResult, type.elementsEqual("\"tool_result\"".utf8), let blockContent = block.content {
                try check(content: blockContent, of: body, isResult: true)
            }
        }
    }

    private static func required(_ member: Member?, _ name: String) throws(MessagesValidationError) -> Member {
        guard let member else { throw MessagesValidationError(place: name, reason: "Field required") }
        return member
    }

    private static func requireString(_ member: Member?, _ name: String) throws(MessagesValidationError) {
        guard try required(member, name).kind == .string else {
            throw MessagesValidationError(place: name, reason: "it must be a string")
        }
    }

    /// - Parameter check: names places within the element. This puts the element's own place before them.
    private static func forEachObject(
        in list: Member, named name: String, of body: UnsafeRawBufferPointer,
        _ check: (Members) throws(MessagesValidationError) -> Void
    ) throws(MessagesValidationError) {
        var index = 0
        var fault: MessagesValidationError?
        // The enclosing JSON has been validated.
        try? JSONScanner.array(body, in: list.value) { (element, _) throws(JSONSyntaxError) in
            guard fault == nil else { return }
            guard let members = Members(body, element) else {
                fault = MessagesValidationError(place: "\(name).\(index)", reason: "it must be an object")
                return
            }
            do throws(MessagesValidationError) { try check(members) } catch {
                fault = MessagesValidationError(place: "\(name).\(index).\(error.place)", reason: error.reason)
            }
            index += 1
        }
        if let fault { throw fault }
    }
}

private typealias Member = (kind: JSONKind, value: Range<Int>)

/// The object members that are checked here; null counts as absent.
private struct Members: JSONFieldVisitor {
    private static let maxNameBytes = 13

    private let bytes: UnsafeRawBufferPointer
    private(set) var messages, maxTokens, role, content, outputConfig, type, text: Member?

    /// Returns nil unless the range holds a valid object.
    init?(_ bytes: UnsafeRawBufferPointer, _ range: Range<Int>) {
        self.bytes = bytes
        guard (try? JSONScanner.object(bytes, in: range, visitor: &self)) != nil else { return nil }
    }

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard kind != .null, key.count <= Self.maxNameBytes else { return }
        switch JSONScanner.text(bytes, in: key) {
        case "type": type = (kind, value)
        case "content": content = (kind, value)
        case "role": role = (kind, value)
        case "text": text = (kind, value)
        case "messages": messages = (kind, value)
        case "max_tokens": maxTokens = (kind, value)
        case "output_config": outputConfig = (kind, value)
        default: break
        }
    }
}
