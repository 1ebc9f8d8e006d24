import Scaling

/// Holds, reservations, limits and suspensions do not become estimates.
///
/// A wrong measurement stays in the estimate until later starts displace it, which can take days. So a missed start excuses only that the
/// estimate rises, and the rule goes on from where that has left it.
struct EstimateRule {
    /// How much ordinary starts can add to an estimate of which one part, the queue or the load, is wrong.
    private static let ordinaryRiseSeconds = DayScript.queueSeconds.upperBound + 2 * SimulatedSite.longStepSeconds

    /// The ids of the jobs that are starting, and that a node could not follow at some time.
    private var missedJobs: Set<Int> = []
    private var missedStart = Excuse.missedStart
    /// For each node: its lowest estimate since the excuse last held.
    private var excusedSeconds: [Int: Double] = [:]

    mutating func afterStep(in site: SimulatedSite) -> String? {
        followMissedStarts(in: site)
        for node in site.nodes.indices {
            guard let seconds = site.nodes[node].planner?.startSeconds else { continue }
            if missedStart.holds(now: site.now) { excusedSeconds[node] = seconds }
            let excused = min(excusedSeconds[node] ?? 0, seconds)
            excusedSeconds[node] = excused
            if seconds > max(Invariants.longestStartSeconds, excused + Self.ordinaryRiseSeconds) {
                return "a start is expected to take \(Int(seconds)) s"
            }
        }
        return nil
    }

    private mutating func followMissedStarts(in site: SimulatedSite) {
        let starting = site.scheduler.jobs.filter(\.isStarting)
        missedJobs.formIntersection(starting.map(\.id))
        // Nothing tells a wait for the site's own hosts from a long queue.
        let isPartitionFull = site.scheduler.has(.fullPartition, now: site.now)
        for job in starting {
            let isQueued = job.state == .queued
            let awaitsOwnHosts = isQueued && isPartitionFull
            if !site.isCalm || awaitsOwnHosts { missedJobs.insert(job.id) }
            let isBlocked = isQueued && job.cause != .ordinary
            if missedJobs.contains(job.id), !isBlocked { missedStart.renew(now: site.now) }
        }
    }
}
