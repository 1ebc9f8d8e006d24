import Base
import Gossip

/// Controls how and for whom a site starts one of its models and when it stops it, and tracks the start or stop in progress. Concurrent requests
/// share one start, and no start begins before a stop has finished.
public final class Starter: Sendable {
    public enum StartResult: Sendable, Equatable {
        /// The caller must run the start now. `seconds` is the estimated duration; nil if unknown.
        case begin(seconds: Double?)
        case inProgress(seconds: Double?)
        case refused(String)
    }

    /// The start or stop in progress; times are monotonic nanoseconds.
    enum Phase {
        case none
        case starting(since: UInt64)
        case stopping(Stop)
    }

    struct Stop {
        var since: UInt64
        /// Whether the stop command has succeeded.
        var hasEnded = false
        /// Whether the model was requested meanwhile, so that it restarts once it has stopped.
        var restarts = false
    }

    struct State {
        var phase = Phase.none
        /// End of the backoff after a failed start: for starts by request, and for automatic starts.
        var backoffUntil: UInt64 = 0
        var autoStartBackoffUntil: UInt64 = 0
        var consecutiveFailures = 0
        var failure: String?
        /// Expected duration of a start; nil if neither configured nor measured.
        var expectedSeconds: Double?
        var day: UInt64 = 0
        var spent = 0.0
        /// Since when the model has been running, if this node started it; 0 if unknown.
        var runsSince: UInt64 = 0
        /// When the model last served a request or began to run; 0 if it is not running.
        var usedAt: UInt64 = 0
        /// A newly started model that has had no request is not released before this time.
        var freshUntil: UInt64 = 0
        /// The gate's count of admitted requests at the last poll.
        var entered = 0
        /// Consecutive polls that found the model stopped.
        var stoppedPolls = 0
        /// End of the backoff after a failed stop.
        var stopBackoffUntil: UInt64 = 0
        /// Whether the model is stopped because it was released.
        var isReleased = false
        /// The operator's override for keeping the model running; nil follows the configuration.
        var pinned: Bool?
        /// Whether the latest poll found that any user's request may start the model.
        var startsForAnyone = false
        /// When a start by command was given up whose job may still be waiting; 0 if there is none.
        var abandonedAt: UInt64 = 0
        /// Whether the server has run since `stop` last did. If it is gone, its scheduler may have requeued its job.
        var hasRunSinceStop = false
        /// Starts in a row that have timed out. Each doubles the time for the next.
        var timeouts = 0
        /// Whether the last timeout has yet to be logged.
        var isTimeoutNew = false
        var starts = 0
        var releases = 0
    }

    public let settings: Settings
    let state: Locked<State>

    /// A start fails once it has taken this multiple of the expected time.
    static let timeoutFactor = 3.0
    /// Backoff after a failed start, in nanoseconds.
    static let failureBackoff: UInt64 = 60_000_000_000

    /// How long a job that nothing can stop is assumed to be waiting still, in nanoseconds.
    static let abandonedLifetime: UInt64 = 86_400_000_000_000

    /// Whether the site has configured who may start the model.
    private let isConfigured: Bool

    public init(_ settings: Settings, isConfigured: Bool = true) {
        self.isConfigured = isConfigured
        self.settings = settings
        state = Locked(State(expectedSeconds: settings.expectedSeconds))
    }

    /// The start offer published in the catalog.
    public var offer: StartOffer {
        let (seconds, startsForAnyone) = state.withLock { ($0.expectedSeconds, $0.startsForAnyone) }
        return StartOffer(
            sites: startsForAnyone ? [StartOffer.any] : settings.sites,
            seconds: (seconds ?? StartOffer.defaultSeconds).rounded(), isGuess: seconds == nil,
            isKept: isKept)
    }

    /// Whether the model is kept running regardless of demand.
    public var isKept: Bool { state.withLock { $0.pinned } ?? settings.isKept }

