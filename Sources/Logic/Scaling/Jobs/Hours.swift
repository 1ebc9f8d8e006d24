/// What jobs have used of an allocation.
package struct Hours: Codable, Sendable, Equatable {
    package var nodes = 0.0
    package var gpus = 0.0

    /// - Parameter seconds: negative to correct an estimate.
    mutating func add(seconds: Double, of job: Job) {
        nodes = max(nodes + seconds / 3600 * job.cost.nodes, 0)
        gpus = max(gpus + seconds / 3600 * job.cost.gpus, 0)
    }
}

/// The walltime that a run has used. It follows the scheduler's counter, which PBS updates only every two minutes.
struct RunClock: Codable, Sendable, Equatable {
    /// The scheduler's figure in the latest listing.
    private(set) var counter: Double
    /// The best estimate for the time of that listing.
    private(set) var seconds: Double
    var listedAt: Double

    init(counter: Double, listedAt: Double) {
        self.counter = counter
        self.seconds = counter
        self.listedAt = listedAt
    }

    /// The estimate for a later time, if the job has run since the listing.
    func seconds(at now: Double) -> Double { seconds + max(now - listedAt, 0) }

    /// - Parameter hasRun: whether this listing and the last one both show the job running.
    mutating func observe(counter next: Double, listedAt now: Double, hasRun: Bool) {
        var estimate = hasRun ? seconds(at: now) : next
        // A counter that has changed is no older than the last listing.
        if next != counter { estimate = min(estimate, next + max(now - listedAt, 0)) }
        seconds = max(estimate, next)
        counter = next
        listedAt = now
    }

    /// Counts only a short part of the time for which the node was down, since the machine's clock may have been set ahead. The next listing has
    /// the rest.
    ///
    /// - Parameters:
    ///   - charged: how long the run was known to have lasted when the node went down.
    ///   - wasSuspended: whether it was last listed as suspended. None of that time counts then.
    mutating func skipDowntime(charged: Double, wasSuspended: Bool, now: Double) {
        let knownSinceListing = max(charged - seconds, 0)
        let assumed = wasSuspended ? 0 : Thresholds.maxCounterLagSeconds
        listedAt = max(listedAt, now - knownSinceListing - assumed)
    }

    /// Keeps the estimate within this many seconds of the counter.
    mutating func limitLead(to lead: Double) { seconds = min(seconds, counter + lead) }
}

/// The hours that jobs for other sites' users may take on one day (UTC).
package struct GuestBudget: Sendable, Equatable {
    package var nodeHours: Double?
    package var gpuHours: Double?

    package init() {}

    /// For how long these nodes and GPUs can run until the first of the limits is reached.
    func secondsLeft(after spent: Hours, nodes: Double, gpus: Double) -> Double {
        func seconds(limit: Double?, spent: Double, count: Double) -> Double {
            guard let limit, count > 0 || limit == 0 else { return .infinity }
            return (limit - spent) * 3600 / (count > 0 ? count : 1)
        }
        return min(
            seconds(limit: nodeHours, spent: spent.nodes, count: nodes),
            seconds(limit: gpuHours, spent: spent.gpus, count: gpus))
    }

    /// Such as `node-hours`.
    var units: String {
        guard gpuHours != nil else { return "node-hours" }
        return nodeHours == nil ? "GPU-hours" : "node-hours or GPU-hours"
    }

    /// Such as `24.0 node-hours`.
    var text: String {
        let limits = [nodeHours.map { "\($0) node-hours" }, gpuHours.map { "\($0) GPU-hours" }]
        return limits.compactMap(\.self).joined(separator: " or ")
    }
}
