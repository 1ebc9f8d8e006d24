import Gossip
import Routing
import Selection

/// A state change in the mesh. A nil state means that the node or model is absent.
enum MeshChange: Equatable {
    case node(NodeID, from: NodeState?, to: NodeState?, isDraining: Bool)
    case model(String, NodeID, from: ModelState?, to: ModelState?)
    /// A node has a new certificate. `expires` is Unix time in seconds.
    case certificate(NodeID, expires: UInt64)
}

/// Computes the changes between successive routing views that matter to operators.
struct MeshWatch {
    private struct NodeStatus {
        var state: NodeState
        var isDraining: Bool
        var certificateExpires: UInt64?
    }

    private struct ModelKey: Hashable {
        var node: NodeID
        var model: String
    }

    private var nodes: [NodeID: NodeStatus] = [:]
    private var models: [ModelKey: ModelState] = [:]

    /// Returns node changes, then model changes. In each group removals come last.
    mutating func changes(in view: RoutingView) -> [MeshChange] { nodeChanges(view.mesh) + modelChanges(view) }

    private mutating func nodeChanges(_ mesh: MeshView) -> [MeshChange] {
        var changes: [MeshChange] = []
        var current: [NodeID: NodeStatus] = [:]
        current.reserveCapacity(mesh.nodes.count)
        for node in mesh.nodes {
            let before = nodes[node.id]
            // A node that reappears may not have published its identity yet.
            let now = NodeStatus(
                state: node.state, isDraining: node.identity?.draining ?? false,
                certificateExpires: node.identity?.certificateExpires ?? before?.certificateExpires)
            current[node.id] = now
            if before?.state != now.state || before?.isDraining != now.isDraining {
                changes.append(.node(node.id, from: before?.state, to: now.state, isDraining: now.isDraining))
            }
            if let previous = before?.certificateExpires, let expires = now.certificateExpires, previous != expires {
                changes.append(.certificate(node.id, expires: expires))
            }
        }
        for (id, before) in nodes.sorted(by: { $0.key < $1.key }) where current[id] == nil {
            changes.append(.node(id, from: before.state, to: nil, isDraining: false))
        }
        nodes = current
        return changes
    }

    private mutating func modelChanges(_ view: RoutingView) -> [MeshChange] {
        var changes: [MeshChange] = []
        var current: [ModelKey: ModelState] = [:]
        current.reserveCapacity(models.count)
        for id in view.models {
            for candidate in view.routes[id]?.candidates ?? [] {
                let key = ModelKey(node: candidate.node, model: id)
                current[key] = candidate.state
                guard models[key] != candidate.state else { continue }
                changes.append(.model(id, candidate.node, from: models[key], to: candidate.state))
            }
        }
        for (key, before) in models.sorted(by: { ($0.key.node, $0.key.model) < ($1.key.node, $1.key.model) })
        where current[key] == nil {
            changes.append(.model(key.model, key.node, from: before, to: nil))
        }
        models = current
        return changes
    }
}
