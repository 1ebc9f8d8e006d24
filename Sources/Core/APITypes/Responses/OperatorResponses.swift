import Base
import Gossip
import Selection

/// A response that names the replicas that a change has not reached, or whose part a list lacks.
package typealias Replicated<Response: Codable & Sendable> = Merged<Response, ReplicasAway>

package struct ReplicasAway: Codable, Sendable {
    @Omitted package var replicasAway: [String]?
}

extension Merged where Second == ReplicasAway {
    package init(_ response: First, away: [String]) {
        self.init(response, ReplicasAway(replicasAway: away.isEmpty ? nil : away))
    }
}

package struct AnnouncedMaintenance: Codable, Sendable {
    @Time package var from: String
    @Time package var until: String?

    package init(_ maintenance: Maintenance) {
        from = Timestamp.text(seconds: maintenance.from)
        until = maintenance.until.map { Timestamp.text(seconds: $0) }
    }
}

/// `/mesh/drain`, `/mesh/undrain` and `/mesh/maintenance`.
package struct DrainStatus: Codable {
    package var draining: Bool
    package var inFlight: Int
    @Omitted package var maintenance: AnnouncedMaintenance?

    package init(_ identity: Identity, inFlight: Int) {
        draining = identity.draining
        self.inFlight = inFlight
        maintenance = identity.maintenance.map(AnnouncedMaintenance.init)
    }
}

/// The request and the response of `POST /mesh/pin`.
package struct PinSetting: Codable, Sendable {
    package var model: String
    package var pinned: Bool

    package init(model: String, pinned: Bool) {
        self.model = model
        self.pinned = pinned
    }
}

/// A block, in `/mesh/blocks` and `/mesh/isolate`.
package struct BlockResponse: Codable, Sendable {
    package var id: String
    @OneOf<BlockKind> package var kind: String
    package var subject: String
    package var reason: String
    package var by: String
    @Time package var at: String
    @Time package var until: String?
    /// Set in the response to a change of the isolation.
    @Omitted package var isolated: Bool?
    /// Set if a new block matches nothing that the node knows.
    @Omitted package var warning: String?
    @Omitted package var replicasAway: [String]?
}

extension BlockResponse {
    package init(_ block: Block) {
        self.init(
            id: block.id, kind: block.kind.rawValue, subject: block.subject, reason: block.reason, by: block.by,
            at: Timestamp.text(seconds: block.at), until: block.until.map { Timestamp.text(seconds: $0) })
    }
}

/// `GET /mesh/blocks`.
package struct BlockList: Codable {
    @Time var at = Timestamp.now
    package var isolated: Bool
    package var blocks: [BlockResponse]

    package init(_ active: [Block]) {
        isolated = active.contains { $0.kind == .isolation }
        blocks = active.map(BlockResponse.init)
    }
}

/// One of a user's latest failed requests.
package struct FailedRequest: Codable, Sendable {
    package struct User: Codable, Sendable {
        package var user: String
    }

    /// As operators see it.
    package typealias OfUser = Merged<User, FailedRequest>

    var requestId: String
    @Time package var at: String
    /// Nil if the request was rejected before it was routed.
    package var model: String?
    package var key: String?
    package var status: Int
    package var code: String?
    package var reason: String

    /// - Parameter at: milliseconds since 1970.
    package init(requestID: String, at: UInt64, status: Int, reason: String) {
        requestId = requestID
        self.at = Timestamp.text(milliseconds: at)
        self.status = status
        self.reason = reason
    }

    package func of(_ user: String) -> OfUser { Merged(User(user: user), self) }
}
