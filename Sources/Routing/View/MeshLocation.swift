import Gossip
import Transport

/// A node that offers models, and the upstream for its requests.
public struct MeshLink: Sendable {
    public let node: NodeID
    public let upstream: Upstream
    /// How many requests its models take at once.
    public let slots: Int

    /// Maximum number of links kept warm on each worker.
    public static let maxWarmConnections = 64

    /// The largest burst to one node that is prepared for.
    public static let maxBurst = 128
}

/// How to reach a node's mesh port, according to its own records.
public struct MeshLocation: Hashable, Sendable {
    public let node: NodeID
    /// `host:port` or URL.
    public let address: String
    /// The relays of an outbound-only node, or nil if the node is dialed at its own address.
    public let relays: [RelayNode]?

    public struct RelayNode: Hashable, Sendable {
        public let node: NodeID
        public let address: String
    }

    public init(node: NodeID, address: String, relays: [RelayNode]? = nil) {
        self.node = node
        self.address = address
        self.relays = relays
    }
}

extension MeshView {
    /// Returns nil if the node's identity record is unknown.
    public func place(of id: NodeID) -> MeshLocation? { self[id].flatMap(place) }

    func place(of node: NodeView) -> MeshLocation? {
        guard let identity = node.identity else { return nil }
        guard let via = identity.via else { return MeshLocation(node: node.id, address: identity.mesh) }
        let known = via.prefix(Identity.maximumRelays).compactMap { id -> (node: NodeView, mesh: String)? in
            // A relay that itself needs a relay could form a loop.
            guard id != node.id, let relay = self[id], let relayIdentity = relay.identity, relayIdentity.via == nil else {
                return nil
            }
            return (relay, relayIdentity.mesh)
        }
        let liveLinks = known.filter { $0.node.state == .alive || $0.node.state == .suspect }
        return MeshLocation(
            node: node.id, address: identity.mesh,
            relays: (liveLinks.isEmpty ? known : liveLinks).map {
                MeshLocation.RelayNode(node: $0.node.id, address: $0.mesh)
            })
    }
}
