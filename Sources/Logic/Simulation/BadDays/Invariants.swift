import Scaling

/// What must hold on a bad day. Each rule compares what a planner does with what is really the case, and returns a violation.
struct Invariants {
    /// How long something may go unnoticed although the scheduler is honest and the node is up: one long step, and a minute.
    static let reactionSeconds = SimulatedSite.longStepSeconds + 60
    /// How far a run's hours may be off.
    private static let hoursToleranceSeconds = 2 * SimulatedSite.longStepSeconds
    /// The longest start in which nothing goes wrong. Each of its three parts may end within a long step.
    static let longestStartSeconds =
        DayScript.queueSeconds.upperBound + DayScript.setupSeconds.upperBound + DayScript.loadSeconds.upperBound
        + 3 * SimulatedSite.longStepSeconds
    /// A model's load, its turn of twice that, and its end.
    static let longestTurnSeconds =
        3 * (DayScript.loadSeconds.upperBound + SimulatedSite.longStepSeconds) + reactionSeconds
    /// What the manual allows after a failed job, and after a rejected submission.
    static let longestPauseSeconds = 3600.0
    private static let rejectionPauseSeconds = 300.0
    /// What the manual allows a server that does not answer.
    static let silenceSeconds = 120.0

    /// Since when listings have been honest, and all nodes up and in touch.
    private var calmSince = 0.0
    /// When a job last failed, a submission was last rejected, and one was last rejected for a limit.
    private var failedAt = -Double.infinity
    private var rejectedAt = -Double.infinity
    private var limitedAt = -Double.infinity
    /// Since when each condition has held that must not last.
    private var since: [String: Double] = [:]
    /// The ids of the jobs that were requeued while a node could not follow them. A scheduler forgets such a run.
    private var forgottenRuns: Set<Int> = []
    private var reportedFault = Excuse.reportedFault
    private var replacements = EarlyReplacements()
    private var estimates = EstimateRule()
    private var budget: BudgetRules
    private var waits = WaitRules()
    private var gpus = GPURules()

    init(nodes: Int) { budget = BudgetRules(nodes: nodes) }

    // MARK: Decisions

    mutating func before(_ directive: Planner.Directive, at node: Int, in site: SimulatedSite) -> String? {
        switch directive {
        case .submit: return doubling(at: node, in: site)
        case .cancel: return nil
        case .report(let event, let record, let reason):
            if event == .failed { noteFailure(of: record, in: site) }
            guard let job = site.scheduler.jobs.first(where: { $0.name == record.name }) else { return nil }
            if event == .failed, job.hasServed, !record.hasAttached {
                return "the log of job \(job.id) is quoted after prompts"
            }
            return isGivenUp(job, by: event, in: site) ? "healthy job \(job.id) is \(event.rawValue): \(reason)" : nil
        }
    }

    private mutating func noteFailure(of record: Job, in site: SimulatedSite) {
        if record.id != nil {
            failedAt = site.now
        } else if record.detail?.hasSuffix("limit") != true {
            rejectedAt = site.now
        } else {
            limitedAt = site.now
        }
    }

    /// No healthy server is given up, unless enough others answer.
    private func isGivenUp(_ job: SimulatedJob, by event: Planner.Event, in site: SimulatedSite) -> Bool {
        guard job.isServing else { return false }
        if event == .failed || event == .ended { return true }
        guard event == .released, !site.isUseless(job) else { return false }
        let others = site.scheduler.jobs.filter { other in
            guard other.id != job.id, other.hasServed else { return false }
            // What the other node has published is a step old.
            return other.node == job.node ? other.isServing : !other.hasEnded
        }
        let hasOtherOwner = others.contains { $0.node != job.node }
        return others.count < neededServers(in: site, knownAt: job.node) && !hasOtherOwner
    }

    /// The servers that the site needs in any case.
    ///
    /// - Parameter node: once the guests' budget is spent, only those of the site's own users count that this node can know of.
    private func neededServers(in site: SimulatedSite, knownAt node: Int? = nil) -> Int {
        let servesGuests = !budget.mayRefuseGuests(in: site)
        let isUsed = site.sessions.contains { session in
            let isKnown = node.map { site.knows(session, at: $0) } ?? true
            return (session.requester == .own && isKnown || servesGuests) && !gpus.keepsFailing(session.model, in: site)
        }
        let isPinned = site.pinnedModels.contains { !gpus.keepsFailing($0, in: site) }
        return max(site.script.settings.servers.minimum(at: site.calendarTime), isUsed || isPinned ? 1 : 0)
    }

