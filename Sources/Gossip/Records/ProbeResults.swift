/// What a probe looks at.
public enum ProbeCheck: String, CaseIterable, Codable, Sendable {
    case cleanEnd, reasoning, toolCall, toolResult, schema
}

/// A plain fault in a server's answers. A catalog has only these codes, so that no text of a peer reaches an operator.
public enum ProbeFault: String, CaseIterable, Codable, Sendable {
    case markersInText, reasoningInText, noToolParser, callAsText, callLost, toolResultRejected, schemaIgnored
    /// The servers of one pool count the same conversation differently.
    case serversDiffer

    /// What users meet.
    package var symptom: String {
        switch self {
        case .markersInText: "answers contain the markers of a chat template"
        case .reasoningInText: "reasoning arrives as part of the answer"
        case .noToolParser: "its server has no parser for tool calls"
        case .callAsText: "tool calls arrive as text"
        case .callLost: "tool calls get lost: the answer has neither a call nor text"
        case .toolResultRejected: "its server rejects the result of a tool call"
        case .schemaIgnored: "answers do not follow their JSON schema"
        case .serversDiffer: "its servers seem to have different chat templates"
        }
    }
}

/// The fixed conversations whose prompt tokens are counted. Nodes compare the counts, so a changed conversation needs a new name.
public enum ProbeConversation: String, CaseIterable, Sendable {
    case question, turns, tools, toolResult
}

/// What a model's server has done with a node's fixed questions. A check that has neither passed nor found a fault is unknown.
public struct ProbeResults: Codable, Sendable, Equatable {
    public static let plausibleTokens = 1...100_000
    public static let weightsDigits = 12

    public var passed: [ProbeCheck] = []
    public var faults: [ProbeFault] = []
    /// By `ProbeConversation`. They depend on the chat template and the tokenizer alone.
    public var promptTokens: [String: Int] = [:]
    /// A digest of the name that the weights have at the server, in hexadecimal digits.
    public var weights: String?

    private enum CodingKeys: CodingKey { case passed, faults, promptTokens, weights }

    public init() {}

    /// Leaves out unknown weights, also for an encoder that writes nil.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(passed, forKey: .passed)
        try container.encode(faults, forKey: .faults)
        try container.encode(promptTokens, forKey: .promptTokens)
        if let weights { try container.encode(weights, forKey: .weights) }
    }

    /// Decodes a peer's results, and drops what this version does not know.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        let passedNames = try container.decode([String].self, forKey: .passed)
        let faultNames = try container.decode([String].self, forKey: .faults)
        passed = ProbeCheck.allCases.filter { passedNames.contains($0.rawValue) }
        faults = ProbeFault.allCases.filter { faultNames.contains($0.rawValue) }
        promptTokens = try container.decode([String: Int].self, forKey: .promptTokens).filter {
            ProbeConversation(rawValue: $0.key) != nil && Self.plausibleTokens.contains($0.value)
        }
        let digest = try container.decodeIfPresent(String.self, forKey: .weights)
        weights = digest.flatMap { $0.utf8.count == Self.weightsDigits && $0.allSatisfy(\.isHexDigit) ? $0 : nil }
    }
}
