import Base
import Dialects
import Gossip
import Selection
import Transport

/// The positions at which a chat completion's body is edited so that another site continues its response. Computed once, before any break.
struct ResumePlan {
    /// The offset after the body's opening brace.
    private let start: Int
    /// The offset of the closing bracket of `messages`.
    private let messagesEnd: Int
    /// Values of `max_tokens` and `max_completion_tokens`.
    private let limits: [(range: Range<Int>, tokens: Int)]
    /// The range of such a value that is null.
    private let noLimit: Range<Int>?
    /// The response's token limit; nil if the request has none.
    let limit: Int?
    /// Whether the response ends with a usage event.
    let wantsUsage: Bool
    /// Whether the client asks for the usage so far in every event.
    let wantsRunningUsage: Bool
    /// The edit that makes vLLM and SGLang report that. Their events may hold several tokens, so counting events would miscount what is left.
    let countingSplice: BodySplice

    /// Fields that prevent continuation: they ask for more than plain text, or mean something different for the rest of a response than for all
    /// of it. Each is allowed if it is null, false or empty.
    static let unresumableFields: Set<String> = [
        "tools", "functions", "response_format", "logprobs", "top_logprobs", "prompt_logprobs", "guided_json",
        "guided_regex",
        "guided_choice", "guided_grammar", "structured_outputs", "structural_tag", "grammar", "json_schema", "regex", "ebnf",
        "audio", "modalities", "best_of", "use_beam_search", "min_tokens", "n_predict", "echo", "prediction",
    ]
    /// Fields that a continuation adds, and that the request must therefore not contain at all.
    static let addedFields: Set<String> = ["continue_final_message", "add_generation_prompt"]

