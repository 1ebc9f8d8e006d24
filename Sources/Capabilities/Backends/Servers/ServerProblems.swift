import API
import Gossip
import LocalModels
import OperatingSystem
import ServerProfiles
import Transport

/// Finds the problems of single servers, which the catalog does not show.
struct ServerProblems {
    let models: [LocalModel]
    let node: String
    /// The IDs of the models whose entries ask for a private prompt cache, beyond the default.
    let demandingPrivateCaches: Set<String>

    var all: [NodeProblem] { refusedAccounts + sharedCaches + models.flatMap(failedProbes) }

    private var sharedCaches: [NodeProblem] {
        let shared = models.filter { model in
            guard model.cacheProtection == .unavailable else { return false }
            return model.hasRefusedSalt || model.variant.state == .running && demandingPrivateCaches.contains(model.id)
        }
        guard !shared.isEmpty else { return [] }
        let what = "all users share the prompt cache of \(shared.map(\.id).sorted().listed): its server takes no cache_salt"
        let advice = "name its engine if the node has mistaken its server, or accept this with promptCache: \"all\""
        return [NodeProblem("cache", at: node, what, advice: advice)]
    }

    /// One for each server, which may have hundreds of models.
    private var refusedAccounts: [NodeProblem] {
        let refused = models.flatMap { model in
            model.backend.servers.compactMap { server in
                server.accountRefusal.map { (model: model.id, server: server, refusal: $0) }
            }
        }
        let problems = Dictionary(grouping: refused) { ObjectIdentifier($0.server) }.values.map { entries in
            let (_, server, refusal) = entries[0]
            let ids = entries.map(\.model).sorted()
            let what = "the server \(server.upstream.target)\(server.basePath) of \(ids.listed) \(refusal.symptom)"
            return NodeProblem("account", at: node, what, advice: refusal.advice, models: ids)
        }
        return problems.sorted { $0.what < $1.what }
    }

    /// The faults that only some servers of a pool have.
    private func failedProbes(of model: LocalModel) -> [NodeProblem] {
        guard let members = model.pool?.members.filter({ $0.state == .running }) else { return [] }
        return members.flatMap { member in
            let ownFaults = member.probeFaults.filter { fault in members.contains { !$0.probeFaults.contains(fault) } }
            return ownFaults.map { fault in
                NodeProblem(
                    "probe", at: node, "\(model.id), server \(member.name): \(fault.symptom)",
                    advice: ProbeRules.advice(on: fault, engine: model.variant.engine.value))
            }
        }
    }
}
