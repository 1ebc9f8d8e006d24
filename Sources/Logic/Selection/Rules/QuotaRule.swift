import Gossip

/// One quota rule of a site's configuration (docs/rules/usage.md).
public struct QuotaRule: Sendable, Hashable {
    /// The dimension by which usage is counted separately.
    public enum Each: String, Sendable, CaseIterable { case user, key, project, model, site, peer }

    /// Nodes share the counts of rules with the same name.
    public var name: String
    /// If nil, all matching requests share one count.
    public var each: Each?
    /// The users that the rule applies to. An empty rule matches everyone.
    public var who: AccessRule
    /// The projects that the rule applies to. Empty matches any project and requests without one.
    public var projects: [String]
    /// The model IDs that the rule applies to. Empty matches all.
    public var models: [String]
    /// The sites whose requests on the mesh port the rule applies to, or `*` for all. If empty, and `each` is not `peer`, it applies to requests
    /// that enter at this node.
    public var peers: [String]
    public var requestsPerMinute: Int?
    /// Token limits count prompts and responses.
    public var tokensPerMinute: Int?
    public var tokensPerDay: Int?
    public var tokensPerMonth: Int?
    /// What a prompt's token counts if the server had it in its cache.
    public var cachedTokenWeight = 1.0
    /// Maximum number of running requests at one node. Further ones wait.
    public var concurrentRequests: Int?
    /// Whether all nodes with this rule share one count. Concurrent requests are counted only with replicas.
    public var isShared: Bool

    /// Maximum number of rules per node.
    public static let allowed = 64
    public static let anyPeer = "*"

    public init(
        name: String, each: Each? = nil, who: AccessRule = AccessRule(), projects: [String] = [], models: [String] = [],
        peers: [String] = [], requestsPerMinute: Int? = nil, tokensPerMinute: Int? = nil, tokensPerDay: Int? = nil,
        concurrentRequests: Int? = nil, isShared: Bool = false
    ) {
        self.name = name
        self.each = each
        self.who = who
        self.projects = projects
        self.models = models
        self.peers = peers
        self.requestsPerMinute = requestsPerMinute
        self.tokensPerMinute = tokensPerMinute
        self.tokensPerDay = tokensPerDay
        self.concurrentRequests = concurrentRequests
        self.isShared = isShared
    }

    /// Whether the rule applies to other sites' users on the mesh port.
    public var isForPeers: Bool { each == .peer || !peers.isEmpty }

    public var limitsAnything: Bool {
        requestsPerMinute != nil || tokensPerMinute != nil || tokensPerDay != nil || tokensPerMonth != nil
            || concurrentRequests != nil
    }
}
