/// Decides which jobs one model has: when to submit one, and when to drain and cancel one. docs/internals/scaling.md has the whole picture.
///
/// It does no I/O. Its owner passes in the time, saves `memory`, and then carries out the directives. So every job is on record before the
/// scheduler hears of it.
///
/// The planner's time is in seconds, and never jumps. It agrees with the calendar when the node starts, and `Situation` says how far they have
/// moved apart since.
package struct Planner: Sendable {
    package struct Settings: Sendable, Equatable {
        package var servers = ServerCount()
        /// Whether the model has at least one server, unless the operator has unpinned it.
        package var isKept = false
        /// The last server is released after this time without a request.
        package var idleSeconds = 7200.0
        /// The time from a job's start to its first answer, until that was measured.
        package var expectedSeconds: Double?
        /// How long a shared job may take until it can start servers.
        package var setupSeconds: Double?
        package var guestBudget = GuestBudget()
        /// A job whose server no longer answers is given up after this time.
        package var silenceSeconds = 120.0
        /// A digest of what a job is submitted with. Jobs with another are replaced.
        package var recipe = ""
        /// Set if the jobs are shared.
        package var contents: JobContents?
        /// The length of a job; nil if unknown.
        package var walltimeSeconds: Int?
        /// Nil if the jobs are a scheduler's.
        package var direct: DirectLaunch?
        /// Set if the jobs are servers in a shared job.
        package var tenancy: Tenancy?
        /// Whether two jobs would get the same GPUs, so that one must end before the next is submitted.
        package var isExclusive = false

        package init() {}
    }

    /// What the node knows of the model at one moment.
    package struct Situation: Sendable {
        package var load = RequestLoad()
        /// The names of the jobs that have reported within `Thresholds.reportTimeoutSeconds`.
        package var reporting: Set<String> = []
        /// The names of the jobs whose servers answer.
        package var answering: Set<String> = []
        /// The names of the jobs whose servers have requests, or may still be given one.
        package var busy: Set<String> = []
        /// Servers that answer and belong to no job.
        package var otherServers = 0
        /// Why this node submits nothing for a moment. Requests wait.
        package var delayReason: String?
        /// Why this node may submit nothing. Requests are refused.
        package var blockedReason: String?
        /// Why this node is to keep no job at all.
        package var withdrawalReason: String?
        /// How far the calendar is ahead of the planner's time, because the machine's clock was set.
        package var calendarOffsetSeconds = 0.0
        /// How far the schedule's time zone is ahead of UTC.
        package var utcOffsetSeconds = 0.0
        /// When the node's announced maintenance begins, by the calendar.
        package var maintenanceAt: Double?
        /// Nil unless the site starts the model for other sites too.
        package var federation: FederationState?
        /// Set if the jobs are shared. It takes the place of `load`.
        var jobDemand: JobDemand?

        package init() {}
    }

    package enum Directive: Sendable, Equatable {
        case submit(Job)
        case cancel(Job)
        /// Something has happened to a job that operators should know.
        case report(Event, Job, reason: String)
    }

    package enum Event: String, CaseIterable, Sendable {
        case submitted, started, ready, suspended, resumed, requeued, released, ended, failed
    }

    package var settings: Settings
    package internal(set) var memory: Memory
    /// Why the latest listing failed.
    package internal(set) var schedulerError: String?
    var situation = Situation()
    var meter = DemandMeter()
    var lending = Lending()
    var direct = DirectState()
    var usage: ModelUsage
    var outlook = GPUOutlook()
    var estimates = EstimateWatch()
    /// Why `memory.demanded` last changed.
    var demandChange = DemandChange.rose("it is in use")
    /// When the latest listing, successful or not, began and ended.
    var listing = (beganAt: -Double.infinity, endedAt: -Double.infinity)
    /// When a job last reported that it is being ended. Only a later listing shows why.
    var warnedAt = -Double.infinity
    /// How many of the account's jobs the latest listing had.
    var listedJobs = 0
    /// The planner needs a listing that began at this time or later.
    var listingNeededAt: Double
    /// The last server is not released before this time, so that the requests that have waited for it can arrive.
    var graceUntil: Double
    /// The jobs whose end of walltime is known only from before the node's start. The clock may have been set ahead since.
    var jobsWithUnconfirmedEnd: Set<String>
    /// The jobs that someone else has cancelled.
    var cancelledJobs: Set<String>
    /// Since when each job that the scheduler ends has been seen to end.
    var endingSince: [String: Double] = [:]
    /// When a person last ended a job. Earlier requests are no reason for another.
    var demandForgottenAt = -Double.infinity
    /// When a shared job was last replaced for its GPUs.
    var replacedAt = -Double.infinity
    /// When the hosts of each job with a faulty GPU were last added to those to avoid. The scheduler may have rejected that since.
    var hostsAvoidedAt: [String: Double] = [:]
    let createdAt: Double
    private var tickedAt: Double

    package init(_ settings: Settings, _ memory: Memory, now: Double) {
        self.settings = settings
        // The clock may have been set back while the node was down.
        self.memory = memory.shifted(by: min(now - memory.latestTime, 0))
        usage = ModelUsage(self.memory)
        // An operator who restarts the node has probably corrected something.
        self.memory.backoff.until = 0
        createdAt = now
        tickedAt = now
        listingNeededAt = now
        graceUntil = now + Thresholds.firstRequestGraceSeconds
        jobsWithUnconfirmedEnd = Set(memory.jobs.filter { $0.run != nil }.map(\.name))
        // Every release stores only the text of how a job has ended.
        cancelledJobs = Set(memory.jobs.filter { $0.detail?.hasPrefix(JobReport.Ending.cancelled.text) == true }.map(\.name))
        for (index, job) in memory.jobs.enumerated() {
            self.memory.jobs[index].run?.isReporting = false
            self.memory.jobs[index].run?.isAnswering = false
            self.memory.jobs[index].run?.silentSeconds = 0
            self.memory.jobs[index].run?.clock.skipDowntime(
                charged: job.charge?.seconds ?? 0, wasSuspended: job.run?.activity == .suspended, now: now)
            // The command that was submitting it may have outlived the node.
            if job.phase == .submitting { self.memory.jobs[index].visibleAt = now + Thresholds.submissionSettleSeconds }
        }
    }

    /// Compares what is wanted with what is. Call this about once a second, and after every other event.
    package mutating func onTick(_ situation: Situation, now: Double) -> [Directive] {
        let elapsed = max(now - tickedAt, 0)
        let seconds = min(elapsed, Thresholds.maxTickSeconds)
        self.situation = situation
        tickedAt = now

        var directives = observeServers(seconds: seconds, now: now)
        countHours(seconds: elapsed, now: now)
        noteEndings(now: now)
        // In a shared job, each grant brings a new estimate.
        if settings.tenancy == nil { followEstimate(now: now) }

        if let demand = situation.jobDemand {
            follow(demand, now: now)
        } else {
            usage.observe(situation.load, seconds: seconds, now: now)
            followFederation(seconds: seconds, now: now)
            followLoad(seconds: seconds, now: now)
        }

        assignCosts(now: now)
        directives += releaseUnfunded(now: now)
        // A server that is released while the scheduler is silent could not be replaced.
        guard isSchedulerAnswering else { return directives }
        directives += releaseUnwanted(now: now)
        directives += cancelReleased(now: now)
        directives += submitMissing(now: now)
        return directives
    }

    /// False until the first listing after the node's start.
    var isSchedulerAnswering: Bool { schedulerError == nil && listing.endedAt >= createdAt }

    package enum StartAnswer: Sendable, Equatable {
        /// - Parameter seconds: the expected time to the first answer.
        case starting(seconds: Double?)
        case refused(String)
    }

    /// A request has found no server.
    package mutating func onRequest(by requester: Requester, now: Double) -> StartAnswer {
        let isServerComing = memory.jobs.contains { $0.isPlanned || $0.isServing }
        if !isServerComing, let refusal = refusal(of: requester, now: now) { return .refused(refusal) }
        noteRequest(by: requester, now: now)
        return .starting(seconds: status(now: now).etaSeconds)
    }

    mutating func noteRequest(by requester: Requester, now: Double) {
        var arrivals = Arrivals()
        arrivals.add(requester)
        noteUse(arrivals, now: now)
        usage.noteAsk(by: requester, now: now)
        if memory.demanded == 0 { setDemand(1, "it was requested") }
        memory.isDemandMet = nil
        lending.isHandingOver = false
    }

    private func refusal(of requester: Requester, now: Double) -> String? {
        if let reason = situation.withdrawalReason ?? blockedReason(now: now) { return reason }
        if settings.servers.max == 0 { return "no server is attached" }
        if schedulerError != nil { return Self.schedulerIsDown }
        if now < memory.backoff.until { return memory.backoff.reason }
        if let reason = outlook.obstacle?.reason ?? (requester == .own ? nil : outlook.refusalOfGuests) { return reason }
        guard !requester.isOfThisSite, !hasGuestBudget else { return nil }
        return "the \(settings.guestBudget.text) \(Self.budgetRefusalEnding)"
    }

    /// How a refusal ends that holds until midnight (UTC). Other nodes see only the text.
    package static let budgetRefusalEnding = "per day allowed for other sites are spent"

    /// Sets the operator's override of `isKept`. It also ends the pause after a failure.
    package mutating func onPin(_ isPinned: Bool) {
        memory.isPinned = isPinned
        if settings.direct?.canStop == false { direct.abandonedAt = nil }
        memory.backoff.until = 0
    }

    /// The settings have changed. A new recipe may be the cure for a failure, and is tried at once, on any host.
    package mutating func onSettings(_ next: Settings) {
        let hasChanged = next.recipe != settings.recipe || next.walltimeSeconds != settings.walltimeSeconds
        if hasChanged, !settings.recipe.isEmpty {
            memory.backoff = JobFailures()
            memory.avoidedHosts = AvoidedHosts()
        }
        if next.tenancy == nil { outlook = GPUOutlook() }
        for index in indices(where: \.isLive) {
            let job = memory.jobs[index]
            // Releases up to 0.3.0 store no contents.
            if job.recipe == next.recipe { memory.jobs[index].contents = next.contents }
            let isChangeUndone = !settings.recipe.isEmpty && !job.isCurrent(under: settings) && job.isCurrent(under: next)
            if isChangeUndone { memory.jobs[index].run?.needsSuccessor = false }
        }
        settings = next
    }

    /// The settings name another way to a scheduler. It may well be the same scheduler, which its next listing shows.
    package mutating func onSchedulerChange(now: Double) {
        for index in indices(where: { !$0.hasEnded }) { memory.jobs[index].isAtFormerScheduler = true }
        memory.backoff = JobFailures()
        schedulerError = nil
        listing = (beganAt: now.nextDown, endedAt: -.infinity)
    }

    mutating func release(_ index: Int, _ reason: String) -> Directive {
        memory.jobs[index].release = Job.Release(reason: reason)
        return .report(.released, memory.jobs[index], reason: reason)
    }

    func indices(where condition: (Job) -> Bool) -> [Int] { memory.jobs.indices.filter { condition(memory.jobs[$0]) } }

    /// Updates `Situation.calendarOffsetSeconds` between two ticks.
    package mutating func setCalendarOffset(seconds: Double) { situation.calendarOffsetSeconds = seconds }

    func calendarTime(_ now: Double) -> Double { now + situation.calendarOffsetSeconds }

    /// The servers that answer and are not being ended, with or without a job.
    var servingCount: Int { memory.jobs.count(where: \.isServing) + situation.otherServers }

    package var isKept: Bool { memory.isPinned ?? settings.isKept }

    // MARK: Estimates

    /// The expected time from a job's start to its first answer; nil if it is neither measured nor configured.
    var loadSeconds: Double? {
        memory.loadSeconds.typical ?? settings.expectedSeconds
            ?? settings.tenancy.map { _ in Thresholds.defaultTenantLoadSeconds }
    }

    var queueSeconds: Double { settings.tenancy == nil ? memory.queueSeconds.typical ?? 0 : outlook.waitSeconds }

    /// The expected time from a submission to the first answer.
    package var startSeconds: Double? { loadSeconds.map { queueSeconds + $0 } }
    /// The loads that a start would cost other models, which have to make room.
    package var displacedSeconds: Double { outlook.displacedSeconds }
    var assumedStartSeconds: Double { startSeconds ?? Thresholds.defaultLoadSeconds }
}
