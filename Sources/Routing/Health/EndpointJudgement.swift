import Gossip

/// What is known of a model behind a Globus Compute endpoint, and what follows: a pure function.
///
/// Three sources, none complete: the endpoint's heartbeat is a minute or two late; the status function knows the scheduler but costs a
/// task; our own requests know the truth, when there are any.
struct EndpointJudgement: Sendable {
    /// The service's word on the endpoint.
    enum Endpoint: Sendable, Equatable {
        /// The service could not be asked.
        case unknown
        case offline
        /// `managers` are nodes of its engine that are up; nil where the endpoint does not tell, as templated ones.
        case online(managers: Int?, waiting: Int)
    }

    /// What `status.py` said of the model.
    struct Report: Sendable, Equatable {
        var state: ModelState
        var etaSeconds: Double?
        var walltimeRemainingSeconds: Double?
        var reason: String?

        /// The scheduler lists no job of the model.
        static let noJob = Report(state: .stopped)
    }

    /// A worker seen within so many seconds outweighs what others say.
    static let freshSeconds = 60.0

    var endpoint: Endpoint
    var report: Report?
    /// Nodes of a templated endpoint, by its console; nil: not known.
    var consoleNodes: Int?
    var history = TaskHistory()
    /// Whether a task of this node runs there.
    var isBusy = false
    var jobIdleSeconds = 120.0
    /// Monotonic nanoseconds.
    var now: UInt64

    var observation: Observation {
        var seen = Observation(state: state)
        if let report, report.state == seen.state {
            seen.etaSeconds = report.etaSeconds
            seen.reason = report.reason
        }
        if let failure = history.failure(now: now) {
            seen.reason = failure
            seen.endsStart = true
        } else if history.isStalled, seen.reason == nil {
            seen.reason = "no worker at the endpoint has taken a task"
            seen.endsStart = endpoint == .offline
        }
        if case .online(managers: nil, _) = endpoint { seen.startsForAnyone = report == nil || report == .noJob }
        // In whole minutes: the catalog is news to the whole federation.
        seen.walltimeRemainingSeconds = report?.walltimeRemainingSeconds.map { ($0 / 60).rounded(.down) * 60 }
        return seen
    }

    /// Whether the scheduler or the console says that no job runs.
    var lacksJob: Bool { report.map { $0.state != .running && $0.state != .unknown } ?? (consoleNodes == 0) }

    private var state: ModelState {
        if history.failure(now: now) != nil { return .failed }
        if history.sawWorker(withinSeconds: min(Self.freshSeconds, jobIdleSeconds), now: now) { return .running }
        switch endpoint {
        case .unknown: return .disconnected
        case .offline: return .offline
        case .online(let managers, let waiting):
            if history.isStalled { return report?.state == .running || report?.state == .starting ? .starting : .queued }
            if let report {
                // FIRST's word for a job that runs while its endpoint shows no node.
                return report.state == .running && managers == 0 ? .disconnected : report.state
            }
            if let nodes = managers ?? consoleNodes { return nodes > 0 ? .running : waiting > 0 ? .queued : .stopped }
            return isBusy || history.sawWorker(withinSeconds: jobIdleSeconds, now: now) ? .running : .stopped
        }
    }
}
