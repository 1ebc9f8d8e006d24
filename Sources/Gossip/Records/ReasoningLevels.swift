/// A value of `reasoning_effort`, from the least to the most.
public enum ReasoningLevel: String, CaseIterable, Codable, Sendable {
    case none, minimal, low, medium, high, xhigh, max
}

/// The efforts that a model tells apart, as its site declares them. No server reports them.
public struct ReasoningLevels: Codable, Sendable, Equatable {
    public var levels: [ReasoningLevel]
    /// What the model does unless a request says otherwise; nil if that is not declared.
    public var defaultLevel: ReasoningLevel?

    public init(levels: [ReasoningLevel], defaultLevel: ReasoningLevel? = nil) {
        self.levels = ReasoningLevel.allCases.filter(levels.contains)
        self.defaultLevel = defaultLevel.flatMap { levels.contains($0) ? $0 : nil }
    }

    /// Decodes a peer's levels, and drops those that this version does not know.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        self.init(
            levels: try container.decode([String].self, forKey: .levels).compactMap(ReasoningLevel.init),
            defaultLevel: try container.decodeIfPresent(String.self, forKey: .defaultLevel).flatMap(ReasoningLevel.init))
    }

    private enum CodingKeys: String, CodingKey {
        case levels
        case defaultLevel = "default"
    }
}