    /// Overrides whether the model is kept running; nil follows the configuration.
    public func pin(_ isPinned: Bool?) {
        state.withLock { state in
            state.pinned = isPinned
            state.autoStartBackoffUntil = 0
            if settings.stop == nil { state.abandonedAt = 0 }
        }
    }

    /// The number of starts and releases since this node started.
    public var counts: (starts: Int, releases: Int) { state.withLock { ($0.starts, $0.releases) } }

    /// Requests a start.
    ///
    /// - Parameters:
    ///   - site: The other site whose user is asking; nil for a user of this site.
    ///   - now: Monotonic nanoseconds.
    ///   - wallSeconds: Seconds since 1970, for the daily budget.
    func requestStart(from site: String?, _ user: UserIdentity?, now: UInt64, wallSeconds: UInt64) -> StartResult {
        if let site, !state.withLock({ $0.startsForAnyone }), let refusal = settings.refusal(of: user, from: site) {
            return .refused(refusal)
        }
        return state.withLock { state in
            if case .starting(let since) = state.phase {
                return .inProgress(seconds: Self.remainingSeconds(state, since, now))
            }
            if case .stopping(let stop) = state.phase, stop.restarts { return .inProgress(seconds: state.expectedSeconds) }
            if now < state.backoffUntil || mayStillWait(state, now) {
                return .refused("its last start failed: \(state.failure ?? "its job may still be waiting")")
            }
            if site != nil, let budget = settings.nodeHoursPerDay {
                if state.day != wallSeconds / 86_400 { (state.day, state.spent) = (wallSeconds / 86_400, 0) }
                guard state.spent + settings.nodeHours <= budget else {
                    return .refused("the \(budget) node-hours per day allowed for other sites are spent")
                }
                state.spent += settings.nodeHours
            }
            if case .stopping(var stop) = state.phase {
                stop.restarts = true
                state.phase = .stopping(stop)
                return .inProgress(seconds: state.expectedSeconds)
            }
            Self.begin(&state, now)
            return .begin(seconds: state.expectedSeconds)
        }
    }

    static func begin(_ state: inout State, _ now: UInt64) {
        state.phase = .starting(since: max(now, 1))
        state.starts += 1
        state.isReleased = false
        state.stoppedPolls = 0
        state.usedAt = 0
        state.runsSince = 0
    }

    /// Whether another start might double a job, because nothing can stop the last one.
    private func mayStillWait(_ state: borrowing State, _ now: UInt64) -> Bool {
        settings.stop == nil && state.abandonedAt != 0 && now &- min(state.abandonedAt, now) < Self.abandonedLifetime
    }

    /// Whether an earlier start's job may still exist, and has to be stopped before the next.
    func takeLeftover() -> Bool {
        state.withLock { state in
            defer { (state.abandonedAt, state.hasRunSinceStop) = (0, false) }
            return state.abandonedAt != 0 || state.hasRunSinceStop
        }
    }

    private static func remainingSeconds(_ state: borrowing State, _ since: UInt64, _ now: UInt64) -> Double? {
        state.expectedSeconds.map { max($0 - Double(now &- min(since, now)) * 1e-9, 0) }
    }

    /// Records a failed start.
    func failed(_ reason: String, now: UInt64) { state.withLock { Self.failed(&$0, reason, now) } }

    /// Records a failed start. A model that is kept running is retried after a minute, doubling with each failure up to an hour.
    private static func failed(_ state: inout State, _ reason: String, _ now: UInt64) {
        state.phase = .none
        state.failure = reason
        state.consecutiveFailures = min(state.consecutiveFailures + 1, 7)
        state.backoffUntil = now &+ failureBackoff
        state.autoStartBackoffUntil =
            now &+ min(failureBackoff << UInt64(state.consecutiveFailures - 1), 60 * failureBackoff)
    }

