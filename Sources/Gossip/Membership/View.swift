/// A node's membership state. Only the node itself can declare `left`, and only its own higher generation undoes `dead` and `left`.
public enum NodeState: String, Codable, Sendable, CaseIterable {
    case alive, suspect, unreachable, dead, left
}

/// This node's view of one node. All its records are of one generation; a record that we do not hold is nil.
public struct NodeView: Sendable, Equatable {
    public var id: NodeID
    public var state: NodeState
    public var generation: UInt64
    public var identityRecord: SignedRecord?
    public var catalogRecord: SignedRecord?
    public var loadRecord: SignedRecord?
    /// When the node was last known to be alive, directly or through others.
    public var lastContactAt: Instant
    /// When the load record was received.
    public var loadReceivedAt: Instant?
    /// When an exchange with the node last succeeded, in either direction.
    public var exchangedAt: Instant?
    /// The last measured time from request to reply of a small exchange.
    public var roundTripSeconds: Double?
    /// When the node entered its current state.
    public var stateSince: Instant

    public var identity: Identity? { identityRecord?.record.identity }
    /// The node's catalog where its record has only a part, or withholds the states of its models.
    public var wholeCatalog: Catalog?
    public var catalog: Catalog? { wholeCatalog ?? catalogRecord?.record.catalog }
    public var load: Load? { loadRecord?.record.load }
    public var identityVersion: Version? { identityRecord?.record.version }
    public var catalogVersion: Version? { catalogRecord?.record.version }
    public var loadVersion: Version? { loadRecord?.record.version }
}

/// This node's view of the federation at one moment.
public struct MeshView: Sendable, Equatable {
    public var at: Instant
    /// Sorted by id; this node is among them.
    public var nodes: [NodeView]

    public init(at: Instant, nodes: [NodeView]) {
        self.at = at
        self.nodes = nodes
    }

    public subscript(id: NodeID) -> NodeView? { index(of: id).map { nodes[$0] } }

    /// Copies less than the subscript, for use on the request path.
    public func isDraining(_ id: NodeID) -> Bool {
        index(of: id).flatMap { nodes[$0].identityRecord?.record.identity?.draining } ?? false
    }

    /// The time in which all of these nodes are in announced maintenance; nil if there is none.
    public func maintenance(ofAll ids: [NodeID]) -> Maintenance? {
        let announced = ids.compactMap { self[$0]?.identity?.maintenance }
        guard announced.count == ids.count, let from = announced.map(\.from).max() else { return nil }
        let common = Maintenance(from: from, until: announced.compactMap(\.until).min())
        return common.isOver(at: from) ? nil : common
    }

    private func index(of id: NodeID) -> Int? {
        var low = 0
        var high = nodes.count
        while low < high {
            let middle = (low + high) / 2
            if nodes[middle].id < id { low = middle + 1 } else { high = middle }
        }
        return low < nodes.count && nodes[low].id == id ? low : nil
    }
}