    /// Fails if the response could not be continued elsewhere: more than one choice, or an unsupported field.
    init?(_ body: UnsafeRawBufferPointer) {
        var fields = Fields(bytes: body)
        guard (try? JSONScanner.object(body, visitor: &fields)) != nil, fields.isResumable, let messages = fields.messages,
            let brace = body.firstIndex(of: UInt8(ascii: "{"))
        else { return nil }
        start = brace + 1
        messagesEnd = messages.upperBound - 1
        limits = fields.limits
        noLimit = fields.noLimit
        limit = fields.limits.map(\.tokens).max()
        wantsUsage = fields.wantsUsage
        wantsRunningUsage = fields.wantsUsage && fields.wantsRunningUsage
        let given = fields.options.flatMap { try? WireJSON.parse(Array(body[$0])) }
        let options = (given?.pairs == nil ? nil : given) ?? .members([:])
        let counting = options.with("include_usage", .bool(true)).with("continuous_usage_stats", .bool(true)).json
        countingSplice =
            fields.options.map { BodySplice($0, counting) }
            ?? BodySplice(start..<start, Array(#""stream_options":"#.utf8) + counting + [UInt8(ascii: ",")])
    }

    /// Whether a body ends with an assistant message to continue.
    static func isContinuation(_ body: UnsafeRawBufferPointer) -> Bool {
        var fields = Fields(bytes: body)
        return (try? JSONScanner.object(body, visitor: &fields)) != nil && fields.endsWithAssistant
    }

    /// - Parameters:
    ///   - text: The delivered text, JSON-escaped and without quotes.
    ///   - tokens: Its token count.
    ///   - tokenCap: An additional cap on the tokens requested; nil applies only what remains of the request's limit.
    func splices(text: [UInt8], tokens: Int, style: PrefixStyle, tokenCap: Int? = nil) -> [BodySplice] {
        var splices: [BodySplice] = []
        var flags = ""
        if !text.isEmpty {
            if style == .fields { flags += #""continue_final_message":true,"add_generation_prompt":false,"# }
            var message = Array(#",{"role":"assistant","content":""#.utf8)
            message += text
            message += Array(#""}"#.utf8)
            splices.append(BodySplice(messagesEnd..<messagesEnd, message))
        }
        if limits.isEmpty, let tokenCap {
            if let noLimit {
                splices.append(BodySplice(noLimit, Array("\(tokenCap)".utf8)))
            } else {
                flags += "\"max_tokens\":\(tokenCap),"
            }
        }
        if !flags.isEmpty { splices.append(BodySplice(at: start, flags)) }
        for limit in limits {
            let left = min(max(limit.tokens - tokens, 1), tokenCap ?? .max)
            splices.append(BodySplice(limit.range, Array("\(left)".utf8)))
        }
        return splices.sorted { $0.range.lowerBound < $1.range.lowerBound }
    }
}

private struct Fields: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var isResumable = true
    var messages: Range<Int>?
    /// Whether the last message is an assistant message to continue.
    var endsWithAssistant = false
    var limits: [(range: Range<Int>, tokens: Int)] = []
    /// The range of a token limit that is null.
    var noLimit: Range<Int>?
    /// The value of `stream_options`, which may be null.
    var options: Range<Int>?
    var wantsUsage = false
    var wantsRunningUsage = false
    /// The longest name has 26 letters, each at most six bytes as an escape.
    static let longestKey = 26 * 6
    static let emptyValues: Set<String> = ["false", "[]", "{}"]

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        // Decode only short keys; longer ones cannot be fields of interest.
        guard key.count <= Self.longestKey else { return }
        let name = JSONScanner.text(bytes, in: key)
        // The added field would be a duplicate.
        if ResumePlan.addedFields.contains(name) { isResumable = false }
        if name == "stream_options" { options = value }
        if kind == .null {
            if name == "max_tokens" || name == "max_completion_tokens" { noLimit = value }
            return
        }
        switch name {
        case "messages":
            // A duplicate field, or one that a message cannot be appended to.
            guard messages == nil, kind == .array else { return isResumable = false }
            messages = value
            switch try lastIsAssistants(value) {
            case .some(let isAssistants): endsWithAssistant = isAssistants
            case .none: isResumable = false
            }
            if endsWithAssistant { isResumable = false }
        case "max_tokens", "max_completion_tokens":
            guard kind == .number, let tokens = Int(text(value)), tokens > 0 else { return isResumable = false }
            limits.append((value, tokens))
        case "n": if text(value) != "1" { isResumable = false }
        case "stream_options":
            var options = Options(bytes: bytes)
            if kind == .object { try JSONScanner.object(bytes, in: value, visitor: &options) }
            (wantsUsage, wantsRunningUsage) = (options.wantsUsage, options.wantsRunningUsage)
        default:
            if ResumePlan.unresumableFields.contains(name), !Self.emptyValues.contains(text(value)) { isResumable = false }
        }
    }

    private func text(_ range: Range<Int>) -> String { String(decoding: bytes[range].prefix(64), as: UTF8.self) }

    /// Whether the last message is the assistant's; nil if there is no message.
    private func lastIsAssistants(_ messages: Range<Int>) throws(JSONSyntaxError) -> Bool? {
        var last: Range<Int>?
        try JSONScanner.array(bytes, in: messages) { (range, kind) throws(JSONSyntaxError) in
            last = kind == .object ? range : nil
        }
        guard let last else { return nil }
        var role = Role(bytes: bytes)
        try JSONScanner.object(bytes, in: last, visitor: &role)
        return role.isAssistant
    }
}

private struct Role: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var isAssistant = false

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard kind == .string, key.count <= 32, value.count <= 128, JSONScanner.text(bytes, in: key) == "role" else {
            return
        }
        isAssistant = JSONScanner.text(bytes, in: (value.lowerBound + 1)..<(value.upperBound - 1)) == "assistant"
    }
}

private struct Options: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var wantsUsage = false
    var wantsRunningUsage = false

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard kind == .bool, key.count <= 256 else { return }
        let isSet = bytes[value.lowerBound] == UInt8(ascii: "t")
        switch JSONScanner.text(bytes, in: key) {
        case "include_usage": wantsUsage = isSet
        case "continuous_usage_stats": wantsRunningUsage = isSet
        default: break
        }
    }
}

extension Variant {
    /// Whether another variant is the same model as far as is known, so that one may continue the other's output.
    func isSame(as other: Variant) -> Bool {
        id == other.id && Weights(of: self, at: "").compared(to: Weights(of: other, at: "")) != .different
    }
}
