import Scaling

/// A job as it really is. Times are seconds since the beginning of the day.
struct SimulatedJob {
    enum State: Equatable {
        case queued
        case running
        case suspended(until: Double)
        /// - Parameter then: how it ends; nil if it is requeued.
        case ending(until: Double, then: JobReport.Ending?)
        case ended(JobReport.Ending, at: Double)
    }

    /// What the job's script is doing.
    enum Process: Equatable {
        case none
        /// It runs the site's setup for this many seconds more.
        case setup(Double)
        /// It waits for its node to accept it.
        case attaching
        case loading(Double)
        case serving
        /// It reports, and its server answers nothing.
        case hung
    }

    let id: Int
    /// The job as its planner submitted it.
    let submitted: Job
    /// The index of the node that has submitted it.
    let node: Int
    let walltime: Double
    var state = State.queued
    var process = Process.none
    /// The earliest time at which it starts.
    var eligibleAt: Double
    /// Why it waits.
    var cause = JobReport.WaitCause.ordinary
    /// Until when `cause` holds, if it is this job's own.
    var blockedUntil = 0.0
    var host = ""
    var runs = 0
    var startedAt = 0.0
    var requeuedAt: Double?
    /// The walltime used by its latest run, and by all.
    var runSeconds = 0.0
    var totalSeconds = 0.0
    /// For how long its node has not accepted a report.
    var orphanedSeconds = 0.0
    var hasServed = false
    /// The servers of its current run, if it is shared.
    var servers = SimulatedHost(commands: [:])
    /// What it was submitted with.
    let version: SiteVersion
    /// Whether its node never got the answer to its submission.
    var isUnconfirmed = true

    var name: String { submitted.name }
    var hasEnded: Bool { if case .ended = state { true } else { false } }
    var isEnding: Bool { if case .ending = state { true } else { false } }
    var isSuspended: Bool { if case .suspended = state { true } else { false } }
    var isHealthy: Bool { state == .running && process != .hung && process != .none }
    var isServing: Bool { state == .running && process == .serving }

    /// Whether it is queued, or its current run has yet to answer.
    var isStarting: Bool { !hasEnded && !isEnding && process != .serving && process != .hung }

    /// Whether it sends reports to its node.
    var isReporting: Bool {
        guard state == .running || isEnding else { return false }
        switch process {
        case .none, .setup: return false
        case .attaching, .loading, .serving, .hung: return true
        }
    }

    /// Whether it has a server, or is to get one without anybody's help.
    var isUsable: Bool { isHealthy || state == .queued && cause != .launchFailed }
}
