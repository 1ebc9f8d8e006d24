import APITypes
import Base

/// Lists and figures of which each replica has a part.
extension NodeAPI {
    /// The first items of this replica's part and the others' together.
    ///
    /// - Parameter own: sorted and cut already, as the others' parts are.
    package func merge<Request, Item>(
        _ own: [Item], with question: ReplicaQuestion<Request, [Item]>, _ request: Request, limit: Int,
        by isBefore: (Item, Item) -> Bool
    ) async -> (items: [Item], away: [String]) {
        let others = await askReplicas(question, request)
        let theirs = others.answers.flatMap(\.answer)
        if theirs.isEmpty { return (own, others.away) }
        return (Array((own + theirs).sorted(by: isBefore).prefix(limit)), others.away)
    }

    /// What the other replicas have of something that this one lacks. Each answers with an empty list, or with the thing.
    ///
    /// - Throws: 503 if a replica that is away may have it.
    package func find<Request, Item>(_ question: ReplicaQuestion<Request, [Item]>, _ request: Request) async throws(APIError)
        -> Item?
    {
        let others = await askReplicas(question, request)
        if let found = others.answers.flatMap(\.answer).first { return found }
        guard others.away.isEmpty else { throw APIError(replicasAway: others.away, "may have this") }
        return nil
    }
}

extension APIError {
    /// - Parameter effect: completes "a replica does not answer, and".
    package init(replicasAway away: [String], _ effect: String) {
        self.init(
            503, type: "server_error", code: "replica_away",
            "a replica does not answer (\(away.joined(separator: ", "))), and \(effect)", retryAfterSeconds: 10)
    }
}
