import Base
import Findings
import Gossip

/// The state changes of the last week, oldest first.
final class StateHistory: Sendable {
    private struct State {
        var changes: [StateChange]
        var isSaved = true
    }

    static let maxChanges = 10_000
    /// Keeps a flapping node or model from displacing the others.
    static let maxChangesPerSubject = 200
    private static let retentionSeconds: UInt64 = 7 * 86_400
    private let state: Locked<State>

    init(_ changes: [StateChange] = []) { state = Locked(State(changes: changes.suffix(Self.maxChanges))) }

    var changes: [StateChange] { state.withLock { $0.changes } }

    /// Passes the changes to `write` if any are unsaved.
    func save(_ write: ([StateChange]) -> Bool) {
        let unsaved: [StateChange]? = state.withLock { state in
            defer { state.isSaved = true }
            return state.isSaved ? nil : state.changes
        }
        if let unsaved, !write(unsaved) { state.withLock { $0.isSaved = false } }
    }

    /// - Parameter reason: why a model has its state at a node.
    func add(_ updates: [MeshChange], nowSeconds: UInt64, reason: (String, NodeID) -> String?) {
        let at = Timestamp.text(seconds: nowSeconds)
        let updates = updates.compactMap { StateChange($0, at: at, reason) }
        guard !updates.isEmpty else { return }
        var all = changes
        let count = all.count
        let latest = Dictionary(all.lazy.map { ($0.subject, $0.state) }) { $1 }
        for var change in updates {
            // After a restart everything looks new, so record only what differs from the last known state.
            change.was = latest[change.subject] ?? change.was
            let isNormalInitialState = change.was == nil && ["alive", "running", "stopped"].contains(change.state)
            if change.state != change.was, !isNormalInitialState { all.append(change) }
        }
        guard all.count > count else { return }
        let oldest = Timestamp.text(
            seconds: max(Retention.seconds(nowSeconds), Self.retentionSeconds) - Self.retentionSeconds)
        var counts: [[String?]: Int] = [:]
        let recent = all.reversed().filter {
            counts[$0.subject, default: 0] += 1
            return $0.at >= oldest && counts[$0.subject, default: 0] <= Self.maxChangesPerSubject
        }
        state.withLock { $0 = State(changes: recent.prefix(Self.maxChanges).reversed(), isSaved: false) }
    }
}

extension StateChange {
    /// Returns nil for transient states that resolve within seconds.
    fileprivate init?(_ change: MeshChange, at: String, _ reason: (String, NodeID) -> String?) {
        switch change {
        case .node(_, _, .suspect, _), .model(_, _, _, .unknown), .certificate: return nil
        case .node(let node, let before, let now, let isDraining):
            self.init(
                at: at, site: node.siteName, node: node.node,
                state: now == .alive && isDraining ? "draining" : now?.rawValue ?? "gone",
                was: before == .suspect ? "alive" : before?.rawValue)
        case .model(let id, let node, let before, let now):
            self.init(
                at: at, site: node.siteName, node: node.node, model: id, state: now?.rawValue ?? "gone",
                was: before == .unknown ? nil : before?.rawValue,
                reason: reason(id, node).map { String($0.unicodeScalars.prefix(200)) })
        }
    }
}
