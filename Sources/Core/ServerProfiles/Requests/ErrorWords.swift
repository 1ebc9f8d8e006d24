import Dialects

/// The words by which a kind of server says what is wrong.
package struct ErrorWords: Sendable {
    /// The prompt is longer than the context.
    package var promptTooLong: [StaticString] = []
    /// The request is at fault, although the status is 500.
    package var badRequest: [StaticString] = []
    /// The model takes no images. In lower case.
    package var noImages: [String] = []
    /// The model cannot think, and takes no effort. In lower case.
    package var noThinking: [String] = []
    /// Statuses below 500 for a failure of the server itself.
    package var failureStatuses: [Int] = []

    // What a server lacks is remembered for all users. Errors may quote the request, so these match a message from its start.

    package var lacksModel: @Sendable (_ message: String) -> Bool = { _ in false }
    package var lacksToolParser: @Sendable (_ message: String) -> Bool = { _ in false }

    /// The words of all kinds together. Gateways, tasks and other nodes relay errors without saying whose they are.
    package static let all: ErrorWords = {
        let kinds = ServerKinds.all.map(\.errors) + [OtherServer().errors]
        return ErrorWords(
            promptTooLong: kinds.flatMap(\.promptTooLong), badRequest: kinds.flatMap(\.badRequest),
            noImages: kinds.flatMap(\.noImages), noThinking: kinds.flatMap(\.noThinking),
            failureStatuses: kinds.flatMap(\.failureStatuses),
            lacksModel: { message in kinds.contains { $0.lacksModel(message) } },
            lacksToolParser: { message in kinds.contains { $0.lacksToolParser(message) } })
    }()
}

extension ContextOverflow {
    /// Whether an error says so, in the words of any known server.
    package static func isReported(status: Int, _ body: [UInt8]) -> Bool {
        isReported(status: status, body, serverPhrases: ErrorWords.all.promptTooLong)
    }
}

extension Dialect {
    /// Converts the error of any known server, or of another node, to this dialect.
    package func reshaped(_ body: [UInt8], status: Int) -> [UInt8] {
        reshaped(body, status: status, overflowPhrases: ErrorWords.all.promptTooLong)
    }
}
