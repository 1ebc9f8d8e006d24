import APITypes
import Base
import Gossip
import LocalModels
import Routing
import Selection
import Transport

/// A name that stands for the first of some models that can answer.
struct ModelGroup {
    let name: String
    /// The members as configured.
    let memberNames: [String]
    /// The site that the name was pinned to, if any.
    let site: String?
}

extension NodeAPI {
    /// Finds a group by its name, optionally with `@site`. A model of that name that the user may use hides it, because an ID never falls back.
    func group(called name: String, for user: RequestUser?) -> ModelGroup? {
        let parts = name.split(separator: "@", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        guard let members = policy.current.modelGroups[parts[0]], routes(of: parts[0], for: user) == nil else { return nil }
        return ModelGroup(name: parts[0], memberNames: members, site: parts.dropFirst().first.map(site(called:)))
    }

    /// The members that some site offers, in order. A retired one stands for its successor.
    func members(of group: ModelGroup) -> [ModelRoutes] {
        var seen: Set<String> = []
        return group.memberNames.compactMap(currentModel).filter { seen.insert($0.id).inserted }
    }

    /// The members that the caller may use, in order. Applies the group's pin to `needs`.
    ///
    /// - Throws: if there is none, what the first member would say.
    func usableMembers(of group: ModelGroup, _ needs: inout RequestNeeds, _ caller: Caller?) throws(APIError)
        -> [ModelRoutes]
    {
        if let site = group.site {
            guard needs.sites?.contains(site) ?? true else {
                throw APIError(
                    400, code: "contradictory_sites", parameter: "model",
                    "the model is pinned to \(site), which Mesh-Site does not allow")
            }
            needs.sites = [site]
        }
        let offered = members(of: group)
        guard let first = offered.first else {
            let message =
                "no site has a model of the model group \(group.name): \(group.memberNames.joined(separator: ", "))"
            guard readiness.mayLackCatalogs else {
                throw APIError(404, code: "model_not_found", parameter: "model", message)
            }
            throw APIError(
                503, type: "server_error", code: "model_not_running", parameter: "model", message, retryAfterSeconds: 1)
        }
        let usable = offered.filter { mayUse($0, needs, caller) }
        if usable.isEmpty { try checkUse(of: first, needs, caller) }
        return usable.isEmpty ? [first] : usable
    }

    /// Several models as one, for describing them. No request is routed by it.
    func combined(_ members: [ModelRoutes], as name: String) -> ModelRoutes {
        ModelRoutes(id: name, candidates: members.flatMap(\.candidates), targets: members.flatMap(\.targets))
    }

    /// The groups of which the caller may use a member.
    func usableGroups(_ needs: RequestNeeds, _ caller: Caller?) -> [ModelRoutes] {
        policy.current.modelGroups.keys.compactMap { group(called: $0, for: needs.user) }.compactMap { group in
            let usable = members(of: group).filter { mayUse($0, needs, caller) }
            return usable.isEmpty ? nil : combined(usable, as: group.name)
        }
    }
}

/// How well a member of a group can answer a request, the best first.
enum MemberFitness: Comparable {
    case runs
    /// It runs, but the prompt fits only if it has fewer tokens than estimated.
    case runsWithLittleContext
    /// It is being started, or can be.
    case starts
    case cannotAnswer

    /// - Parameter tokens: the estimated prompt and the output's limit.
    init(_ member: ModelRoutes, _ needs: RequestNeeds, tokens: Int = 0, _ meshState: MeshState) {
        var needs = needs
        meshState.policies.apply(to: &needs, model: member.id)
        let running = member.candidates.filter { meshState.choice.exclusion(of: $0, for: needs) == nil }
        if running.contains(where: { tokens <= $0.maxContextTokens }) {
            self = .runs
        } else if !running.isEmpty {
            self = .runsWithLittleContext
        } else {
            self = meshState.expectedStart(needs, member) == nil ? .cannotAnswer : .starts
        }
    }
}
