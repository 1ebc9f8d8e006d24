import Gossip

/// Decides which of a site's nodes submits a model's jobs. Each node decides by itself, from gossip.
///
/// The owner is the node whose jobs are further along; the name breaks a tie. The other then offers no start, so ownership stays
/// where it is.
package struct Ownership: Sendable {
    /// How far along a node's jobs are.
    enum Progress: Comparable, Sendable {
        case schedulerDown, none, queued, loading, serving

        init(_ state: ModelState) {
            switch state {
            case .running: self = .serving
            case .starting: self = .loading
            case .queued: self = .queued
            case .offline: self = .schedulerDown
            default: self = .none
            }
        }
    }

    /// A node of the site that offers to start the model.
    package struct Claim: Sendable {
        let node: String
        let progress: Progress

        package init(node: String, state: ModelState) {
            self.node = node
            progress = Progress(state)
        }

        /// The models of a shared job count as the one that is furthest along.
        package init(node: String, states: [ModelState]) {
            self.node = node
            progress = states.map(Progress.init).max() ?? .none
        }

        func outranks(_ other: Claim) -> Bool { progress == other.progress ? node < other.node : progress > other.progress }
    }

    package enum Decision: Equatable, Sendable {
        case own
        case yield(to: String)
        /// The owner has just gone, and may only be restarting.
        case wait(for: String)
    }

    /// The last other owner, and when it was last seen as that.
    private var last: (node: String, seenAt: Double)?

    package init() {}

    package mutating func decide(own: Claim, others: [Claim], now: Double) -> Decision {
        if let owner = others.first(where: { $0.outranks(own) }) {
            last = (owner.node, now)
            return .yield(to: owner.node)
        }
        guard let last, now - last.seenAt < Thresholds.takeoverDelaySeconds,
            !others.contains(where: { $0.node == last.node })
        else { return .own }
        return .wait(for: last.node)
    }
}

extension Planner.Situation {
    package mutating func apply(_ decision: Ownership.Decision) {
        switch decision {
        case .own: break
        case .yield(let node): withdrawalReason = "its jobs belong to node \(node)"
        case .wait(let node): delayReason = "its jobs belong to node \(node), which may be restarting"
        }
    }
}
