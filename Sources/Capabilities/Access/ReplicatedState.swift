import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage

/// What the site's replicas share of access control, and what follows at this one from the others' changes.
extension AccessCapability {
    /// The audit log's actor for a change that was made at another replica. That replica's log names the person.
    private static let replicaActor = "another replica"

    func registerReplicatedState(in registry: inout Registry) {
        registry.replicas.stores += [
            ReplicatedUsers(access.users) { await endWork(of: $0, by: Self.replicaActor) },
            ReplicatedUserSecrets(access.users),
            ReplicatedKeys(access.keys) { endWork(of: $0, by: Self.replicaActor) },
            ReplicatedSessions(access.keys),
            ReplicatedBlocks(store: access.blocks) { added, lifted in
                for block in added { record(block, by: Self.replicaActor) }
                await recordLifted(lifted, by: Self.replicaActor)
            },
            access.names,
        ]
        registry.problems.append(nameConflicts)
    }

    /// Replicas that were apart may each have given one name to another person. Both keep their access, and rules by name apply to both.
    private func nameConflicts() -> [NodeProblem] {
        guard api.replicas != nil else { return [] }
        func problem(_ what: String, _ advice: String) -> NodeProblem {
            NodeProblem("name", at: meshState.me.node, what, advice: advice)
        }
        let people = Dictionary(grouping: access.users.all, by: \.name).filter { $0.value.count > 1 }.map { name, users in
            problem(
                "a conflict of names: \(users.count) people are named \(name), \(LocalUser.choices(among: users))",
                "remove all but one: meshnode users remove ID")
        }
        let accounts = access.names.names.contestedNames.map { name in
            problem(
                "a conflict of names: several accounts of one provider are named \(printable(name.utf8))",
                "purge the one that should not have the name, by its subject: meshnode purge")
        }
        return Array((people + accounts).sorted { $0.what < $1.what }.prefix(Self.maxListedConflicts))
    }

    private static let maxListedConflicts = 16
}