    /// No job is submitted beside enough others that are good for a long time yet.
    private func doubling(at node: Int, in site: SimulatedSite) -> String? {
        guard let planner = site.nodes[node].planner else { return nil }
        let isInTouch = site.isCalm && site.now - calmSince > Self.reactionSeconds
        let good = site.scheduler.jobs.filter { job in
            let isYoung = job.state == .queued || job.runSeconds < 0.45 * job.walltime
            guard job.isUsable, isYoung, job.node == node || isInTouch else { return false }
            if replacements.allow(job, in: site) { return false }
            // A job that the planner has given up is cancelled as soon as the scheduler allows.
            guard let record = site.nodes[job.node].job(named: job.name), record.release == nil else { return false }
            // Without an id, and missing from listings, a job cannot be told from one that never arrived.
            if record.hasEnded, job.isUnconfirmed { return false }
            // A late listing may still show it suspended, or its last run's end.
            return job.version.includes(site.version)
                && (isInTouch || job.runs == 0
                    || record.state != .suspended
                        && record.state != .ending && !record.hasEnded)
        }
        let wanted = planner.wantedServers(now: site.time(at: node)).count
        return good.count < wanted ? nil : "a job is submitted beside \(good.map(\.id)), and \(wanted) are wanted"
    }

    /// A pinned model never makes room, except with a second server.
    func release(of model: Int, reason: String, at node: Int, in site: SimulatedSite) -> String? {
        site.pinnedModels.contains(model) && reason.hasPrefix("it makes room") && !site.isAnswering(model: model)
            ? "pinned model \(model) is evicted" : nil
    }

    // MARK: States

    mutating func afterStep(of seconds: Double, in site: SimulatedSite) -> String? {
        observe(site)
        if let violation = waits.afterStep(in: site) ?? budget.afterStep(of: seconds, in: site) { return violation }
        var conditions: [String: Double] = [:]
        for (condition, limit) in site.isCalm ? lastingConditions(in: site) : [] {
            let began = since[condition] ?? site.now
            if site.now - began > limit { return "for \(Int(site.now - began)) s, \(condition)" }
            conditions[condition] = began
        }
        since = conditions
        return hours(in: site) ?? estimates.afterStep(in: site) ?? overbooking(in: site)
    }

    /// Follows the causes of the excuses.
    private mutating func observe(_ site: SimulatedSite) {
        if !site.isCalm {
            calmSince = site.now
            let requeued = site.scheduler.jobs.filter { site.now - ($0.requeuedAt ?? -.infinity) <= Self.reactionSeconds }
            forgottenRuns.formUnion(requeued.map(\.id))
        }
        // A job that can never start is the one fault that outlasts the others.
        let hasUnrunnableJob = site.scheduler.jobs.contains { $0.state == .queued && $0.cause == .unrunnable }
        if site.now <= DayScript.calmAt || hasUnrunnableJob { reportedFault.renew(now: site.now) }
        replacements.observe(site)
        gpus.observe(site)
    }

    /// Whether the last fault is over, and no finding explains that users go without a server.
    private func mustServe(_ site: SimulatedSite) -> Bool {
        guard site.now > DayScript.calmAt else { return false }
        return !reportedFault.holds(now: site.now) || site.nodes.indices.allSatisfy { site.problems(at: $0).isEmpty }
    }

    private func overbooking(in site: SimulatedSite) -> String? {
        site.scheduler.jobs.lazy.compactMap { job in
            job.servers.overbookedGPU.map { "GPU \($0) of job \(job.id) is overbooked" }
        }.first
    }

    /// After the last fault, no model of the site's own users starves.
    private func lastingConditionsOfTenants(in site: SimulatedSite) -> [(String, Double)] {
        guard mustServe(site) else { return [] }
        let wanted = Set(site.sessions.filter { $0.requester == .own }.map(\.model) + site.pinnedModels).filter {
            !gpus.keepsFailing($0, in: site)
        }
        let limit = 3 * Self.longestStartSeconds + Double(wanted.count) * Self.longestTurnSeconds
        return wanted.filter { !site.isAnswering(model: $0) }.map { ("model \($0) has no turn", limit) }
    }

