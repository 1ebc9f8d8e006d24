import Base
import Transport

/// A request put into chat completions, for a server that has not the route it came by.
struct Translation {
    /// JSON for `/v1/chat/completions`, the model's name as it was.
    var body: [UInt8]
    /// Makes the client's answer of the server's.
    var rewriter: any AnswerRewriter
    /// What of it could be said otherwise, should the server refuse it.
    var alternatives: LearnedRefusals.Kinds = []

    /// - Parameter requestID: names what the answer has to name.
    /// - Throws: `.unsupported` with what chat completions cannot say.
    static func of(
        _ root: WireValue, _ route: InferenceRoute, requestID: String, _ server: ServerTraits = ServerTraits()
    ) throws(RoutingFailure) -> Translation {
        switch route {
        case .messages: return try MessagesTranslation.of(root, requestID: requestID, server)
        case .countTokens: return try MessagesTranslation.counting(root, server)
        case .responses: return try ResponsesTranslation.of(root, requestID: requestID, server)
        default: throw RoutingFailure(.unsupported, status: 400, "\(route.path) cannot be put into chat completions")
        }
    }
}

/// Tokens of a prompt, roughly, until its server counts them.
enum PromptEstimate {
    /// Of an embedded image or file, whatever its size.
    private static let fileTokens = 1024

    static func tokens(in value: WireValue) -> Int { max(1, bytes(value) / 4) }

    private static func bytes(_ value: WireValue) -> Int {
        switch value {
        case .string(let text): text.utf8.starts(with: "data:".utf8) ? 4 * fileTokens : text.utf8.count
        case .list(let items): items.reduce(0) { $0 + bytes($1) }
        case .dictionary(let pairs): pairs.reduce(0) { $0 + bytes($1.key) + bytes($1.value) + 4 }
        default: 4
        }
    }
}
