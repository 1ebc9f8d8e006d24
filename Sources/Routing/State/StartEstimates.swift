import Base
import Gossip
import Scaling
import Selection

/// The first estimate of each start in progress, and when it was seen. Lateness is measured against it, however often the node or its scheduler
/// has postponed the start since.
final class StartEstimates: Sendable {
    struct Estimate: Sendable {
        /// Monotonic nanoseconds.
        let createdAt: UInt64
        let seconds: Double
        var watch = EstimateWatch()

        /// A start that overruns its estimate by this fraction is no longer relied on.
        private static let overrunFraction = 0.5

        func waitedSeconds(now: UInt64) -> Double { Double(now - min(createdAt, now)) * 1e-9 }
        func isOverdue(now: UInt64) -> Bool { waitedSeconds(now: now) > max(seconds, 1) * (1 + Self.overrunFraction) }
    }

    private struct Key: Hashable {
        let model: String
        let node: NodeID
    }

    /// A start of a few seconds is often late, which is no reason to answer with another model.
    private static let minOverdueSeconds = 30.0

    private let estimates = Locked<[Key: Estimate]>([:])

    /// Syncs with the catalog, dropping the starts that have finished or been abandoned.
    func update(_ routes: [String: ModelRoutes], now: UInt64) {
        estimates.withLock { estimates in
            var byKey: [Key: Estimate] = [:]
            for routes in routes.values {
                for candidate in routes.candidates where candidate.variant.state.isStartPending {
                    let key = Key(model: routes.id, node: candidate.node)
                    byKey[key] =
                        estimates[key]
                        ?? Estimate(createdAt: now, seconds: candidate.variant.etaSeconds ?? ColdPlan.defaultSeconds)
                }
            }
            estimates = byKey
        }
    }

    /// The outlook of a start with this estimate. The estimate of one that is long overdue counts for nothing.
    func outlook(of model: String, at node: NodeID, seconds: Double?, now: UInt64) -> StartOutlook {
        let estimate = estimates.withLock { $0[Key(model: model, node: node)] }
        guard let estimate, estimate.isOverdue(now: now), estimate.waitedSeconds(now: now) > Self.minOverdueSeconds else {
            return StartOutlook(seconds: seconds)
        }
        return StartOutlook(seconds: .infinity)
    }

    /// What to tell a user of a candidate's current estimate: 0 if that was given before, and has passed.
    func check(_ seconds: Double?, of model: String, at candidate: Candidate, now: UInt64) -> Double? {
        let key = Key(model: model, node: candidate.node)
        let isLoading = candidate.variant.state == .starting
        return estimates.withLock { $0[key]?.watch.check(seconds, isLoading: isLoading, now: Double(now) * 1e-9) } ?? seconds
    }

    /// The first estimate of a start; recorded now if the catalog does not show the start yet.
    func estimate(of model: String, at node: NodeID, seconds: Double?, now: UInt64) -> Estimate {
        estimates.withLock { estimates in
            let key = Key(model: model, node: node)
            if let known = estimates[key] { return known }
            let estimate = Estimate(createdAt: now, seconds: seconds ?? ColdPlan.defaultSeconds)
            estimates[key] = estimate
            return estimate
        }
    }
}
