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
        let messages = try members.required(.messages, "")
        guard messages.kind == .array else { throw MessagesValidationError(place: "messages", reason: "it must be a list") }
        let isEmpty = body[messages.value].dropFirst().first { !WireJSON.isSpace($0) } == UInt8(ascii: "]")
        guard !isEmpty else { throw MessagesValidationError(place: "messages", reason: "at least one message is required") }
        if requiresMaxTokens { _ = try members.required(.maxTokens, "") }
        try forEach(in: messages.value, of: body) { (index, message) throws(MessagesValidationError) in
            let members = try object(body, message, "messages.\(index)")
            guard try members.required(.role, "messages.\(index).").kind == .string else {
                throw MessagesValidationError(place: "messages.\(index).role", reason: "it must be a string")
            }
            // A system message may change only the effort.
            if members[.content] == nil, members[.outputConfig] != nil { return }
            try check(body, members.required(.content, "messages.\(index)."), "messages.\(index).content")
        }
    }

    /// - Parameter isResult: whether this is the content of a tool result, which cannot contain further results.
    private static func check(
        _ body: UnsafeRawBufferPointer, _ content: Member, _ place: String, isResult: Bool = false
    ) throws(MessagesValidationError) {
        if content.kind == .string { return }
        guard content.kind == .array else {
            throw MessagesValidationError(place: place, reason: "it must be a string or a list of blocks")
        }
        try forEach(in: content.value, of: body) { (index, element) throws(MessagesValidationError) in
            let block = try object(body, element, "\(place).\(index)")
            let type = body[try block.required(.type, "\(place).\(index).").value]
            if type.elementsEqual("\"text\"".utf8) {
                guard try block.required(.text, "\(place).\(index).").kind == .string else {
                    throw MessagesValidationError(place: "\(place).\(index).text", reason: "it must be a string")
                }
            } else if !isResult, type.elementsEqual("\"tool_result\"".utf8), let blockContent = block[.content] {
                try check(body, blockContent, "\(place).\(index).content", isResult: true)
            }
        }
    }

    private static func object(
        _ body: UnsafeRawBufferPointer, _ member: Member, _ place: String
    ) throws(MessagesValidationError) -> Members {
        guard member.kind == .object, let members = Members(body, member.value) else {
            throw MessagesValidationError(place: place, reason: "it must be an object")
        }
        return members
    }

    private static func forEach(
        in array: Range<Int>, of body: UnsafeRawBufferPointer, _ check: (Int, Member) throws(MessagesValidationError) -> Void
    ) throws(MessagesValidationError) {
        var (index, fault): (Int, MessagesValidationError?) = (0, nil)
        // The enclosing JSON has been validated.
        try? JSONScanner.array(body, in: array) { (value, kind) throws(JSONSyntaxError) in
            guard fault == nil else { return }
            do throws(MessagesValidationError) { try check(index, (kind, value)) } catch { fault = error }
            index += 1
        }
        if let fault { throw fault }
    }
}

private typealias Member = (kind: JSONKind, value: Range<Int>)

/// The object members that are checked here; null counts as absent.
private struct Members: JSONFieldVisitor {
    enum Name: String {
        case messages, role, content, type, text
        case maxTokens = "max_tokens"
        case outputConfig = "output_config"
    }

    private static let maxNameBytes = 13

    private let bytes: UnsafeRawBufferPointer
    private var found: [Name: Member] = [:]

    /// Returns nil for invalid JSON.
    init?(_ bytes: UnsafeRawBufferPointer, _ range: Range<Int>) {
        self.bytes = bytes
        guard (try? JSONScanner.object(bytes, in: range, visitor: &self)) != nil else { return nil }
    }

    subscript(_ name: Name) -> Member? { found[name] }

    /// - Parameter place: the object's path, with a trailing dot.
    func required(_ name: Name, _ place: String) throws(MessagesValidationError) -> Member {
        guard let member = found[name] else {
            throw MessagesValidationError(place: place + name.rawValue, reason: "Field required")
        }
        return member
    }

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard kind != .null, key.count <= Self.maxNameBytes, let name = Name(rawValue: JSONScanner.text(bytes, in: key))
        else { return }
        found[name] = (kind, value)
    }
}
