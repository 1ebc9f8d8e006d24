/// One scheduler job, or one server in a shared job. Times are the planner's.
package struct Job: Codable, Sendable, Equatable {
    package enum Phase: Codable, Sendable, Equatable {
        /// The job is recorded, and the scheduler has not confirmed it.
        case submitting
        case queued(Wait)
        case running(Run)
        case ended(at: Double)
    }

    package struct Wait: Codable, Sendable, Equatable {
        /// When the job was queued or requeued.
        var since: Double
        /// Since when its wait has been an ordinary one.
        var ordinarySince: Double
        var cause = JobReport.WaitCause.ordinary
        /// The scheduler's estimate.
        package var startsAt: Double?
        /// Whether the scheduler is ending the job, although no listing has shown it running.
        var isEnding = false
    }

    /// One run of a job on its hosts. A job that is requeued begins another.
    package struct Run: Codable, Sendable, Equatable {
        /// What the scheduler last said of the run, or the job itself if it was warned.
        enum Activity: String, Codable, Sendable {
            case running, suspended, ending
        }

        /// A later run has a higher number.
        package let number: UInt64
        package var startedAt: Double
        /// The end of its walltime, if it has one.
        package var endsAt: Double?
        package var hosts: String
        var activity = Activity.running
        var clock: RunClock
        /// When its server first answered.
        package var readyAt: Double?
        /// Whether the job has reported within the last seconds, and whether its server answers.
        var isReporting = false
        var isAnswering = false
        /// Whether the run nears its end, or has outdated settings, so that another job takes its place.
        package internal(set) var needsSuccessor = false
        /// Set if that is because of its GPUs, such as `has too few sound GPUs`.
        var defect: String?
        /// For how long its server has not answered.
        var silentSeconds = 0.0

        /// A job that reports is not suspended, whatever a late listing says.
        var isSuspended: Bool { activity == .suspended && !isReporting }
        package var isEnding: Bool { activity == .ending }
    }

    /// The decision to end a job. It is cancelled once its server has no more requests.
    package struct Release: Codable, Sendable, Equatable {
        package var reason: String
        /// When it was first and last cancelled.
        var firstCancelledAt: Double?
        var cancelledAt: Double?
        /// Whether the scheduler has accepted a cancellation.
        var isConfirmed = false
    }

    /// A time in which listings have lacked the job.
    struct Absence: Codable, Sendable, Equatable {
        var since: Double
        /// For how long the job has not reported either. Only times between two listings count.
        var silentSeconds = 0.0
    }

    /// The name at the scheduler, by which the job is found again.
    package let name: String
    package var submittedAt: Double
    /// Why it was submitted.
    package let reason: String
    /// A digest of the settings that it was submitted with, and their walltime.
    package let recipe: String
    var configuredWalltimeSeconds: Int?
    /// Set for a shared job until it has ended.
    var contents: JobContents?
    package var constraints = JobConstraints()
    /// The scheduler's id, once known.
    package var id: String?
    package var phase = Phase.submitting
    /// The scheduler's word on why it waits, or how it ended.
    package var detail: String?
    package var nodes = 1
    /// Nil if the scheduler names none.
    package var gpus: Int?
    package var hours = Hours()
    /// The latest run, and how much of it `hours` contains. It outlasts the run, which a late listing may seem to end.
    var charge: Charge?
    /// Whether it runs only for other sites' users, and so spends their daily budget.
    package var isForGuests = false
    /// Whether enough other servers answer. It takes no requests, and is needed again if that changes before it is released.
    package var isSurplus = false
    package var release: Release?
    package var hasFailed = false
    /// For a start that has failed: where it ran, and the line of its log that tells why. That line is for the site's operators alone.
    var failedHosts: String?
    package var errorLine: String?
    /// Whether a server of any of its runs has attached. From then on its log may quote prompts.
    package var hasAttached = false
    /// Whether the model's settings have named another scheduler since, and that one has not listed the job.
    package var isAtFormerScheduler = false
    /// The expected time to a first answer, as published when the job was submitted.
    var expectedSeconds: Double?
    /// A listing that began before this time may lack the job although it exists.
    var visibleAt: Double
    var absence: Absence?
    /// For a server in a shared job: the name of that in the settings, and where the server runs or has run.
    package var sharedJob: String?
    package var assignment: GPUAssignment?
    /// For such a server: its part of the hours of its job's nodes and GPUs.
    var costShare: Double?

    struct Charge: Codable, Sendable, Equatable {
        var run: UInt64
        var seconds: Double
    }

    package var run: Run? {
        get { if case .running(let run) = phase { run } else { nil } }
        set { if let newValue { phase = .running(newValue) } }
    }

    /// What an operator types for it. The id of a server in a shared job has a `#`, and its name needs no quotes.
    var reference: String { sharedJob == nil ? id ?? name : name }

    package var wait: Wait? { if case .queued(let wait) = phase { wait } else { nil } }
    package var hasEnded: Bool { endedAt != nil }
    package var endedAt: Double? { if case .ended(let at) = phase { at } else { nil } }

    /// The nodes and GPUs that it pays for now.
    package var cost: (nodes: Double, gpus: Double) {
        let share = costShare ?? 1
        return (Double(nodes) * share, Double(gpus ?? 0) * share)
    }

    var isEnding: Bool { run?.isEnding ?? wait?.isEnding ?? false }

    /// Whether the latest listing lacks it.
    package var isUnlisted: Bool { absence != nil }

    /// Whether its server may be sent new requests.
    package var acceptsRequests: Bool { release == nil && !isSurplus && run?.isEnding == false }

    /// Whether it exists and is wanted.
    var isLive: Bool { !hasEnded && release == nil }
    var isServing: Bool { isLive && run.map { $0.isAnswering && !$0.isEnding } == true }
    /// Whether it is one of the model's servers, now or later. One that needs a replacement is not.
    var isPlanned: Bool { isLive && !isInterrupted && run?.needsSuccessor != true }
    /// Whether it is planned, and its server has yet to answer for the first time.
    var isPending: Bool { isPlanned && run?.readyAt == nil }

    /// Whether the scheduler has taken its server away, or is about to.
    var isInterrupted: Bool {
        guard isLive else { return false }
        guard let run else { return isEnding }
        let hasVanished = run.readyAt != nil && absence?.silentSeconds ?? 0 >= Thresholds.listingIntervalSeconds
        return run.isEnding || run.isSuspended || hasVanished
    }

    /// Whether it waits for something that only a person can change.
    var isBlocked: Bool { isLive && (wait?.cause == .held || wait?.cause == .unrunnable) }

    package enum State: String, CaseIterable, Sendable {
        case submitting, queued, held, unrunnable, loading, serving, unresponsive, suspended, draining, ending, ended, failed
    }

    /// The job's state, as operators see it.
    package var state: State {
        if hasFailed { return .failed }
        switch phase {
        case .ended: return .ended
        case _ where release != nil: return .draining
        case .submitting: return .submitting
        case .queued(let wait) where wait.isEnding: return .ending
        case .queued(let wait) where wait.cause == .held: return .held
        case .queued(let wait) where wait.cause == .unrunnable: return .unrunnable
        case .queued: return .queued
        case .running(let run) where run.isEnding: return run.isAnswering ? .draining : .ending
        case .running(let run) where run.isSuspended: return .suspended
        case .running where isSurplus: return .draining
        case .running(let run) where run.isAnswering: return .serving
        case .running(let run): return run.readyAt == nil ? .loading : .unresponsive
        }
    }
}
