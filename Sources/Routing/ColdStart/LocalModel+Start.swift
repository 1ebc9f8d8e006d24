import Base
import Gossip
import Planning
import Selection
import Transport

extension LocalModel {
    /// Requests a start of the model, and begins one unless it is already in progress.
    ///
    /// - Parameters:
    ///   - site: The other site whose user is asking; nil for a user of this site.
    ///   - log: Receives messages for operators.
    func start(for site: String?, _ user: UserIdentity?, priority: Priority = .interactive, log: (String) -> Void)
        -> Planner.StartAnswer
    {
        guard let lifecycle else { return .refused("its node cannot start it") }
        if isRetired { return .refused("it is retired") }
        if variant.state == .running { return .starting(seconds: 0) }
        if let site, let refusal = refusal(of: user, from: site) { return .refused(refusal) }
        let requester = site == nil ? priority.requester : .guest
        if let turn, let refusal = turn.turns.update({ $0.onAsk(for: turn.name, by: requester, now: $1) }) {
            return .refused(refusal)
        }
        let wasStarting = isStarting
        let others = site == nil || lifecycle.takesTurns ? nil : hooks?.others
        let admission = wasStarting ? nil : others?.begin(id)
        if let others, admission == .tooMany {
            return .refused("it is already starting \(others.limit) models for other sites, which is its limit")
        }
        let answer = lifecycle.requestStart(by: requester)
        if case .refused = answer {
            if admission == .begun { others?.end(id) }
        } else if !wasStarting {
            log("\(id) is started for \(user?.username ?? "a user") of \(site ?? "this site")")
        }
        lifecycleDidChange()
        return answer
    }

    private func refusal(of user: UserIdentity?, from site: String) -> String? {
        guard let singleServer else { return pool?.refusal(of: user, from: site) }
        return singleServer.refusal(of: user, from: site)
    }

    private var isStarting: Bool { singleServer?.isStarting ?? variant.state.isStartPending }

    /// Pins the model so that it keeps running regardless of demand, or unpins it. This persists across restarts.
    ///
    /// - Returns: false if this node cannot start the model.
    public func pin(_ isPinned: Bool) -> Bool {
        guard let lifecycle else { return false }
        lifecycle.pin(isPinned)
        lifecycleDidChange()
        return true
    }

    private func lifecycleDidChange() { if singleServer == nil { poolDidChange() } else { carryOutPlan() } }

    /// Starts or stops the model as the site's policy requires; called after each poll.
    package func runMaintenance() {
        guard let hooks else { return }
        if !isStarting { hooks.others.end(id) }
        guard let singleServer, lastState != nil else { return }
        if let turn, let isKept = singleServer.offer?.isKept {
            turn.turns.update { room, _ in room.setPinned(isKept, turn.name) }
        }
        singleServer.didPoll(
            isBusy: gate.isBusy || serverIsBusy, entered: gate.snapshot.statistics.entered,
            mayStart: hooks.mayStart() && !isRetired)
        carryOutPlan()
    }

    /// Does what the planner of a single server has decided.
    func carryOutPlan() {
        guard let server = singleServer else { return }
        let directives = server.takeDirectives()
        // Stored first, so that a crash does not cause a second start.
        hooks?.saveStartState(server.record)
        for directive in directives {
            switch directive {
            case .submit(let job):
                if job.reason == Planner.WantedServers.Reason.kept.text {
                    hooks?.log("\(id) is kept running but has stopped: starting it")
                }
                launch(job, of: server)
            case .cancel(let job): stop(job, of: server)
            case .report(let event, let job, let reason): note(event, job, of: server, reason: reason)
            }
        }
        startStateDidChange()
    }

    private func note(_ event: Planner.Event, _ job: Job, of server: SingleServer, reason: String) {
        switch event {
        case .failed:
            let advice = server.problem.map { "; \($0.what): \($0.advice)" } ?? ""
            hooks?.log("\(id) could not be started: \(job.detail ?? reason)\(advice)")
        case .ended:
            gate.open()
            hooks?.log("\(id) has stopped")
        case .resumed:
            gate.open()
            hooks?.log("\(id) could not be stopped, and stays in use: \(reason)")
        case .submitted, .started, .ready, .suspended, .requeued, .released: break
        }
    }
}

extension MeshPort {
    /// The path at which a peer requests a model start for one of its users.
    public static let startPath: StaticString = "/meshnode/v1/start"

    func start(_ exchange: HTTPExchange, _ peer: NodeID) async {
        guard let name = exchange.text(named: "meshnode-model"), let model = models.current[name],
            model.variant.policy != "local"
        else {
            return await refuse(exchange, nil, "no_such_model")
        }
        guard case .admitted(let user) = await admit(exchange, to: model, from: peer) else { return }
        let inFlight = exchange.inFlight
        inFlight.begin(user: user, model: model.id, from: peer, startedAt: exchange.startedAt)
        defer { inFlight.end() }
        if isBlocked(inFlight), let block = inFlight.endingBlock { return await refuse(exchange, block, model) }
        if router.view.mesh[router.me]?.identity?.draining == true { return await refuse(exchange, model, "draining") }
        let site = peer.site == router.me.site ? nil : peer.site
        let priority = exchange.text(named: "meshnode-priority").flatMap(Priority.init) ?? .interactive
        switch model.start(for: site, user?.identity, priority: priority, log: router.log) {
        case .starting(let seconds):
            let eta = seconds.map { "\(Int($0))" } ?? "null"
            await exchange.respond(
                status: 202, contentType: "application/json", body: #"{"state":"starting","etaSeconds":\#(eta)}"#)
        case .refused(let reason):
            refusals(peer, "a start of the model \(model.id): \(reason)")
            await sendError(exchange, 409, "not_started", reason)
        }
    }
}
