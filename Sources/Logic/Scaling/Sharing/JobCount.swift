/// How many jobs the models of a shared job need.
struct JobCount: Sendable {
    private(set) var demand = JobDemand()
    /// The seconds for which models have waited because GPUs were short, less what counts as the price of sharing.
    private var swapSeconds = 0.0
    private var spareJobs = SpareJobs()
    private var followedAt: Double?

    mutating func follow(_ round: PlacementRound, gpusPerJob: Int) {
        let now = round.now
        if followedAt == nil { demand.count = round.jobs.memory.demanded }
        let seconds = min(now - (followedAt ?? now), Thresholds.maxTickSeconds)
        followedAt = now
        describe(round)
        describeFaults(round)

        let startSeconds = round.jobs.startSeconds ?? Thresholds.defaultLoadSeconds
        let price = Thresholds.jobPrice(startSeconds: startSeconds)
        swapSeconds += seconds * (Double(round.delayedModels) - Thresholds.toleratedSwapShare)
        swapSeconds = min(max(swapSeconds, 0), price)

        let hasServers = round.claims.contains { $0.servers.contains(where: \.isLive) }
        let pinned = jobs(for: round.claims, gpusPerJob: gpusPerJob) { $0.pinned.contains($1.name) }
        let hasAllJobs = round.allocations.count { $0.isOpen && $0.job.isPlanned } >= demand.count
        if pinned > demand.count {
            raise(to: pinned, "its pinned models need it")
        } else if hasServers, demand.count == 0 {
            raise(to: 1, "a model was requested")
        } else if hasAllJobs, let model = round.crowdedOut.first {
            raise(to: demand.count + 1, "\(model) does not fit beside the pinned models")
        } else if hasAllJobs, swapSeconds >= price, demand.count < round.jobs.settings.servers.max {
            raise(to: demand.count + 1, "swapping costs more than another job")
            swapSeconds = 0
        } else {
            releaseIfSpare(round, hasServers: hasServers, gpusPerJob: gpusPerJob)
        }
        demand.count = min(demand.count, round.jobs.settings.servers.max)
    }

    private mutating func releaseIfSpare(_ round: PlacementRound, hasServers: Bool, gpusPerJob: Int) {
        let now = round.now
        let kept = jobs(for: round.claims, gpusPerJob: gpusPerJob) { claim, server in
            claim.pinned.contains(server.name) || now - claim.usage.usedAt < Thresholds.regretSeconds
        }
        let enough = max(kept, hasServers ? 1 : 0)
        guard enough < demand.count, round.delayedModels == 0, !isDemandHidden(round) else {
            spareJobs = SpareJobs()
            return
        }
        spareJobs.note(needed: enough, of: demand.count, now: now)
        // A job that has not started costs nothing to give up, and one that ends needs no successor.
        // But until a listing shows the cause, a requeued job looks like one that ends.
        let isCauseAwaited = round.claims.contains(where: \.awaitsCauseOfEnd)
        let isRunning = round.allocations.contains { $0.job.isLive && (!$0.run.isEnding || isCauseAwaited) }
        // The models of a requeued job want new servers only after a moment. A new job would lose its place, or go around a hold.
        let isRequeued = round.jobs.memory.jobs.contains { $0.isLive && $0.run == nil && $0.charge != nil }
        let isUnstarted = !hasServers && !isRunning && !isRequeued
        guard let count = isUnstarted ? enough : spareJobs.countToKeep(now: now) else { return }
        demand.count = count
        demand.reason = count > 0 ? "the models in use fit into fewer jobs" : "no model is loaded"
    }

    /// Whether requests are refused for a reason that passes. A running job then looks spare even if its models are wanted.
    private func isDemandHidden(_ round: PlacementRound) -> Bool {
        guard round.allocations.contains(where: \.job.isLive) else { return false }
        // A successor will end the pause of the model for which it was submitted.
        let isAsked = round.claims.contains { $0.history.hasTrouble && $0.usage.isInUse(now: round.now) }
        if isAsked, round.allocations.contains(where: { $0.job.isLive && $0.run.defect != nil }) { return true }
        return round.claims.contains(where: \.isInShortPause) || round.jobs.status(now: round.now).state == .offline
    }

    private mutating func raise(to count: Int, _ reason: String) {
        demand.count = count
        demand.reason = reason
        spareJobs = SpareJobs()
    }

    private func jobs(for claims: [GPUClaim], gpusPerJob: Int, where counts: (GPUClaim, Job) -> Bool) -> Int {
        let needs = claims.flatMap { claim in
            claim.servers.compactMap { $0.isPlanned && counts(claim, $0) ? claim.need : nil }
        }
        return GPUNeed.jobs(for: needs, gpusPerJob: gpusPerJob)
    }

    private mutating func describeFaults(_ round: PlacementRound) {
        demand.withFaults = []
        demand.defects = [:]
        let troubled = round.claims.filter(\.history.hasTrouble)
        for (place, allocation) in round.allocations.enumerated() where allocation.isOpen {
            let name = allocation.job.name
            if let claim = troubled.first(where: { allocation.faults.needsOtherHost($0, in: allocation) }) {
                demand.defects[name] = "fails to start \(claim.model)"
            }
            if allocation.faults.hasOnlyFailures, allocation.tenants.isEmpty { demand.withFaults.insert(name) }
            guard !allocation.faults.leftOut.isEmpty else { continue }
            demand.withFaults.insert(name)
            if round.shortOfGPUs.contains(place) { demand.defects[name] = "has too few sound GPUs" }
        }
    }

    private mutating func describe(_ round: PlacementRound) {
        let loaded = round.claims.filter { $0.servers.contains(where: \.isLive) }
        let isNeededNow = loaded.contains { !$0.pinned.isEmpty }
        demand.usedAt = isNeededNow ? round.now : loaded.map(\.usage.usedAt).reduce(0, max)
        demand.askedAt = isNeededNow ? round.now : loaded.map(\.usage.askedAt).max() ?? -.infinity
        demand.loadSeconds = loaded.map(\.loadSeconds).max() ?? 0
        demand.held = [:]
        // A released job that is silent or suspended will never say that its servers are gone.
        for allocation in round.allocations
        where !allocation.tenants.isEmpty && (allocation.job.isLive || allocation.inventory != nil) {
            demand.held[allocation.job.name] = allocation.held
        }
    }
}

/// For how long each job has been spare. Each has its own time, so that a job which was needed a moment ago does not go with an idle one.
struct SpareJobs: Sendable {
    /// For each number of jobs that would do now: since when it would have.
    private var enoughSince: [Int: Double] = [:]

    mutating func note(needed: Int, of count: Int, now: Double) {
        enoughSince = Dictionary(uniqueKeysWithValues: (needed..<count).map { ($0, enoughSince[$0] ?? now) })
    }

    /// Nil if no job has been spare for long enough to be released.
    func countToKeep(now: Double) -> Int? {
        enoughSince.filter { now - $0.value >= Thresholds.emptyJobSeconds }.keys.min()
    }
}
