/// How a federation or a model's operator wants requests to be placed.
public enum RoutingPolicy: String, Sendable, Codable, CaseIterable {
    /// Local unless the response is expected clearly sooner elsewhere.
    case best
    /// Local, even if that means queueing. Elsewhere only if the local model cannot serve the request.
    case home
    /// Where the response is expected first, local or not.
    case latency
    /// Across all candidates in proportion to their free slots, local or not.
    case spread
    /// At the listed sites, in order.
    case pinned
}

/// The routing policy of each model at this node.
public struct RoutingPolicies: Sendable, Equatable {
    /// A policy and, if it is `pinned`, its sites in order of preference.
    public struct Rule: Sendable, Equatable {
        public var policy: RoutingPolicy
        public var sites: [String]

        public init(_ policy: RoutingPolicy = .best, sites: [String] = []) {
            self.policy = policy
            self.sites = sites
        }
    }

    /// The default rule, for models without their own.
    public var defaultRule: Rule
    /// Rules by model ID.
    public var models: [String: Rule]
    /// If nil, requests are never hedged.
    public var hedge: HedgeRule?
    /// Model aliases for this node's users. Each maps to a model ID or alias, optionally with `@SITE`.
    public var aliases: [String: String]

    public init(
        defaultRule: Rule = Rule(), models: [String: Rule] = [:], hedge: HedgeRule? = nil, aliases: [String: String] = [:]
    ) {
        self.defaultRule = defaultRule
        self.models = models
        self.hedge = hedge
        self.aliases = aliases
    }

    /// Sets a model's policy in a request's needs.
    public func apply(to needs: inout RequestNeeds, model: String) {
        let rule = models.isEmpty ? defaultRule : models[model] ?? defaultRule
        needs.policy = rule.policy
        needs.order = rule.policy == .pinned ? rule.sites : nil
    }
}

/// When a request is also sent to a second candidate because the first has not begun to respond (Dean and Barroso, "The tail at scale", 2013).
public struct HedgeRule: Sendable, Equatable {
    /// Maximum estimated prompt length, in tokens, so that duplicated work stays small.
    public var promptTokens: Int
    /// Maximum fraction of requests that are sent twice.
    public var share: Double

    /// Upper limit on `share`. Above it, the extra load of second attempts slows the first ones.
    public static let maxShare = 0.02

    /// The second attempt is sent after this quantile of the time to first byte.
    public static let quantile = 0.95
    /// Minimum delay before a second attempt, in nanoseconds.
    public static let minDelay: UInt64 = 10_000_000

    public init(promptTokens: Int = 1024, share: Double = HedgeRule.maxShare) {
        self.promptTokens = promptTokens
        self.share = share
    }
}
