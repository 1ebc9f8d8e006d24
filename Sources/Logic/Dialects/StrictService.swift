import Base

/// Rewrites a chat completions body for a service that refuses what inference servers take.
///
/// An edit that has helped is remembered for all users. So a malformed value is left as it is: its request must go on failing.
package enum StrictService {
    package static let edits: Fallbacks = [.limitName, .thoughts, .streamOptions, .unsignedCalls, .callIDs, .callSignatures]

    /// The words by which a refusal asks for an edit, in lower case.
    private static let requests: [(words: [String], edit: Fallbacks)] = [
        (["max_tokens", "max_completion_tokens"], .limitName), (["reasoning_content"], .thoughts),
        (["stream_options"], .streamOptions), (["thought_signature"], .unsignedCalls),
        (["tool call id", "length of 9"], .callIDs), (["extra_content"], .callSignatures),
    ]
    private static let thoughtFields: Set<String> = ["reasoning_content", "reasoning"]
    /// What Google documents for calls whose signature is not known.
    private static let placeholderSignature = "skip_thought_signature_validator"
    private static let callIDLength = 9

    /// - Parameter refusal: in lower case.
    package static func edits(askedBy refusal: String) -> Fallbacks {
        Fallbacks(requests.filter { $0.words.allSatisfy(refusal.contains) }.map(\.edit))
    }

    /// Nil if the edits change nothing.
    package static func apply(_ edits: Fallbacks, to chat: WireValue) -> WireValue? {
        var edited: WireValue?
        if edits.contains(.limitName), let limit = chat["max_tokens"]?.integer {
            let lowest = min(limit, chat["max_completion_tokens"]?.integer ?? limit)
            edited = chat.without(["max_tokens"]).with("max_completion_tokens", .integer(Int64(lowest)))
        }
        let asksOnlyForUsage = chat["stream_options"]?.pairs == [WirePair("include_usage", .bool(true))]
        if edits.contains(.streamOptions), asksOnlyForUsage, chat["stream"]?.truth == true {
            edited = (edited ?? chat).without(["stream_options"])
        }
        guard !edits.isDisjoint(with: [.thoughts, .unsignedCalls, .callIDs, .callSignatures]),
            let messages = chat["messages"]?.items
        else {
            return edited
        }
        let editedMessages = messages.map { apply(edits, toMessage: $0) }
        return editedMessages == messages ? edited : (edited ?? chat).with("messages", .list(editedMessages))
    }

    private static func apply(_ edits: Fallbacks, toMessage original: WireValue) -> WireValue {
        var message = original
        if edits.contains(.thoughts), message["role"]?.text == "assistant" {
            let thoughts = thoughtFields.filter { message[$0]?.isText == true }
            if !thoughts.isEmpty { message = message.without(thoughts) }
        }
        if edits.contains(.callIDs) { message = shorteningID("tool_call_id", in: message) }
        guard let originalCalls = message["tool_calls"]?.items, !originalCalls.isEmpty else { return message }
        var calls = originalCalls
        if edits.contains(.callIDs) { calls = calls.map { shorteningID("id", in: $0) } }
        if edits.contains(.callSignatures) { calls = calls.map { $0.without(["extra_content"]) } }
        // Only the first call of a turn has a signature.
        if edits.contains(.unsignedCalls), calls[0]["extra_content"] == nil {
            calls[0] = CallSignature.adding(placeholderSignature, to: calls[0])
        }
        return calls == originalCalls ? message : message.with("tool_calls", .list(calls))
    }

    /// An ID always gets the same replacement, so that a call keeps its result, and a conversation its cached prompt.
    private static func shorteningID(_ name: String, in object: WireValue) -> WireValue {
        guard let id = object[name]?.text else { return object }
        let isShort = id.count == callIDLength && id.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber) }
        if isShort { return object }
        // FNV-1a.
        let hash = id.utf8.reduce(0xCBF2_9CE4_8422_2325 as UInt64) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }
        let digits = String(repeating: "0", count: callIDLength) + String(hash, radix: 36)
        return object.with(name, .string(String(digits.suffix(callIDLength))))
    }
}
