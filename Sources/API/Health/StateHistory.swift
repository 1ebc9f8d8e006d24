import Base
import Gossip

/// A node, or a model at a node, changed its state.
public struct StateChange: Codable, Sendable, Equatable {
    /// RFC 3339, by this node's clock.
    public var at: String
    public var site: String
    public var node: String
    public var model: String?
    /// A state of nodes or of models, `draining` or `gone`.
    public var state: String
    public var was: String?
    public var reason: String?

    fileprivate var subject: [String?] { [site, node, model] }
}

/// The state changes of the last week, oldest first.
public final class StateHistory: Sendable {
    private struct State {
        var changes: [StateChange]
        var isSaved = true
    }

    static let limit = 10_000
    /// One that flaps does not displace the others.
    static let limitPerSubject = 200
    private static let seconds: UInt64 = 7 * 86_400
    private let state: Locked<State>

    public init(_ changes: [StateChange] = []) { state = Locked(State(changes: changes.suffix(Self.limit))) }

    public var changes: [StateChange] { state.withLock { $0.changes } }

    /// Passes the changes to `write` if there are any that it has not taken yet.
    public func save(_ write: ([StateChange]) -> Bool) {
        let unsaved: [StateChange]? = state.withLock { state in
            defer { state.isSaved = true }
            return state.isSaved ? nil : state.changes
        }
        if let unsaved, !write(unsaved) { state.withLock { $0.isSaved = false } }
    }

    /// - Parameter reason: why a model has its state at a node.
    func add(_ news: [MeshChange], nowSeconds: UInt64, reason: (String, NodeID) -> String?) {
        let at = Timestamp.text(seconds: nowSeconds)
        let news = news.compactMap { StateChange($0, at: at, reason) }
        guard !news.isEmpty else { return }
        var all = changes
        let count = all.count
        let latest = Dictionary(all.lazy.map { ($0.subject, $0.state) }) { $1 }
        for var change in news {
            // After a restart everything is seen for the first time: only what differs is news.
            change.was = latest[change.subject] ?? change.was
            let isUsual = change.was == nil && ["alive", "running", "stopped"].contains(change.state)
            if change.state != change.was, !isUsual { all.append(change) }
        }
        guard all.count > count else { return }
        let oldest = Timestamp.text(seconds: nowSeconds - min(nowSeconds, Self.seconds))
        var counts: [[String?]: Int] = [:]
        let kept = all.reversed().filter {
            counts[$0.subject, default: 0] += 1
            return $0.at >= oldest && counts[$0.subject, default: 0] <= Self.limitPerSubject
        }
        state.withLock { $0 = State(changes: kept.prefix(Self.limit).reversed(), isSaved: false) }
    }
}

extension StateChange {
    /// nil for doubts that pass within seconds.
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
