import Base
import Gossip

/// The fixed questions of a probe. Those about the first topic are the `ProbeConversation`s, so their texts must not change.
enum ProbeQuestion: Hashable {
    case capital, turns, toolCall, toolResult, schema

    struct Topic: Hashable {
        let country: String
        let capital: String
    }

    /// A fault counts only if it shows with each of these.
    static let topics = [
        Topic(country: "France", capital: "Paris"), Topic(country: "Italy", capital: "Rome"),
        Topic(country: "Japan", capital: "Tokyo"),
    ]
    static let toolName = "get_weather"
    static let schemaMember = "verdict"

    private static let answerTokens = 64
    private static let thinkingTokens = 256

    var conversation: ProbeConversation? {
        switch self {
        case .capital: .question
        case .turns: .turns
        case .toolCall: .tools
        case .toolResult: .toolResult
        case .schema: nil
        }
    }

    /// The chat request. Its `user` comes first, so that logs and proxies can tell it from those of users.
    func body(on topic: Topic, model: String, mayThink: Bool) -> [UInt8] {
        let answerTokens = mayThink ? Self.thinkingTokens : Self.answerTokens
        // Of these two, only the prompt matters.
        let limit = self == .turns || self == .toolResult ? 1 : answerTokens
        let members = members(on: topic)
        return Array(
            #"{"user":"meshnode-probe","model":\#(jsonQuoted(model)),"temperature":0,"max_tokens":\#(limit),\#(members)}"#
                .utf8)
    }

    private func members(on topic: Topic) -> String {
        func message(_ role: String, _ text: String) -> String { #"{"role":"\#(role)","content":"\#(text)"}"# }
        func messages(_ all: String...) -> String { #""messages":[\#(all.joined(separator: ","))]"# }
        let weather = message("user", "What is the weather in \(topic.capital)? Use the tool.")
        switch self {
        case .capital: return messages(message("user", "Answer with one word: what is the capital of \(topic.country)?"))
        case .turns:
            return messages(
                message("system", "Be brief."), message("user", "Hello."), message("assistant", "Hello."),
                message("user", "Thank you."))
        case .toolCall: return messages(weather) + "," + Self.tools
        case .toolResult:
            // Mistral's templates demand an ID of nine letters or digits.
            let function = #"{"name":"\#(Self.toolName)","arguments":"{\"city\":\"\#(topic.capital)\"}"}"#
            let call =
                #"{"role":"assistant","content":"","tool_calls":[{"id":"call00001","type":"function","function":\#(function)}]}"#
            return messages(weather, call, #"{"role":"tool","tool_call_id":"call00001","content":"Rain"}"#) + ","
                + Self.tools
        case .schema:
            return messages(message("user", "Answer with one word: is \(topic.capital) a city?")) + "," + Self.format
        }
    }

    private static let tools =
        #""tools":[{"type":"function","function":{"name":"\#(toolName)","description":"Gets the weather in a city.","#
        + #""parameters":{"type":"object","properties":{"city":{"type":"string","description":"Its name"}},"required":["city"]}}}]"#

    private static let format =
        #""response_format":{"type":"json_schema","json_schema":{"name":"answer","strict":true,"schema":{"type":"object","#
        + #""properties":{"\#(schemaMember)":{"type":"boolean"}},"required":["\#(schemaMember)"],"additionalProperties":false}}}"#
}
