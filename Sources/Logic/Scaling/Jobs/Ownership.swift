import Gossip

/// Decides which of a site's nodes submits a model's jobs. Each node decides by itself, from gossip.
///
/// The owner is the node whose jobs are further along; the name breaks a tie. The other then offers no start, so ownership stays
/// where it is.
package struct Ownership: Sendable {
    /// What a node publishes about a model that it can start.
    package struct Offer: Sendable {
        package let state: ModelState
        let reason: String?

        package init(state: ModelState, reason: String?) {
            self.state = state
            self.reason = reason
        }

        /// Whether its job waits for a person. A job of another node would go around a hold.
        fileprivate var isBlocked: Bool {
            [Planner.jobIsHeld, Planner.jobCanNeverStart].contains { reason?.hasPrefix($0) == true }
        }
    }

    /// How far along a node's jobs are.
    enum Progress: Comparable, Sendable {
        case schedulerDown, none, blocked, queued, loading, serving

        init(_ offer: Offer) {
            switch offer.state {
            case .running: self = .serving
            case .starting: self = .loading
            case .queued: self = .queued
            case .failed where offer.isBlocked: self = .blocked
            case .offline: self = .schedulerDown
            default: self = .none
            }
        }
    }

    /// A node of the site that offers to start the model.
    package struct Claim: Sendable {
        let node: String
        let progress: Progress

        /// The models of a shared job count as the one that is furthest along.
        package init(node: String, offers: [Offer]) {
            self.node = node
            progress = offers.map(Progress.init).max() ?? .none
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
