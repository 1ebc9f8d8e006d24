import API
import Base
import NodeCore

/// The use of a key at one replica. It changes all the time, so replicas ask for it instead of sharing it.
struct KeyUse: Codable, Sendable {
    struct Request: Codable, Sendable {
        /// The owner of the keys; nil for all.
        let subject: String?
    }

    /// The answer has the keys that were used, by ID.
    static let question = ReplicaQuestion<Request, [String: KeyUse]>("keyUse")

    /// Seconds since 1970.
    let lastUsedAt: UInt64
    let tokensToday: Int
}

extension AccessCapability {
    /// At this node.
    func keyUses(of subject: String?) async -> [String: KeyUse] {
        let used = access.keys.list(of: subject).filter { $0.used.lastUsedAt > 0 }
        let hasUnlimitedUse = used.contains { $0.limits.tokensPerDay == nil }
        let tokens = hasUnlimitedUse ? await api.registry.current.tokensTodayByKey() : [:]
        let uses = used.map { ($0.id, KeyUse(lastUsedAt: $0.used.lastUsedAt, tokensToday: tokens[$0.id] ?? 0)) }
        return Dictionary(uses) { first, _ in first }
    }

    /// Gives each key the time of its last use at any replica.
    ///
    /// - Returns: the tokens of each key at all replicas together, by its ID.
    func siteKeyUse(of subject: String?) async -> (tokensToday: [String: Int], away: [String]) {
        var tokens = await keyUses(of: subject).mapValues(\.tokensToday)
        let others = await api.askReplicas(KeyUse.question, KeyUse.Request(subject: subject))
        for (id, use) in others.answers.flatMap(\.answer) {
            access.keys.state.withLock { $0.byID[id] }?.noteUse(at: min(use.lastUsedAt, wallSeconds()))
            tokens[id, default: 0] &+= use.tokensToday
        }
        return (tokens, others.away)
    }
}
