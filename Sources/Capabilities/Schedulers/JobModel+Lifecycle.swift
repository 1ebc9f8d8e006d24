import Base
import Gossip
import LocalModels
import NodeCore
import Scaling
import Selection
import ServerProfiles

/// `JobDriver` acts at its own ticks, and reads the servers' states from the pool. So a poll decides nothing here.
extension JobModel: ServerLifecycle {
    var offer: StartOffer? {
        state.withLock { state in
            guard state.isOwner, state.access.scheduler != .none, let entry = state.entry else { return nil }
            let seconds = state.planner.startSeconds
            var offer = StartOffer(
                sites: entry.start.sites,
                seconds: min(seconds ?? StartOffer.defaultSeconds, StartOffer.secondsRange.upperBound).rounded(),
                isGuess: seconds == nil, isKept: state.planner.isKept)
            offer.displacedSeconds = min(state.planner.displacedSeconds, StartOffer.secondsRange.upperBound)
            if !offer.sites.isEmpty { offer.groups = entry.start.groups }
            return offer
        }
    }

    var takesTurns: Bool { state.withLock { $0.access.sharedJob != nil } }

    func manages(_ model: LocalModel) -> Bool { true }

    func isStarting(_ model: LocalModel) -> Bool { model.variant.state.isStartPending }

    func refusal(toStart model: LocalModel, for user: UserIdentity?, of site: String) -> String? {
        model.pool?.refusal(of: user, from: site)
    }

    func requestStart(of model: LocalModel, by requester: Requester) -> Planner.StartAnswer {
        defer { wake() }
        return state.withLock { $0.planner.onRequest(by: requester, now: JobClock.now) }
    }

    func pin(_ isPinned: Bool) {
        state.withLock {
            $0.planner.onPin(isPinned)
            $0.hasChanged = true
        }
        wake()
    }

    func stop(_ model: LocalModel, reason: String) -> String? {
        defer { wake() }
        return state.withLock { state in
            guard state.access.scheduler != .none else {
                return "its servers are attached by hand: see meshnode jobs cancel"
            }
            if let refusal = state.planner.refusalToStop(id, now: JobClock.now) { return refusal }
            state.directives += state.planner.onStop(reason: reason, now: JobClock.now)
            state.hasChanged = true
            for name in state.servers.keys { Self.applyToPool(name, state) }
            return nil
        }
    }

    func carryOutPlan(for model: LocalModel) { model.poolDidChange() }

    func adjust(_ observation: Observation) -> Observation { observation }

    func didPoll(_ model: LocalModel) {}
}

extension JobModel: ServerSupplier {
    var report: ServerReport? {
        state.withLock { $0.isOwner && $0.entry?.lends == true ? $0.planner.report(now: JobClock.now) : nil }
    }

    var vacancy: Observation {
        let status = state.withLock { $0.planner.status(now: JobClock.now) }
        // Every change is gossiped.
        let eta = status.etaSeconds.map { $0 > 300 ? ($0 / 60).rounded(.up) * 60 : $0.rounded(.up) }
        return Observation(state: status.state.published, etaSeconds: eta, reason: status.reason)
    }
}
