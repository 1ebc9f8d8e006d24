import Gossip

/// The model's state, as users see it.
extension Planner {
    package struct Status: Sendable, Equatable {
        /// Ordered by how soon a server is likely to answer.
        package enum State: Sendable, Comparable {
            case starting, queued, stopped, failed, offline

            package var published: ModelState {
                switch self {
                case .starting: .starting
                case .queued: .queued
                case .stopped: .stopped
                case .failed: .failed
                case .offline: .offline
                }
            }
        }

        package var state: State
        package var etaSeconds: Double?
        package var reason: String?
    }

    static let schedulerIsDown = "its scheduler does not answer"
    /// How the reasons begin for a job that waits for a person. The site's other nodes see only the text.
    static let jobIsHeld = "its job is held"
    static let jobCanNeverStart = "its job can never start"
    /// Without the time to load, only a wait of at least this length is worth telling.
    private static let noticeableWaitSeconds = 60.0

    /// The state of the model while no server takes requests.
    package func status(now: Double) -> Status {
        var status = status(among: memory.jobs, now: now)
        var estimates = estimates
        status.etaSeconds = estimates.check(status.etaSeconds, isLoading: status.state == .starting, now: now)
        return status
    }

    /// The state of a shared job, for a model that none of its running jobs can start.
    func statusOfNextJob(now: Double) -> Status {
        status(among: memory.jobs.filter { $0.isLive && !$0.isServing }, now: now)
    }

    mutating func followEstimate(now: Double) {
        guard servingCount == 0, wantedServers(now: now).count > 0 else {
            estimates = EstimateWatch()
            return
        }
        let status = status(among: memory.jobs, now: now)
        if status.state > .queued { estimates = EstimateWatch() }
        _ = estimates.check(status.etaSeconds, isLoading: status.state == .starting, now: now)
    }

    private func status(among candidates: [Job], now: Double) -> Status {
        // A job that is still queued cannot attach before the scheduler answers again.
        let jobs = candidates.filter { job in
            job.isLive && (schedulerError == nil || job.run.map { now < $0.endsAt ?? .infinity } == true)
        }
        // A job without an estimate may start at any moment, but one that runs is ahead of it.
        let soonest = jobs.filter { !$0.isInterrupted }.map { status(of: $0, now: now) }
            .min { ($0.state, $0.etaSeconds ?? 0) < ($1.state, $1.etaSeconds ?? 0) }
        if let obstacle = outlook.obstacle, soonest?.state != .starting { return obstacle }
        if let soonest { return soonest }
        if schedulerError != nil { return Status(state: .offline, reason: Self.schedulerIsDown) }
        if now < memory.backoff.until { return Status(state: .failed, reason: memory.backoff.reason) }
        if let interrupted = jobs.first {
            let what = interrupted.run?.isSuspended == true ? "is suspended" : "is being ended"
            return Status(state: .queued, etaSeconds: startSeconds, reason: "its job \(what) by the scheduler")
        }
        if maySubmit(now: now), fundedServers(now: now) > situation.otherServers {
            return Status(state: .queued, etaSeconds: startSeconds)
        }
        guard settings.servers.max > 0 else { return Status(state: .stopped, reason: "no server is attached") }
        let released = memory.jobs.last?.release.map { "released: \($0.reason)" }
        return Status(state: .stopped, reason: situation.withdrawalReason ?? memory.backoff.reason ?? released)
    }

    private func status(of job: Job, now: Double) -> Status {
        let detail = job.detail.map { ": \($0)" } ?? ""
        switch job.phase {
        case .running(let run) where run.readyAt != nil:
            return Status(state: .starting, etaSeconds: 0, reason: run.isAnswering ? nil : "its server does not answer")
        case .running(let run):
            let seconds = loadSeconds.map { max($0 - run.clock.seconds(at: now), 0) }
            let reason = situation.jobDemand == nil ? nil : "its job runs its setup, or cannot reach its node"
            return Status(state: .starting, etaSeconds: seconds, reason: reason)
        case .queued(let wait) where wait.cause == .held: return Status(state: .failed, reason: Self.jobIsHeld + detail)
        case .queued(let wait) where wait.cause == .unrunnable:
            return Status(state: .failed, reason: Self.jobCanNeverStart + detail)
        case .queued(let wait):
            let reason = job.sharedJob == nil ? "its job is queued\(detail)" : job.detail
            return Status(state: .queued, etaSeconds: secondsToAnswer(after: wait, now: now), reason: reason)
        case .submitting, .ended: return Status(state: .queued, etaSeconds: startSeconds)
        }
    }

    private func secondsToAnswer(after wait: Job.Wait, now: Double) -> Double? {
        let usualStart = wait.cause == .ordinary ? wait.ordinarySince + queueSeconds : nil
        guard let startsAt = wait.startsAt ?? usualStart else { return nil }
        let seconds = isEndOfLeavingJob(startsAt) ? 0 : max(startsAt - now, 0)
        if let loadSeconds { return seconds + loadSeconds }
        return seconds > Self.noticeableWaitSeconds ? seconds : nil
    }

    /// Whether a start was estimated from the walltime of a job that is about to free its hosts much sooner.
    private func isEndOfLeavingJob(_ moment: Double) -> Bool {
        memory.jobs.contains { job in
            guard let endsAt = job.run?.endsAt, !job.isLive || job.isEnding else { return false }
            return abs(moment - endsAt) < Thresholds.handoverSeconds
        }
    }
}
