import BackendsSettings
import Base
import Gossip
import LocalModels
import Scaling
import ServerProfiles

/// The planner of a model with one server that no scheduler reports on. Any thread may report an event. What follows from it is left for
/// `ServerDriver`, which stores it before it acts.
final class SingleServer: Sendable {
    enum Launcher: Sendable, Equatable {
        /// Runs the site's `start.command`.
        case command([String])
        /// Sends a request for one token. Behind Globus Compute or a FIRST gateway, that makes the scheduler allocate a node.
        case warmUp
        /// Asks llama.cpp's router or Ollama to load the model, once it is its turn.
        case load
    }

    private struct State {
        var planner: Planner
        var directives: [Planner.Directive] = []
        /// The server's state in the latest observation.
        var server = Planner.ServerState.other
        /// The gate's count of admitted requests at the last poll.
        var entered = 0
        var counts = (starts: 0, releases: 0)
    }

    let settings: StartSettings
    let launcher: Launcher
    private let clock: @Sendable () -> Double
    private let state: Locked<State>

    /// - Parameters:
    ///   - launcher: the one to use unless the settings have a command.
    ///   - clock: returns the planner's time.
    init(
        _ settings: StartSettings, launcher: Launcher = .warmUp,
        clock: @escaping @Sendable () -> Double = { JobClock.now }
    ) {
        self.settings = settings
        self.launcher = settings.command.map(Launcher.command) ?? launcher
        self.clock = clock
        state = Locked(State(planner: Planner(Planner.Settings(settings), Planner.Memory(prefix: ""), now: clock())))
    }

    private func update<Result>(_ event: (inout State, _ now: Double) -> Result) -> Result {
        state.withLock { state in
            state.planner.setCalendarOffset(seconds: JobClock.calendarOffsetSeconds)
            return event(&state, clock())
        }
    }

    /// Applies an event to the planner.
    func apply(_ event: (inout Planner, _ now: Double) -> [Planner.Directive]) {
        update { state, now in state.directives += event(&state.planner, now) }
    }

    // MARK: Requests and operators

    var offer: StartOffer? {
        update { state, _ in
            let seconds = state.planner.startSeconds.map { max($0, 1) }
            var offer = StartOffer(
                sites: settings.sites,
                seconds: (seconds ?? StartOffer.defaultSeconds).rounded(), isGuess: seconds == nil,
                isKept: state.planner.isKept)
            offer.isLoadOnly = launcher == .load
            return offer
        }
    }

    /// Why a user of another site may not start the model; nil if they may.
    func refusal(of user: UserIdentity?, from site: String) -> String? {
        guard launcher != .load else { return nil }
        return settings.refusal(of: user, from: site)
    }

    func requestStart(by requester: Requester) -> Planner.StartAnswer {
        update { state, now in
            let (answer, directives) = state.planner.onDirectRequest(by: requester, now: now)
            state.directives += directives
            return answer
        }
    }

    func pin(_ isPinned: Bool) { update { state, _ in state.planner.onPin(isPinned) } }

    var isStarting: Bool {
        switch update({ state, now in state.planner.directPhase(now: now) }) {
        case .starting, .stopping(_, restarts: true): true
        case .stopping, .settled: false
        }
    }

    /// Whether the model is wanted because it is kept running, whatever its demand.
    var isWantedAsKept: Bool { update { state, now in state.planner.wantedServers(now: now).reason == .kept } }

    /// Whether this node has started a server that may still be there.
    var hasStartedServer: Bool {
        let record = record
        return record.startedAt != nil || record.runsSince != nil || record.abandonedAt != nil
    }

    /// The number of starts and releases since this node started.
    var counts: (starts: Int, releases: Int) { state.withLock { $0.counts } }

    /// What a person must do before the model can be started again.
    func problem(of model: String) -> (what: String, advice: String)? {
        guard update({ state, now in state.planner.mayStillWait(now: now) }) else { return nil }
        return (
            "its job may still be waiting, so it is not started again for a day",
            "set start.stop, or run meshnode pin \(model)"
        )
    }

    // MARK: The server

