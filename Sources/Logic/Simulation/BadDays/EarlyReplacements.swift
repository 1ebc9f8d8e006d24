import Scaling

/// The jobs that may get a successor although most of their walltime is left.
struct EarlyReplacements {
    /// By the job's id.
    private var excuses: [Int: Excuse] = [:]

    mutating func observe(_ site: SimulatedSite) {
        excuses = excuses.filter { $0.value.holds(now: site.now) }
        for job in site.scheduler.jobs {
            let isUnderWay = excuses[job.id] != nil && awaitsSuccessor(job, in: site)
            if isUnderWay || hasCause(job, in: site) { excuses[job.id, default: .earlyReplacement].renew(now: site.now) }
        }
    }

    func allow(_ job: SimulatedJob, in site: SimulatedSite) -> Bool {
        hasCause(job, in: site) || excuses[job.id]?.holds(now: site.now) == true
    }

    private func hasCause(_ job: SimulatedJob, in site: SimulatedSite) -> Bool {
        guard job.isServing else { return false }
        if job.servers.hasFailingLoad { return true }
        // The estimate may be far too long after missed starts. `EstimateRule` checks it.
        guard let seconds = site.nodes[job.node].planner?.startSeconds, seconds > Invariants.longestStartSeconds else {
            return false
        }
        let modelSeconds = DayScript.loadSeconds.upperBound + SimulatedSite.longStepSeconds
        let lead = Thresholds.successorLead(startSeconds: seconds + modelSeconds, walltimeSeconds: job.walltime)
        return job.walltime - job.runSeconds <= lead + Invariants.reactionSeconds
    }

    /// Whether its planner has decided to replace it, and too few other jobs serve so far.
    private func awaitsSuccessor(_ job: SimulatedJob, in site: SimulatedSite) -> Bool {
        let node = site.nodes[job.node]
        func isBeingReplaced(_ job: SimulatedJob) -> Bool { node.job(named: job.name)?.run?.needsSuccessor == true }
        guard isBeingReplaced(job), let planner = node.planner else { return false }
        let staying = site.scheduler.jobs.count { $0.node == job.node && $0.isServing && !isBeingReplaced($0) }
        return staying < planner.wantedServers(now: site.time(at: job.node)).count
    }
}
