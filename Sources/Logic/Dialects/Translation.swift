import Base

/// A request that can be translated to chat completions.
package enum TranslatableRequest: UInt8, CaseIterable, Sendable {
    case message, tokenCount, response
}

/// A request translated to chat completions, for a server that lacks its original route.
package struct Translation {
    /// The body for `/v1/chat/completions`, with the model name unchanged.
    package var chat: WireValue
    /// Converts the server's response to the client's format.
    package var rewriter: any ResponseRewriter
    /// The parts that have a fallback translation if the server rejects the request.
    package var alternatives: Fallbacks = []

    /// - Parameter requestID: Used to derive the ids in the response.
    package static func of(
        _ root: WireValue, _ kind: TranslatableRequest, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(TranslationError) -> Translation {
        switch kind {
        case .message: try MessagesTranslation.of(root, requestID: requestID, server)
        case .tokenCount: try MessagesTranslation.counting(root, server)
        case .response: try ResponsesTranslation.of(root, requestID: requestID, server)
        }
    }
}

/// Estimates a prompt's tokens until the server counts them.
enum PromptEstimate {
    /// Tokens assumed for an embedded image or file, regardless of its size.
    private static let fileTokens = 1024

    static func tokens(in value: WireValue) -> Int { max(1, bytes(value) / 4) }

    /// What a member takes beside its name and value, and what a number or a word takes.
    private static let syntaxBytes = 4

    private static func bytes(_ value: WireValue) -> Int {
        switch value {
        case .string(let text): text.hasPrefix("data:") ? 4 * fileTokens : text.utf8.count
        case .encoded(let text): bytes(text)
        case .list(let items): items.indices.reduce(0) { $0 + bytes(items[$1]) }
        case .dictionary(let pairs):
            pairs.indices.reduce(0) { $0 + pairs[$1].name.utf8.count + bytes(pairs[$1].value) + syntaxBytes }
        case .slice(let slice): slice.totalSize(member: { $0 + syntaxBytes }, string: bytes, scalar: syntaxBytes)
        default: syntaxBytes
        }
    }

    private static func bytes(_ text: EncodedText) -> Int { text.starts(with: "data:") ? 4 * fileTokens : text.count }
}
