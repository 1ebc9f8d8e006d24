import Base
import Gossip
import OperatingSystem
import Transport

/// A kind of message between replicas. Both sides are JSON, so a later release may add optional fields.
package struct ReplicaQuestion<Request: Codable & Sendable, Answer: Codable & Sendable>: Sendable {
    let name: String
    let timeoutSeconds: Double

    package init(_ name: String, timeoutSeconds: Double = 3) {
        self.name = name
        self.timeoutSeconds = timeoutSeconds
    }
}

/// What the other replicas have answered.
package struct ReplicaAnswers<Answer: Sendable>: Sendable {
    package var answers: [(node: NodeID, answer: Answer)] = []
    /// The replicas that have not, as `site/node`.
    package var away: [String] = []

    package init() {}
}

/// A limit that all replicas which use the same thing divide among themselves, such as the slots of a server.
package struct SharedLimit: Sendable {
    /// The same at each replica that uses the thing.
    let name: String
    /// How much of it this replica's requests hold now.
    let held: Int
    let apply: @Sendable (ReplicaShare) -> Void

    package init(name: String, held: Int = 0, apply: @escaping @Sendable (ReplicaShare) -> Void) {
        self.held = held
        self.name = name
        self.apply = apply
    }
}

/// What capabilities add for the other replicas of the site. A node that is no replica ignores it.
package struct ReplicaRegistry: Sendable {
    /// Returns nil if it cannot answer.
    typealias Handler = @Sendable (_ body: [UInt8], _ peer: NodeID) async -> [UInt8]?

    package var stores: [any ReplicatedStore] = []
    /// Each returns the limits of what the node uses now.
    package var sharedLimits: [@Sendable () -> [SharedLimit]] = []
    /// Serve the requests that another replica passes on, by their names.
    package var passedRequests: [String: @Sendable (HTTPExchange) async -> Void] = [:]
    /// Each fetches what it has missed from a replica that has started or returned, and says whether it could. A starting node waits for that.
    package var meetings: [@Sendable (NodeID) async -> Bool] = []
    private(set) var handlers: [String: Handler] = [:]

    /// - Parameter handler: runs off the event loops. It returns nil if it cannot answer, and this node then counts as away.
    package mutating func answer<Request, Answer>(
        _ question: ReplicaQuestion<Request, Answer>,
        with handler: @escaping @Sendable @concurrent (Request, NodeID) async -> Answer?
    ) {
        handlers[question.name] = { body, peer in
            guard let request = JSONCoding.decode(Request.self, body) else { return nil }
            return await concurrently { await handler(request, peer) }.flatMap(JSONCoding.encode)
        }
    }
}

extension JSONWriter {
    /// Names the replicas that a change has not reached, or whose part a list lacks.
    package mutating func field(replicasAway away: [String]) {
        if !away.isEmpty { field("replicasAway", away) }
    }
}

extension Schema {
    package static let replicasAway = Schema.optional([.text])
}
