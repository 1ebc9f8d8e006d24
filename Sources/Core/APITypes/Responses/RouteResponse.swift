import Base
import Gossip
import Selection

/// `GET /mesh/route`: where a request would go now, and why.
package struct RouteResponse: Codable {
    package struct Start: Codable, Sendable {
        package var site: String
        var node: String
        package var underWay: Bool
        @Omitted package var etaSeconds: Double?

        package init(at node: NodeID, isInFlight: Bool, etaSeconds: Double?) {
            site = node.siteName
            self.node = node.node
            underWay = isInFlight
            self.etaSeconds = etaSeconds
        }
    }

    /// How the estimates for a candidate have turned out since the node started.
    struct History: Codable {
        var site: String
        var node: String
        var totals: TrackRecord
    }

    package var model: String
    package var chosen: String?
    package var node: String?
    @OneOfOrNull<RouteReason> package var reason: String?
    /// Whether the request would be queued because no slot appears to be free.
    package var queues: Bool?
    /// If the model runs nowhere, the node that is starting it or would start it.
    package var start: Start?
    /// Where a server is being added, or why none is.
    package var scaling: String
    package var candidates: [Receipt.Seen]
    var history: [History]

    package init(model: String, scaling: String, seen: [Receipt.Seen], candidates: [Candidate]) {
        self.model = model
        self.scaling = scaling
        self.candidates = seen
        history = candidates.compactMap { candidate in
            candidate.trackRecord.map { History(site: candidate.node.siteName, node: candidate.node.node, totals: $0) }
        }
    }
}
