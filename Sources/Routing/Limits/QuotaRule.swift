public import Gossip

/// How much of something may be whose: one rule of a site's configuration (docs/usage.md).
public struct QuotaRule: Sendable, Hashable {
    /// What has a count of its own.
    public enum Each: String, Sendable, CaseIterable { case user, key, project, model, site, peer }

    /// Nodes count together what has the same name.
    public var name: String
    /// nil: all that the rule meets is one count.
    public var each: Each?
    /// Whose requests it meets; an empty rule: everyone's.
    public var who: AccessRule
    /// Whose requests it meets likewise; none: any, and those of no project.
    public var projects: [String]
    /// Ids; none: all.
    public var models: [String]
    /// Sites of whose users it meets what comes by the mesh port, `*` for all. Without any, and where `each` is no peer, it meets what comes
    /// to this node itself.
    public var peers: [String]
    public var requestsPerMinute: Int?
    /// Of prompts and answers.
    public var tokensPerMinute: Int?
    public var tokensPerDay: Int?
    /// Under way at once, at one node.
    public var concurrentRequests: Int?
    /// All nodes that have the rule count together; otherwise each counts for itself. Requests at once each counts for itself anyway.
    public var isShared: Bool

    /// Rules of one node.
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

    /// Whether it holds at the mesh port, for other sites' users.
    public var isForPeers: Bool { each == .peer || !peers.isEmpty }

    public var limitsAnything: Bool {
        requestsPerMinute != nil || tokensPerMinute != nil || tokensPerDay != nil || concurrentRequests != nil
    }
}

extension QuotaRule {
    /// For whom a request is counted; nil: the rule does not meet it.
    ///
    /// - Parameter site: this node's.
    func subject(of request: QuotaRequest, at site: String) -> String? {
        guard isForPeers == (request.peer != nil) else { return nil }
        if let peer = request.peer, !peers.isEmpty, !peers.contains(Self.anyPeer), !peers.contains(peer) { return nil }
        if !models.isEmpty, !models.contains(request.model) { return nil }
        if !projects.isEmpty {
            guard let project = request.project, projects.contains(project) else { return nil }
        }
        if !who.isEmpty {
            guard let user = request.user?.identity, who.refusal(of: user, rule: name, nowSeconds: 0) == nil else {
                return nil
            }
        }
        let subject: String
        switch each {
        case nil: subject = "all"
        case .user:
            subject = "user:\(request.userName)"
        case .key:
            // The holder of a static token has no other key.
            let name = request.key ?? request.user.flatMap { $0.identity.isStatic ? $0.identity.subject : nil }
            guard let name else { return nil }
            subject = "key:\(name)"
        case .project:
            guard let project = request.project else { return nil }
            // Two sites may have projects of the same name, and neither is to use up the other's.
            subject = "project:\(project)\(request.peer.map { " of \($0)" } ?? "")"
        case .model: subject = "model:\(request.model)"
        case .site: subject = "site:\(site)"
        case .peer: subject = "peer:\(request.peer ?? site)"
        }
        // What a site gives to others is its own affair: its nodes count together, but no other site's.
        return isForPeers ? "\(subject) at \(site)" : subject
    }
}