    /// Adjusts an observation of the model for the start or stop in progress.
    func adjust(_ observation: Observation, now: UInt64) -> Observation {
        state.withLock { state in
            var adjusted = observation
            state.startsForAnyone = observation.startsForAnyone && !isConfigured
            switch state.phase {
            case .none:
                if observation.state == .running {
                    (state.abandonedAt, state.timeouts, state.hasRunSinceStop) = (0, 0, true)
                    adjusted.walltimeRemainingSeconds = remainingSeconds(state, adjusted, now)
                }
                // A model with a start command counts as stopped, not offline, while it is down.
                if settings.command != nil, adjusted.state == .offline { adjusted.state = .stopped }
                guard adjusted.state == .stopped, adjusted.reason == nil else { return adjusted }
                if now < state.backoffUntil || mayStillWait(state, now) {
                    adjusted.reason = state.failure
                } else if state.isReleased {
                    adjusted.reason = released
                }
                return adjusted
            case .stopping(let stop):
                // A model that is stopping takes no requests, even if its server still responds.
                adjusted.state = stop.restarts ? .starting : .stopped
                adjusted.etaSeconds = stop.restarts ? state.expectedSeconds?.rounded() : nil
                adjusted.reason = released
                return adjusted
            case .starting(let since):
                let elapsed = Double(now &- min(since, now)) * 1e-9
                if observation.endsStart {
                    state.phase = .none
                    return adjusted
                }
                if observation.state == .running {
                    state.phase = .none
                    (state.consecutiveFailures, state.hasRunSinceStop) = (0, true)
                    // If it took too long, this node was down meanwhile and does not know when the model began to run.
                    let isDurationKnown =
                        elapsed < max((state.expectedSeconds ?? StartOffer.defaultSeconds) * Self.timeoutFactor, 30)
                    state.runsSince = isDurationKnown ? max(now, 1) : 0
                    adjusted.walltimeRemainingSeconds = remainingSeconds(state, adjusted, now)
                    guard isDurationKnown else { return adjusted }
                    // Update the estimate with a moving average of recent starts.
                    let elapsed = max(elapsed, 1)
                    state.expectedSeconds = state.expectedSeconds.map { $0 + (elapsed - $0) * 0.3 } ?? elapsed
                    return adjusted
                }
                let expected = state.expectedSeconds ?? StartOffer.defaultSeconds
                guard elapsed < max(expected * Self.timeoutFactor, 30) * Double(1 << state.timeouts) else {
                    Self.failed(&state, "it did not answer \(Int(elapsed)) s after its start", now)
                    state.isTimeoutNew = true
                    guard settings.command != nil else { return observation }
                    (state.abandonedAt, state.timeouts) = (max(now, 1), min(state.timeouts + 1, 8))
                    if adjusted.state == .offline { (adjusted.state, adjusted.reason) = (.stopped, state.failure) }
                    return adjusted
                }
                // Report it as starting until the server or scheduler reports a state of its own.
                if [.stopped, .offline, .unknown].contains(adjusted.state) {
                    (adjusted.state, adjusted.reason) = (.starting, nil)
                }
                if adjusted.etaSeconds == nil { adjusted.etaSeconds = Self.remainingSeconds(state, since, now)?.rounded() }
                return adjusted
            }
        }
    }

    /// Seconds until the scheduler ends the job: as the scheduler reports it, or else computed to the minute.
    private func remainingSeconds(_ state: borrowing State, _ adjusted: Observation, _ now: UInt64) -> Double? {
        guard adjusted.walltimeRemainingSeconds == nil, let walltime = settings.walltimeSeconds, state.runsSince != 0 else {
            return adjusted.walltimeRemainingSeconds
        }
        let ran = Double(now &- min(state.runsSince, now)) * 1e-9
        return (max(walltime - ran, 0) / 60).rounded(.down) * 60
    }

    private var released: String { "released: no request for \(Int(settings.idleSeconds ?? 0)) s" }
}

