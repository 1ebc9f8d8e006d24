import Base

/// A request that can be translated to chat completions.
package enum TranslatableRequest {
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

    private static func bytes(_ value: WireValue) -> Int {
        switch value {
        case .string(let text): text.utf8.starts(with: "data:".utf8) ? 4 * fileTokens : text.utf8.count
        case .encoded(let text): text.starts(with: "data:") ? 4 * fileTokens : text.count
        case .list(let items): items.reduce(0) { $0 + bytes($1) }
        case .dictionary(let pairs): pairs.reduce(0) { $0 + bytes($1.key) + bytes($1.value) + 4 }
        default: 4
        }
    }
}
