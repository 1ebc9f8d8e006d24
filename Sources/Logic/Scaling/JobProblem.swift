/// Something about a model's jobs that is unlikely to pass unless a person acts.
package struct JobProblem: Sendable, Equatable {
    package enum Kind: String, CaseIterable, Sendable {
        case rejected, failing, held, unrunnable, overdue, limited, suspended, unlisted, stuck, budget, recipe
        case gpus, crowded, swapping, outdated, loading, faulty, unreachable

        /// - Parameter job: the argument of a command that it names.
        fileprivate func advice(job: String) -> String {
            switch self {
            case .rejected: "correct the job's options or its account; meshnode doctor tries them"
            case .failing: "read its log with meshnode jobs log \(job), and correct its setup or command"
            case .unreachable: "open the mesh port to compute nodes, or set backend.nodeAddress or backend.proxy"
            case .held: "release it with scontrol release or qrls, or end it with meshnode jobs cancel \(job)"
            case .unrunnable: "correct the job's options or walltimeSeconds, and reload"
            case .overdue: "check that the queue runs and has hosts that fit the job's options"
            case .limited: "use a queue in which two jobs may run, or accept a gap at each walltime"
            case .suspended: "use a queue whose jobs are not preempted, or end it with meshnode jobs cancel \(job)"
            case .unlisted: "check the scheduler's commands as the node's user; its server keeps answering"
            case .stuck: "ask the cluster's administrator to remove the job"
            case .budget: "correct start.nodeHoursPerDay or start.gpuHoursPerDay"
            case .recipe: "install or correct that file on the login node; meshnode globus check tries it"
            case .gpus: "make the shared job's options ask for as many GPUs as its gpus says"
            case .crowded: "raise the shared job's max, or unpin a model"
            case .swapping: "raise the shared job's max or gpus, or move a model elsewhere"
            case .loading: "read its log with meshnode jobs log \(job); if it is merely slow, set its start.expectedSeconds"
            case .faulty: "report the GPU to the host's administrator; it is tried again later"
            case .outdated: "wait for that job, or give it the running one's hosts with meshnode jobs cancel \(job)"
            }
        }
    }

    package let kind: Kind
    /// The name of the job that has the problem; nil if it is the model's.
    package let job: String?
    /// What is wrong, with the scheduler's own words.
    package let text: String
    /// The line of the job's log that tells why, which stays at this site.
    package var errorLine: String?
    /// The id of the job that its advice is about.
    var advisedJob: String?

    package var advice: String { kind.advice(job: advisedJob ?? "JOB") }
    package var textForOperators: String { text + (errorLine.map { ", and its log says: \($0)" } ?? "") }
    /// Whether it is why the model has no server.
    package var isFailure: Bool { [.rejected, .failing, .unreachable, .held, .unrunnable].contains(kind) }
}

extension JobProblem {
    package init(recipeFault: String) { self.init(kind: .recipe, job: nil, text: recipeFault) }
}

extension Planner {
    /// A failure that nothing has followed for this long is no longer news.
    private static let failureNewsSeconds = 86_400.0

    package func problems(now: Double) -> [JobProblem] {
        let ofJobs = memory.jobs.filter { !$0.hasEnded }.compactMap { problem(of: $0, now: now) }
        return [failureProblem(now: now)].compactMap(\.self) + ofJobs + [budgetProblem].compactMap(\.self)
    }

    /// A single crash of a server that has worked needs nobody: the next job takes its place.
    private func failureProblem(now: Double) -> JobProblem? {
        guard let failure = memory.backoff.failure, failure.stage != .service || memory.backoff.count > 1,
            now - failure.at < Self.failureNewsSeconds, situation.withdrawalReason == nil
        else { return nil }
        var text = "its last job \(failure.cause)"
        let serving = memory.jobs.filter(\.isServing)
        if !serving.contains(where: \.isPlanned), let endsAt = serving.compactMap({ $0.run?.endsAt }).max() {
            text = "its last server ends in \(Self.minutes(endsAt - now)), and its successor \(failure.cause)"
        }
        guard failure.stage != .submission else { return JobProblem(kind: .rejected, job: nil, text: text) }
        let kind: JobProblem.Kind = failure.cause == JobReport.Ending.unreached.text ? .unreachable : .failing
        let failed = memory.jobs.last(where: \.hasFailed)
        return JobProblem(kind: kind, job: nil, text: text, errorLine: failed?.errorLine, advisedJob: failed?.reference)
    }

    private func problem(of job: Job, now: Double) -> JobProblem? {
        func problem(_ kind: JobProblem.Kind, _ text: String) -> JobProblem {
            JobProblem(kind: kind, job: job.name, text: "job \(job.id ?? job.name) \(text)", advisedJob: job.reference)
        }
        if let cancelledAt = job.release?.firstCancelledAt, now - cancelledAt >= Thresholds.stuckSeconds {
            return problem(.stuck, "was cancelled \(Self.minutes(now - cancelledAt)) ago, and is still there")
        }
        // The other problems of a server are those of its shared job.
        guard job.isLive, job.sharedJob == nil else { return nil }
        if let absence = job.absence, now - absence.since >= Thresholds.unlistedWarningSeconds, !job.isAtFormerScheduler {
            return problem(.unlisted, "is missing from the scheduler's listings")
        }
        if job.run?.isSuspended == true { return problem(.suspended, "is suspended on \(job.run?.hosts ?? "")") }
        guard let wait = job.wait else { return nil }
        let detail = job.detail.map { ": \($0)" } ?? ""
        switch wait.cause {
        case .held: return problem(.held, "is held\(detail)")
        case .unrunnable: return problem(.unrunnable, "can never start\(detail)")
        case .limit where memory.jobs.contains { $0.isServing && !$0.isPlanned }:
            return problem(.limited, "cannot start before the job that it replaces has ended\(detail)")
        case _ where isOverdue(wait, now: now):
            return problem(.overdue, "has waited \(Self.minutes(now - wait.since))\(detail)")
        default: return nil
        }
    }

    private func isOverdue(_ wait: Job.Wait, now: Double) -> Bool {
        let usual = Thresholds.overdueSeconds(startSeconds: assumedStartSeconds)
        let limit = wait.startsAt == nil ? usual : max(usual, Thresholds.maxEstimatedWaitSeconds)
        return now - wait.since >= limit
    }

    private var budgetProblem: JobProblem? {
        let budget = settings.guestBudget
        if budget.gpuHours != nil, let job = memory.jobs.last(where: { $0.charge != nil }), job.gpus == nil {
            return JobProblem(kind: .budget, job: nil, text: "the scheduler names no GPUs, so no GPU-hours are counted")
        }
        let seconds = secondsOfOneJob(after: Hours())
        guard seconds > 0, let loadSeconds, seconds <= loadSeconds else { return nil }
        let text = "the \(budget.text) per day for other sites do not pay for one start of \(Int(loadSeconds)) s"
        return JobProblem(kind: .budget, job: nil, text: text)
    }

    private static func minutes(_ seconds: Double) -> String { "\(Int(max(seconds / 60, 0).rounded(.up))) min" }
}
