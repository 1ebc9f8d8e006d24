/// One scheduler job that runs, or is to run, a server of a model. Times are seconds since 1970.
package struct Job: Codable, Sendable, Equatable {
    package enum Phase: Codable, Sendable, Equatable {
        /// The job is recorded, and the scheduler has not confirmed it.
        case submitting
        /// - Parameter startsAt: the scheduler's estimate.
        case queued(since: Double, startsAt: Double?)
        case running(Run)
        case ended(at: Double)
    }

    /// One run of a job on its nodes. A job that is requeued begins another.
    package struct Run: Codable, Sendable, Equatable {
        /// The scheduler's mark of this run.
        package var id: String
        package var startedAt: Double
        /// The end of its walltime, if it has one.
        package var endsAt: Double?
        package var hosts: String
        /// When its server first answered.
        package var readyAt: Double?
        /// Whether its server answers now.
        package var isAnswering = false
        /// Whether the scheduler is ending the run.
        package var isEnding = false
        /// Whether the run is about to end, or runs an outdated command, so that another job takes its place.
        package var needsSuccessor = false
        /// For how long a server that once answered has not done so.
        var silentSeconds = 0.0
        /// The time up to which its node-hours are counted.
        var countedUntil: Double
    }

    /// The decision to end a job. It is cancelled once its server has no more requests.
    package struct Release: Codable, Sendable, Equatable {
        package var reason: String
        var cancelledAt: Double?
    }

    /// The name at the scheduler, by which the job is found again.
    package let name: String
    package let submittedAt: Double
    /// Why it was submitted.
    package let reason: String
    /// A digest of the settings that it was submitted with.
    let recipe: String
    /// The scheduler's id, once known.
    package var id: String?
    package var phase = Phase.submitting
    /// The scheduler's word on why it waits, or how it ended.
    package var detail: String?
    package var nodes = 1
    package var nodeHours = 0.0
    /// Whether it runs only for other sites' users, and so spends their daily budget.
    package var isForGuests = false
    /// Whether enough other servers answer. It takes no requests, and is needed again if that changes before it is released.
    package var isSurplus = false
    package var release: Release?
    package var hasFailed = false
    /// The expected time to a first answer, as published when the job was submitted.
    var expectedSeconds: Double?
    /// A listing that began before this time may lack the job although it exists.
    var visibleAt: Double

    package var run: Run? {
        get { if case .running(let run) = phase { run } else { nil } }
        set { if let newValue { phase = .running(newValue) } }
    }

    package var hasEnded: Bool { if case .ended = phase { true } else { false } }

    /// Whether its server may be sent new requests.
    package var acceptsRequests: Bool { release == nil && !isSurplus && run?.isEnding == false }

    /// Whether it exists and is wanted.
    var isLive: Bool { !hasEnded && release == nil }
    /// Whether it is one of the model's servers, now or later. One that waits for its successor is not.
    var counts: Bool { isLive && run?.needsSuccessor != true }
    var isServing: Bool { isLive && run.map { $0.isAnswering && !$0.isEnding } == true }
    /// Whether its server has yet to answer for the first time.
    var isComing: Bool { isLive && run?.readyAt == nil }

    package enum State: String, CaseIterable, Sendable {
        case submitting, queued, loading, serving, unresponsive, draining, ended, failed
    }

    /// The job's state, as operators see it.
    package var state: State {
        if hasFailed { return .failed }
        switch phase {
        case .ended: return .ended
        case _ where release != nil: return .draining
        case .submitting: return .submitting
        case .queued: return .queued
        case .running(let run):
            if isSurplus || run.isEnding { return .draining }
            return run.isAnswering ? .serving : run.readyAt == nil ? .loading : .unresponsive
        }
    }
}
