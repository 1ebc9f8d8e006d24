import Gossip
import LocalModels
import OperatingSystem
import Scaling
import ServerProfiles
import Transport

/// Starts and stops a server that no scheduler runs: by a command, a warm-up request or a load. It stores what the planner has decided, and
/// then carries it out.
struct ServerDriver: ServerLifecycle {
    let server: SingleServer
    let store: ModelStartStore
    /// Sends the requests of warm-ups and loads.
    let worker: Worker
    let log: Logger
    /// Whether the model may currently be started without a request.
    let mayStart: @Sendable () -> Bool

    var offer: StartOffer? { server.offer }
    var takesTurns: Bool { server.launcher == .load }

    /// Only a poll shows whether a server loads its models on request.
    func manages(_ model: LocalModel) -> Bool { server.launcher != .load || model.loadsOnRequest }

    func isStarting(_ model: LocalModel) -> Bool { server.isStarting }

    func refusal(toStart model: LocalModel, for user: UserIdentity?, of site: String) -> String? {
        server.refusal(of: user, from: site)
    }

    func requestStart(of model: LocalModel, by requester: Requester) -> Planner.StartAnswer {
        if let turn = model.turn, let refusal = turn.turns.update({ $0.onAsk(for: turn.name, by: requester, now: $1) }) {
            return .refused(refusal)
        }
        return server.requestStart(by: requester)
    }

    func pin(_ isPinned: Bool) { server.pin(isPinned) }

    func stop(_ model: LocalModel, reason: String) -> String? {
        guard server.launcher != .load else { return "its server loads and unloads models by itself" }
        // A stop command cannot wait for requests.
        guard !model.gate.isBusy else { return "it has requests: try again once they have ended" }
        var refusal: String?
        server.apply { planner, now in
            refusal = planner.refusalToStop(model.id, now: now)
            return refusal == nil ? planner.onStop(reason: reason, now: now) : []
        }
        return refusal
    }

    func adjust(_ observation: Observation) -> Observation { server.adjust(observation) }

    func didPoll(_ model: LocalModel) {
        guard model.lastState != nil else { return }
        if let turn = model.turn, let isKept = server.offer?.isKept {
            turn.turns.update { room, _ in room.setPinned(isKept, turn.name) }
        }
        server.didPoll(
            isBusy: model.gate.isBusy || model.serverIsBusy, entered: model.gate.snapshot.statistics.entered,
            mayStart: mayStart() && !model.isRetired)
        carryOutPlan(for: model)
    }

    func carryOutPlan(for model: LocalModel) {
        let directives = server.takeDirectives()
        // Stored first, so that a crash does not cause a second start.
        store.save(server.record, of: model.id)
        for directive in directives {
            switch directive {
            case .submit(let job):
                if server.isWantedAsKept { log.info("\(model.id) is kept running but has stopped: starting it") }
                launch(job, of: model)
            case .cancel(let job): stop(job, of: model)
            case .report(let event, let job, let reason): note(event, job, of: model, reason: reason)
            }
        }
        model.startStateDidChange()
    }

    private func note(_ event: Planner.Event, _ job: Job, of model: LocalModel, reason: String) {
        switch event {
        case .failed:
            let advice = server.problem(of: model.id).map { "; \($0.what): \($0.advice)" } ?? ""
            log.info("\(model.id) could not be started: \(job.detail ?? reason)\(advice)")
        case .ended:
            model.gate.open()
            log.info("\(model.id) has stopped")
        case .resumed:
            model.gate.open()
            log.info("\(model.id) could not be stopped, and stays in use: \(reason)")
        case .submitted, .started, .ready, .suspended, .requeued, .released: break
        }
    }
}

extension LocalModel {
    /// Nil if the model runs as jobs, or nothing can start it.
    var driver: ServerDriver? { lifecycle as? ServerDriver }

    /// Whether nothing but its server loads it.
    var mayTakeTurns: Bool { pool == nil && lifecycle?.takesTurns ?? true }

    /// The turns at its server and its name there; nil if it takes none.
    var turn: (turns: ServerTurns, name: String)? {
        guard case .server(let server) = backend else { return nil }
        return server.turns.name(of: self).map { (server.turns, $0) }
    }
}
