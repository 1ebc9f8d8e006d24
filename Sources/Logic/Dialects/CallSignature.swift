import Base

/// Gemini's signature of a tool call, which it needs back in later turns.
///
/// Messages and Responses have no field for it, but their clients return a call's ID. So the ID carries it.
enum CallSignature {
    private static let marker = "__signed__"

    /// The ID that a client gets for a call of a chat completion. It has only the characters that Anthropic allows.
    static func signedID(_ id: String, of call: WireValue?) -> String {
        guard let signature = call?["extra_content"]?["google"]?["thought_signature"]?.text, !signature.isEmpty else {
            return id
        }
        return id + marker + Base64.encodeURL(Array(signature.utf8))
    }

    /// Separates what `signedID` has joined.
    static func split(_ id: WireValue?) -> (id: WireValue, signature: String?) {
        guard let id, id.encodedText?.contains(marker) == true,
            let text = id.text, let range = text.firstRange(of: marker)
        else { return (id ?? .null, nil) }
        guard let signature = Base64.decodeURL(String(text[range.upperBound...])) else { return (id, nil) }
        return (.string(String(text[..<range.lowerBound])), String(decoding: signature, as: UTF8.self))
    }

    /// A call of a chat with its signature, if it has one.
    static func adding(_ signature: String?, to call: WireValue) -> WireValue {
        guard let signature else { return call }
        return call.with("extra_content", .members(["google": .members(["thought_signature": .string(signature)])]))
    }
}
