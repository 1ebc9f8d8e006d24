import Gossip
import LocalModels
import Selection
import ServerProfiles

/// Adds the vectors of a server's embedders to its polls. It runs within a poll, so that a model is measured before it counts as running.
struct EmbedderProber {
    let connection: ServerConnection
    let models: [LocalModel]
    let policy: ServerProber.Policy

    private var knowledge: ServerKnowledge { connection.server.knowledge }

    func addVectors(to report: inout ServerReading) async {
        guard policy.isAutomatic, let profile = knowledge.profile, !VectorCheck.mayCostMoney(at: profile) else { return }
        for (name, entries) in Dictionary(grouping: models, by: \.upstreamModel) {
            guard let observed = report.models[name], entries.contains(where: { isToBeMeasured($0, observed) }) else {
                continue
            }
            if observed.state == .running, observed.isInMemory {
                await measureIfDue(name, entries, observed, profile)
                if knowledge.facts(of: name)?.vector.isPending != false {
                    report.models[name]?.state = .starting
                    report.models[name]?.reason = "its server has not yet returned the vector that shows its weights"
                }
            } else {
                knowledge.amendFacts(of: name) { $0.vector.expire() }
            }
            report.models[name]?.evidence.vector = knowledge.facts(of: name)?.vector.vector
        }
    }

    private func isToBeMeasured(_ model: LocalModel, _ observed: Observation) -> Bool {
        let variant = model.variant
        guard !policy.isBlocked(variant.id), observed.location.path(declared: variant.path) == .onSite else { return false }
        if let declared = variant.declaredCapabilities { return declared.contains(.embeddings) }
        let abilities = observed.abilities
        if abilities.has.contains(.embeddings) { return true }
        // The servers of a pool answer in turn, so they are compared even if nothing says that they embed.
        let isUnknown = !abilities.has.contains(.chat) && !abilities.lacks.contains(.embeddings)
        return isUnknown && model.pool?.members.count ?? 0 > 1
    }

    private func measureIfDue(_ name: String, _ entries: [LocalModel], _ observed: Observation, _ profile: any ServerProfile)
        async
    {
        let requests = entries.reduce(0) { $0 + $1.gate.snapshot.statistics.entered }
        guard let check = knowledge.facts(of: name)?.vector,
            check.isDue(weights: observed.weights, requests: requests, now: JobClock.now)
        else { return }
        let outcome = await VectorCheck.ask(
            knowledge.requestName(of: name) ?? name, observed, at: connection, profile.probing)
        let isExpected = entries.contains { $0.variant.evidence?.vector != nil }
        knowledge.amendFacts(of: name) {
            $0.vector.end(outcome, isExpected: isExpected, weights: observed.weights, requests: requests, now: JobClock.now)
        }
    }
}