extension Starter {
    public struct Settings: Sendable, Equatable {
        /// The command that starts the model, run without a shell. If nil, a first request starts it, as behind Globus Compute.
        public var command: [String]?
        /// Environment variables passed to `command` and `stop` even though they contain secrets.
        public var commandEnvironment: [String] = []
        /// Other sites whose users may start the model; `*` means all.
        public var sites: [String] = []
        /// Group UUIDs. Such a user must be in one of them; if empty, any user qualifies.
        public var groups: [String] = []
        /// Daily budget of node-hours for starts by other sites; nil means unlimited.
        public var nodeHoursPerDay: Double?
        /// The same in GPU-hours, for a model that runs as jobs.
        public var gpuHoursPerDay: Double?
        /// Node-hours charged for one start.
        public var nodeHours = 1.0
        /// Expected seconds from a start to the first response, used until a start has been measured; nil if unknown.
        public var expectedSeconds: Double?
        /// Seconds that the model runs before its scheduler ends it; nil if unknown.
        public var walltimeSeconds: Double?
        /// Whether the model is kept running: started automatically when found stopped, and never released.
        public var isKept = false
        /// The command that stops the model, run without a shell. If nil, the model is never released.
        public var stop: [String]?
        /// The model is released after this many seconds without a request.
        public var idleSeconds: Double?
        public init() {}

        /// Why a user of another site may not start the model; nil if they may.
        func refusal(of user: UserIdentity?, from site: String) -> String? {
            guard isFor(site) else { return "it is not started for users of \(site)" }
            return admits(user, from: site) ? nil : "it is started only for members of certain groups"
        }

        func admits(_ user: UserIdentity?, from site: String) -> Bool {
            isFor(site) && (groups.isEmpty || groups.contains { user?.groups.contains($0) == true })
        }

        private func isFor(_ site: String) -> Bool { StartOffer(sites: sites, seconds: 0).isFor(site) }

        /// Settings for a server that loads models on demand. That allocates no node, so any user of the model may trigger it.
        static let loadedByServer: Settings = {
            var settings = Settings()
            settings.sites = [StartOffer.any]
            // An initial estimate, until a load has been measured.
            settings.expectedSeconds = 20
            return settings
        }()
    }

    // A site's automatic actions for a model: keep it running, or release it when it is idle.
    //
    // **It never flaps.** A released model restarts only for a request or a pin, and a model that is kept running is never released. A release
    // begins only after a full `idleSeconds` since the model was last used or began to run, and never while a request is running or queued.

    /// One poll of the model and its gate.
    struct Poll {
        /// The state reported by the server or scheduler, and that state adjusted for a start or stop in progress.
        var raw: ModelState
        var state: ModelState
        /// Whether requests are running or queued, on this node or, as far as it reports, at the server.
        var isBusy: Bool
        /// Requests admitted by the gate since this node started.
        var entered: Int
        /// Whether a start is currently allowed: the node is not drained and the model is not blocked.
        var mayStart: Bool
    }

    enum MaintenanceAction: Equatable {
        case none
        /// A start has taken too long.
        case timedOut(String)
        /// The model should be kept running but is stopped.
        case start
        /// The model has been idle for `idleSeconds`.
        case release
        /// The model has stopped. `startsAgain`: a request arrived in the meantime.
        case released(startsAgain: Bool)
        /// The model was told to stop but is still running.
        case stillRunning
    }

    /// Consecutive polls that must find a model stopped before it is started automatically, because a busy server may miss one.
    static let stoppedPolls = 3
    /// How long a model may take to stop, in nanoseconds. Schedulers give jobs time to end.
    static let stopTimeout: UInt64 = 300_000_000_000
    /// How long a newly started model is kept for its first request, in nanoseconds, however short `idleSeconds` is.
    static let startGracePeriod: UInt64 = 30_000_000_000
    /// Backoff after a failed stop, in nanoseconds.
    static let stopBackoff: UInt64 = 60_000_000_000