    /// What is wrong now, each with the seconds for which that may last.
    private func lastingConditions(in site: SimulatedSite) -> [(String, Double)] {
        var conditions =
            site.script.tenants.isEmpty ? [] : lastingConditionsOfTenants(in: site) + gpus.lastingConditions(in: site)
        conditions += waits.lastingConditions(in: site)
        for job in site.scheduler.jobs where !job.hasEnded && !job.isEnding {
            let record = site.nodes[job.node].job(named: job.name)
            if record?.hasEnded ?? true {
                // Without jobs on record, listings are ten minutes apart.
                conditions.append(("job \(job.id) is on no record", 600 + Self.reactionSeconds))
            } else if record?.release != nil || job.state == .queued && job.cause == .launchFailed {
                conditions.append(("job \(job.id) is of no use, and is not cancelled", Self.reactionSeconds))
            } else if job.isSuspended || job.state == .queued && [.held, .unrunnable].contains(job.cause) {
                let isReported = site.problems(at: job.node).contains { $0.job == job.name }
                if !isReported { conditions.append(("no finding names job \(job.id)", Self.reactionSeconds)) }
            } else if job.process == .hung {
                conditions.append(("job \(job.id) hangs, and is not given up", Self.silenceSeconds + Self.reactionSeconds))
            }
        }
        let needed = neededServers(in: site)
        guard needed > 0, !site.nodes.indices.contains(where: { !site.openServers(at: $0).isEmpty }) else {
            return conditions
        }
        if !site.scheduler.jobs.contains(where: { $0.isUsable || $0.process == .hung }), !mayPause(in: site) {
            conditions.append(("a server is needed, and no job is on its way", 2 * Self.reactionSeconds))
        }
        if mustServe(site) {
            conditions.append(
                ("a server is needed, none answers, and no recent fault explains it", 3 * Self.longestStartSeconds))
        }
        return conditions
    }

    /// Whether a failure, or a limit that still applies, explains that nothing is submitted.
    private func mayPause(in site: SimulatedSite) -> Bool {
        let isAtLimit = site.scheduler.has(.submitLimit, now: site.now) && site.scheduler.jobs.contains { !$0.hasEnded }
        let isPaused = site.nodes.indices.contains { site.nodes[$0].planner?.memory.backoff.until ?? 0 > site.time(at: $0) }
        let isFull = site.scheduler.jobs.count(where: \.isSuspended) >= 2 * site.script.settings.servers.max
        // Nothing shows a node that an administrator has lifted a limit.
        let refusedAt = site.scheduler.has(.submitLimit, now: site.now) ? rejectedAt : max(rejectedAt, limitedAt)
        let hasCause = site.now - failedAt <= Self.longestPauseSeconds || site.now - refusedAt <= Self.rejectionPauseSeconds
        return isAtLimit || isFull || isPaused && hasCause
    }

    /// No hour counts twice, and those of a job whose end was listed are the scheduler's.
    private func hours(in site: SimulatedSite) -> String? {
        for job in site.scheduler.jobs where job.runs > 0 {
            guard let record = site.nodes[job.node].job(named: job.name) else { continue }
            let counted = record.hours.nodes * 3600 / Double(site.script.nodesPerJob)
            let isFinal = job.hasEnded && record.hasEnded && record.id != nil && site.now - calmSince > 600 && job.runs == 1
            let isForgotten = forgottenRuns.contains(job.id)
            let isBlind = site.now - calmSince <= Self.reactionSeconds
            let tolerance = Double(job.runs) * Self.hoursToleranceSeconds
            let isTooLow = isFinal && !isForgotten && counted < job.totalSeconds - tolerance
            if !isBlind, counted > job.totalSeconds + tolerance || isTooLow {
                return "job \(job.id) has run \(Int(job.totalSeconds)) s, and \(Int(counted)) s are counted"
            }
            let gpuHours = record.hours.nodes * Double(ListingPrinter.gpusPerNode)
            if (record.hours.gpus - gpuHours).magnitude > 0.001 { return "job \(job.id) has \(record.hours.gpus) GPU-hours" }
        }
        return nil
    }
}
