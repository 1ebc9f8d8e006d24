import Base

/// Puts the results of tool calls directly after their message, as chat completions demand.
///
/// The Responses API has an item for each call, and allows anything between them and their results. What the assistant says there joins its
/// message, and what others say follows the results.
enum ToolTurns {
    private struct Turn {
        let message: WireValue
        var continuations: [WireValue] = []
        var results: [WireValue] = []
        /// The position of the last result of its calls in the conversation.
        var end = 0

        var joinedMessage: WireValue {
            guard !continuations.isEmpty else { return message }
            var content = MergedContent(message["content"] ?? .null)
            for next in continuations { content.append(next["content"] ?? .null) }
            let all = [message] + continuations
            let joined = message.with("content", content.value).with("tool_calls", .list(all.flatMap(ToolTurns.calls)))
            return Thought.members(all.compactMap(\.reasoning).joined(separator: "\n")).reduce(joined) {
                $0.with($1.name, $1.value)
            }
        }
    }

    static func joined(_ messages: [WireValue]) -> [WireValue] {
        let results = resultPositions(in: messages)
        let claimed = Set(results.values.joined())
        var turns: [Turn] = []
        for (position, message) in messages.enumerated() where !claimed.contains(position) {
            if message["role"]?.text == "assistant", position < turns.last?.end ?? 0 {
                turns[turns.count - 1].continuations.append(message)
            } else {
                turns.append(Turn(message: message))
            }
            let current = turns.count - 1
            for result in results[position] ?? [] {
                turns[current].results.append(messages[result])
                turns[current].end = max(turns[current].end, result)
            }
        }
        return turns.flatMap { [$0.joinedMessage] + $0.results }
    }

    /// The positions of the results, by the position of the latest message before them that has their call.
    private static func resultPositions(in messages: [WireValue]) -> [Int: [Int]] {
        var callers: [String: Int] = [:]
        var results: [Int: [Int]] = [:]
        for (position, message) in messages.enumerated() {
            if message["role"]?.text != "tool" {
                for id in calls(of: message).compactMap({ $0["id"]?.text }) { callers[id] = position }
            } else if let id = message["tool_call_id"]?.text, let caller = callers[id] {
                results[caller, default: []].append(position)
            }
        }
        return results
    }

    private static func calls(of message: WireValue) -> [WireValue] { message["tool_calls"]?.items ?? [] }
}
