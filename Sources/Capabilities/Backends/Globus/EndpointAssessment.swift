import Gossip
import LocalModels
import ServerProfiles

/// Derives the state of a model behind a Globus Compute endpoint; a pure function.
///
/// There are three sources, none complete: the endpoint's heartbeat lags by a minute or two; the status function sees the scheduler but costs a
/// task; our own requests are authoritative, when there are any.
struct EndpointAssessment: Sendable {
    /// The endpoint's status according to the service.
    enum Endpoint: Sendable, Equatable {
        /// The service could not be queried.
        case unknown
        case offline
        /// `managers` is the number of engine nodes that are up; nil if not reported, as with templated endpoints.
        case online(managers: Int?, waiting: Int)
    }

    /// What `status.py` reported for the model.
    struct Report: Sendable, Equatable {
        var state: ModelState
        var etaSeconds: Double?
        var walltimeRemainingSeconds: Double?
        var reason: String?
        var job: String?
        /// For how long the job has run.
        var elapsedSeconds: Double?

        /// Whether the job has failed by itself, and was not ended by the scheduler.
        var hasCrashed: Bool {
            state == .failed
                && !["timeout", "deadline", "preempted", "node_fail"].contains { reason?.hasPrefix($0) == true }
        }

        /// The scheduler lists no job of the model.
        static let noJob = Report(state: .stopped)
    }

    /// A worker seen within this many seconds overrides the other sources.
    static let freshSeconds = 60.0
    static let maxLoadSeconds = 1800.0

    var endpoint: Endpoint
    var report: Report?
    /// The node count from a templated endpoint's console; nil if unknown.
    var consoleNodes: Int?
    var history = TaskHistory()
    /// Whether one of this node's tasks is running there.
    var isBusy = false
    var jobIdleSeconds = 120.0
    /// Why the service gave no status the last time that it was asked.
    var serviceFault: String?
    /// Monotonic nanoseconds.
    var now: UInt64

    var observation: Observation {
        var observation = Observation(state: state)
        if let report, report.state == observation.state {
            observation.etaSeconds = report.etaSeconds
            observation.reason = report.reason
        }
        if let failure = history.failure(now: now) {
            observation.reason = failure
            observation.endsStart = true
        } else if endpoint == .unknown, observation.state == .disconnected, let serviceFault {
            observation.reason = serviceFault
        } else if history.isStalled, observation.reason == nil {
            observation.reason =
                observation.state == .starting
                ? "its job runs, and has no worker yet" : "no worker at the endpoint has picked up a Globus task"
            observation.endsStart = endpoint == .offline
        }
        // Round to minutes, because every catalog change is gossiped to the whole federation.
        observation.walltimeRemainingSeconds = report?.walltimeRemainingSeconds.map { ($0 / 60).rounded(.down) * 60 }
        return observation
    }

    /// Whether the scheduler or the console says that no job runs.
    var lacksJob: Bool { report.map { $0.state != .running && $0.state != .unknown } ?? (consoleNodes == 0) }

    /// Whether the job that takes no tasks is past loading: it has had a worker, or has run for longer than the templates wait for a server.
    private var hasLostWorkers: Bool {
        guard let elapsed = report?.elapsedSeconds else { return history.lastWorkerAt != nil }
        return elapsed > Self.maxLoadSeconds
            || history.lastWorkerAt.map { Double(now - min($0, now)) * 1e-9 < elapsed } == true
    }

    private var state: ModelState {
        if history.failure(now: now) != nil { return .failed }
        if history.sawWorker(withinSeconds: min(Self.freshSeconds, jobIdleSeconds), now: now) { return .running }
        switch endpoint {
        case .unknown: return .disconnected
        case .offline: return .offline
        case .online(let managers, let waiting):
            if history.isStalled {
                guard report?.state == .running || report?.state == .starting else { return .queued }
                return hasLostWorkers ? .disconnected : .starting
            }
            if let report {
                // The scheduler lists a failed job for minutes. How long to wait before the next is up to the history.
                if report.state == .failed { return .stopped }
                // `disconnected` is FIRST's term for a running job whose endpoint shows no node.
                return report.state == .running && managers == 0 ? .disconnected : report.state
            }
            if let nodes = managers ?? consoleNodes { return nodes > 0 ? .running : waiting > 0 ? .queued : .stopped }
            return isBusy || history.sawWorker(withinSeconds: jobIdleSeconds, now: now) ? .running : .stopped
        }
    }
}