    /// The action to take after a poll.
    ///
    /// - Parameter now: Monotonic nanoseconds.
    func maintenanceAction(after poll: Poll, now: UInt64) -> MaintenanceAction {
        state.withLock { state in
            switch state.phase {
            case .starting: return .none
            case .stopping(let stop):
                if stop.hasEnded, poll.raw != .running {
                    state.releases += 1
                    state.phase = .none
                    state.isReleased = true
                    if stop.restarts { Self.begin(&state, now) }
                    return .released(startsAgain: stop.restarts)
                }
                guard now &- min(stop.since, now) > Self.stopTimeout else { return .none }
                Self.stopFailed(&state, now)
                return .stillRunning
            case .none: break
            }
            if state.isTimeoutNew {
                state.isTimeoutNew = false
                let advice =
                    "; its job may still be waiting, so it is not started again for a day: set start.stop, or run meshnode pin"
                return .timedOut((state.failure ?? "") + (mayStillWait(state, now) ? advice : ""))
            }
            guard poll.state == .running else {
                state.usedAt = 0
                state.stoppedPolls = poll.state == .stopped ? min(state.stoppedPolls + 1, Self.stoppedPolls) : 0
                // The next start may not come from this node.
                if state.stoppedPolls >= Self.stoppedPolls { state.runsSince = 0 }
                guard state.pinned ?? settings.isKept, poll.mayStart, state.stoppedPolls >= Self.stoppedPolls,
                    now >= state.autoStartBackoffUntil, !mayStillWait(state, now)
                else { return .none }
                Self.begin(&state, now)
                return .start
            }
            state.stoppedPolls = 0
            let isNew = state.usedAt == 0
            // Give the requests that waited for the start time to arrive.
            if isNew {
                state.freshUntil = now &+ Self.startGracePeriod
            } else if poll.entered != state.entered {
                state.freshUntil = 0
            }
            if isNew || poll.isBusy || poll.entered != state.entered {
                state.usedAt = max(now, 1)
                state.entered = poll.entered
            }
            guard let idle = settings.idleSeconds, settings.stop != nil, !(state.pinned ?? settings.isKept),
                now >= max(state.stopBackoffUntil, state.freshUntil),
                Double(now &- min(state.usedAt, now)) * 1e-9 >= idle
            else { return .none }
            return .release
        }
    }

    /// Records that the gate is closed and the model is being stopped.
    func beginStop(now: UInt64) { state.withLock { $0.phase = .stopping(Stop(since: now)) } }

    /// Records that a request arrived before the gate could close.
    func used(now: UInt64) { state.withLock { $0.usedAt = max(now, 1) } }

    /// Records that the stop command succeeded.
    func stopEnded() {
        state.withLock {
            guard case .stopping(var stop) = $0.phase else { return }
            (stop.hasEnded, $0.hasRunSinceStop) = (true, false)
            $0.phase = .stopping(stop)
        }
    }

    /// Records that the stop command failed; the model stays in use.
    func stopFailed(now: UInt64) { state.withLock { Self.stopFailed(&$0, now) } }

    private static func stopFailed(_ state: inout State, _ now: UInt64) {
        state.phase = .none
        state.usedAt = max(now, 1)
        state.stopBackoffUntil = now &+ stopBackoff
    }
}

/// Tracks and limits the models that a node is concurrently starting for other sites' users.
public final class RemoteStartLimiter: Sendable {
    public let limit: Int
    private let models = Locked<Set<String>>([])

    public init(limit: Int) { self.limit = limit }

    enum Admission { case begun, inProgress, tooMany }

    func begin(_ model: String) -> Admission {
        models.withLock { models in
            guard !models.contains(model) else { return .inProgress }
            guard models.count < limit else { return .tooMany }
            models.insert(model)
            return .begun
        }
    }

    public func end(_ model: String) { models.withLock { _ = $0.remove(model) } }
}
