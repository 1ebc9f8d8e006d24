@testable import Selection

extension PrefixIndex {
    /// A prompt in which each letter stands for 1000 tokens of one text. A `|` ends the opening of a conversation.
    func prompt(_ letters: String, owner: String = "alice", key: String? = nil, answer: PromptPrefixes.Answer = .unknown)
        -> PromptPrefixes
    {
        var builder = PromptPrefixes.Builder(for: self)
        builder.separate(by: owner)
        if let key { Array(key.utf8).withUnsafeBytes { builder.setKey($0) } }
        for letter in letters.utf8 {
            if letter == UInt8(ascii: "|") {
                builder.endOpening()
            } else {
                [UInt8](repeating: letter, count: 4000).withUnsafeBytes { builder.append($0) }
            }
        }
        return PromptPrefixes(builder, tokens: 1000 * letters.count { $0 != "|" }, answer: answer)
    }
}

extension WorkTracker {
    /// Runs a stream whose answer has 100 tokens and takes 2 s.
    func serve(_ prompt: PromptPrefixes, cached: Int? = nil, firstTokenSeconds: Double = 1, at seconds: Double = 900) {
        let request = begin(prompt, isStream: true, now: ChoiceCase.at(seconds))
        request.answerBegan(now: ChoiceCase.at(seconds + firstTokenSeconds))
        request.end(
            TrackedRequest.Usage(promptTokens: Int(prompt.tokens), cachedTokens: cached, answerTokens: 100),
            now: ChoiceCase.at(seconds + firstTokenSeconds + 2))
    }

    func cachedTokens(of prompt: PromptPrefixes) -> Double { outlook(for: prompt, now: 0).match.expectedTokens }
}
