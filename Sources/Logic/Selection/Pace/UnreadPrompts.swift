/// The prompts that a server has been sent, and has not read yet.
///
/// A server reads in the order of arrival. So a position in the sequence of all tokens describes its progress, and a sign that one prompt is
/// read holds for all earlier ones. Between such signs the position advances by an estimated speed, but never past a stream, whose first token
/// will show the truth.
struct UnreadPrompts {
    /// A prompt's place in the sequence of all tokens.
    struct Prompt {
        let start: Double
        let end: Double
        let isStream: Bool
    }

    /// The prompts for which there is no sign yet, oldest first.
    private var unconfirmed: [Prompt] = []
    private var unconfirmedStreams = 0
    private var sentPosition = 0.0
    private var readPosition = 0.0
    private var answeredPosition = 0.0

    var tokens: Double { sentPosition - readPosition }
    /// The tokens that no answer has shown to be read. A poll shows only that the server has begun a prompt.
    var unansweredTokens: Double { sentPosition - answeredPosition }
    var unconfirmedCount: Int { unconfirmed.count }
    var hasUnconfirmedWholeAnswer: Bool { unconfirmed.count > unconfirmedStreams }
    /// All tokens before this position are known to be read.
    var confirmedPosition: Double { unconfirmed.first?.start ?? sentPosition }

    /// - Returns: the position of the prompt's end.
    mutating func append(tokens: Double, isStream: Bool) -> Double {
        let prompt = Prompt(start: sentPosition, end: sentPosition + max(tokens, 1), isStream: isStream)
        unconfirmed.append(prompt)
        if isStream { unconfirmedStreams += 1 }
        sentPosition = prompt.end
        return prompt.end
    }

    mutating func advance(byTokens tokens: Double) {
        let firstStream = unconfirmedStreams > 0 ? unconfirmed.first(where: \.isStream) : nil
        readPosition = max(readPosition, min(readPosition + tokens, firstStream?.end ?? sentPosition))
    }

    /// Records the first token or the end of the request whose prompt ends at a position.
    mutating func didAnswer(upTo position: Double) {
        answeredPosition = max(answeredPosition, position)
        confirm(upTo: position)
    }

    /// Records that all tokens up to a position are read.
    private mutating func confirm(upTo position: Double) {
        readPosition = max(readPosition, position)
        var count = 0
        while count < unconfirmed.count, unconfirmed[count].end <= position {
            if unconfirmed[count].isStream { unconfirmedStreams -= 1 }
            count += 1
        }
        if count > 0 { unconfirmed.removeFirst(count) }
    }

    /// Applies the server's own count of its queue: the newest prompts are those that wait.
    mutating func confirm(allButNewest waiting: Int) {
        if unconfirmed.count > waiting { confirm(upTo: unconfirmed[unconfirmed.count - waiting - 1].end) }
        if let first = unconfirmed.first, !first.isStream { readPosition = first.start }
    }
}