    /// Tells the planner of an observation, and returns it as it is to be published during a start or a stop.
    func adjust(_ observation: Observation) -> Observation {
        var adjusted = observation
        // A model with a start command counts as stopped, not offline, while it is down.
        if settings.command != nil, adjusted.state == .offline { adjusted.state = .stopped }
        return update { state, now in
            state.server = Planner.ServerState(adjusted)
            state.directives += state.planner.onServerState(state.server, now: now)
            switch state.planner.directPhase(now: now) {
            case .settled(let reason):
                if adjusted.state == .stopped, adjusted.reason == nil { adjusted.reason = reason }
                if adjusted.state == .running, adjusted.walltimeRemainingSeconds == nil {
                    adjusted.walltimeRemainingSeconds = state.planner.secondsRunning(now: now).flatMap(walltimeLeft)
                }
            case .starting(let seconds):
                // It is starting until the server or its scheduler reports a state of its own.
                if [.stopped, .offline, .unknown].contains(adjusted.state) {
                    adjusted.state = .starting
                    adjusted.reason = nil
                }
                adjusted.etaSeconds = adjusted.etaSeconds ?? seconds?.rounded()
            case .stopping(let reason, let restarts):
                // It takes no requests, even if its server still responds.
                adjusted.state = restarts ? .starting : .stopped
                adjusted.etaSeconds = restarts ? state.planner.startSeconds?.rounded() : nil
                adjusted.reason = reason
            }
            return adjusted
        }
    }

    /// In whole minutes, because every change is gossiped.
    private func walltimeLeft(after seconds: Double) -> Double? {
        settings.walltimeSeconds.map { (max($0 - seconds, 0) / 60).rounded(.down) * 60 }
    }

    /// Lets the planner decide. Call this after each poll.
    ///
    /// - Parameters:
    ///   - isBusy: whether requests run or are queued, at this node or, as far as it reports, at the server.
    ///   - entered: the number of requests that the gate has admitted so far.
    ///   - mayStart: whether the model may be started without a request.
    func didPoll(isBusy: Bool, entered: Int, mayStart: Bool) {
        update { state, now in
            var situation = Planner.Situation()
            situation.calendarOffsetSeconds = JobClock.calendarOffsetSeconds
            situation.load.running = isBusy ? 1 : 0
            situation.load.arrivals.own = Double(max(entered - state.entered, 0))
            situation.blockedReason = mayStart ? nil : "its node is drained, or it is blocked or retired"
            state.entered = entered
            state.directives += state.planner.onPoll(state.server, situation, now: now)
        }
    }

    // MARK: Acting

    func takeDirectives() -> [Planner.Directive] {
        state.withLock { state in
            let directives = state.directives
            state.directives = []
            for directive in directives {
                if case .submit = directive { state.counts.starts += 1 }
                if case .report(.ended, _, _) = directive { state.counts.releases += 1 }
            }
            return directives
        }
    }

    /// Records that a launch has waited for its turn until now.
    func didDelayLaunch(of job: Job) { update { state, now in state.planner.onLaunchDelayed(job.name, now: now) } }

    /// The stop command, if it has to run before the next start.
    func takeCleanup() -> [String]? { update { state, _ in state.planner.takeLeftover() } ? settings.stop : nil }

    var record: StartRecord { update { state, now in state.planner.startRecord(now: now) } }

    func restore(_ record: StartRecord) {
        if launcher != .load {
            update { state, now in state.planner.restore(record, now: now) }
        } else if let isPinned = record.pinned {
            // A load ends with the node's request for it, so only the pin is left.
            pin(isPinned)
        }
    }
}

extension Planner.ServerState {
    fileprivate init(_ observation: Observation) {
        switch observation.state {
        case _ where observation.endsStart: self = .startEnded
        case .running: self = .running
        case .stopped: self = .stopped
        default: self = .other
        }
    }
}

extension Planner.Settings {
    fileprivate init(_ start: StartSettings) {
        self.init()
        isKept = start.isKept
        expectedSeconds = start.expectedSeconds
        idleSeconds = start.stop == nil ? .infinity : start.idleSeconds ?? .infinity
        // Only polls end a server that has answered.
        silenceSeconds = .infinity
        var launch = DirectLaunch()
        launch.isCommand = start.command != nil
        launch.canStop = start.stop != nil
        launch.nodeHoursPerStart = start.nodeHours
        launch.nodeHoursPerDay = start.nodeHoursPerDay
        direct = launch
    }
}

extension StartSettings {
    /// Settings for a server that loads models on demand. That allocates no node, so any user of the model may trigger it.
    static let loadedByServer: StartSettings = {
        var settings = StartSettings()
        settings.sites = [StartOffer.any]
        // An initial estimate, until a load has been measured.
        settings.expectedSeconds = 20
        return settings
    }()
}

extension ModelConfiguration {
    /// A model behind Globus Compute or a FIRST gateway is started by its first request, which the site's own users may always send. Any other
    /// server must be started externally, unless a command is given.
    var singleServer: SingleServer? {
        if backend.kind.startsOnDemand { return SingleServer(start ?? StartSettings()) }
        return start.flatMap { $0.command == nil ? nil : SingleServer($0) }
    }
}
