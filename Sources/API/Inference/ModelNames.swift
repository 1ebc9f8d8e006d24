import APITypes
import Base
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Selection
import Transport

/// Names that are not simply a model's ID or alias: pinned to a site, retired or unknown.
extension NodeAPI {
    /// Finds a model as a user sees the name: one that they may not use hides no group and no other model's alias.
    @inline(__always)
    func routes(of name: String, for user: RequestUser?) -> ModelRoutes? {
        guard let routes = routes(of: name) else { return nil }
        return routes.isRestricted ? meaning(of: name, restricted: routes, for: user) : routes
    }

    /// Nil if the name means a group to the user.
    @inline(never)
    private func meaning(of name: String, restricted: ModelRoutes, for user: RequestUser?) -> ModelRoutes? {
        let view = meshState.view
        let otherIDs = (view.aliased[name] ?? []) + [meshState.policies.aliases[name]].compactMap(\.self)
        let isGroup = policy.current.modelGroups[name] != nil
        guard isGroup || !otherIDs.isEmpty else { return restricted }
        var needs = RequestNeeds(model: name)
        needs.user = user
        needs.nowSeconds = wallSeconds()
        let meanings = [restricted] + otherIDs.compactMap { view.routes[$0] }
        return meanings.first { mayUse($0, needs, nil) } ?? (isGroup ? nil : restricted)
    }

    /// Finds a model by ID or alias, optionally with `@site`. A retired model resolves to its successor, and a group to the member that
    /// would answer a short request now.
    package func resolve(_ name: String, _ needs: inout RequestNeeds, _ caller: Caller?) throws(APIError) -> ModelRoutes {
        if let routes = routes(of: name, for: needs.user) {
            guard routes.isRetiring, let found = try callersSuccessor(of: routes, for: needs) else { return routes }
            return found.routes
        }
        guard let group = group(called: name, for: needs.user) else {
            return try resolvePinnedOrRetired(name, &needs, caller).routes
        }
        let usable = try usableMembers(of: group, &needs, caller)
        return usable.min { MemberFitness($0, needs, meshState) < MemberFitness($1, needs, meshState) } ?? usable[0]
    }

    func resolvePinnedOrRetired(
        _ name: String, _ needs: inout RequestNeeds, _ caller: Caller?
    ) throws(APIError) -> (routes: ModelRoutes, retirement: Retirement?) {
        let view = meshState.view
        let name = meshState.policies.aliases[name] ?? name
        if let found = try successor(of: name, at: nil) { return found }
        if let at = name.lastIndex(of: "@") {
            let (model, site) = (String(name[..<at]), site(called: String(name[name.index(after: at)...])))
            let routes = view.routes[model]
            let isAtSite = routes?.candidates.contains { $0.node.siteName == site } == true
            let replacement = isAtSite ? nil : try successor(of: model, at: site)
            if let found = isAtSite ? routes : replacement?.routes {
                if let allowed = needs.sites, !allowed.contains(site) {
                    throw APIError(
                        400, code: "contradictory_sites", parameter: "model",
                        "the model is pinned to \(site), which Mesh-Site does not allow")
                }
                needs.sites = [site]
                return (found, replacement?.retirement)
            }
            // The site's catalog may not have arrived yet.
            if let routes, !readiness.mayLackCatalogs {
                let usable = routes.candidates.filter { meshState.choice.policyExclusion(of: $0, for: needs) == nil }
                let sites = Set(usable.map(\.node.siteName)).sorted().joined(separator: ", ")
                throw APIError(
                    404, code: "model_not_found", parameter: "model",
                    "site \(site) does not have the model \(routes.id)\(sites.isEmpty ? "" : "; it is at \(sites)")")
            }
        }
        // A hosted service may have the model since its list was read.
        for model in meshState.localModels { model.askForPoll() }
        let known =
            view.routes.filter { mayUse($0.value, needs, caller) }.keys.sorted()
            + usableGroups(needs, caller).map(\.id).sorted()
        let hint = nearest(name, among: known).map { "; did you mean \($0)?" } ?? "."
        if readiness.mayLackCatalogs {
            throw APIError(
                503, type: "server_error", code: "model_not_running", parameter: "model",
                "this site does not have the model \(name.prefix(200))\(hint) The node has just started, and no other site has answered it yet",
                retryAfterSeconds: 1)
        }
        let brokenLink = meshState.federationLinks.statuses.first { $0.state == .down && $0.link.takes(name) }
        let cause = brokenLink.map { " The link with \($0.link.federation) is down, so its models are missing." } ?? ""
        throw APIError(
            404, code: "model_not_found", parameter: "model",
            "no site has the model \(name.prefix(200))\(hint)\(cause) GET /v1/models lists all")
    }
}

/// Model retirement: what callers see before the date, and which model serves them afterwards.
extension NodeAPI {
    /// Maximum length of a successor chain. Sites may name each other's models in a cycle.
    private static let maxSuccessors = 8

    /// Finds the model that replaces a retired one.
    ///
    /// - Parameter site: the site that the name was pinned to, if any; its own date and successor then apply.
    /// - Returns: nil if no such model was retired.
    func successor(of name: String, at site: String?) throws(APIError) -> (routes: ModelRoutes, retirement: Retirement)? {
        let view = meshState.view
        func retirement(of name: String) -> Retirement? {
            view.retired[name]?.filter { site ?? $0.node.siteName == $0.node.siteName }.retirement
        }
        guard let first = retirement(of: name) else { return nil }
        var last = first
        var explanation = "the model \(name) was retired\(site.map { " at \($0)" } ?? "") on \(first.day)"
        var visited = [name]
        while let next = last.successor, !visited.contains(next), visited.count <= Self.maxSuccessors {
            if let routes = view.routes[next],
                routes.candidates.contains(where: { site ?? $0.node.siteName == $0.node.siteName })
            {
                return (routes, first)
            }
            guard let retired = retirement(of: next) else {
                explanation += "; its successor \(next) is not offered\(site == nil ? "" : " there")"
                break
            }
            explanation += "; its successor \(next) was retired on \(retired.day)"
            visited.append(next)
            last = retired
        }
        guard !readiness.mayLackCatalogs else { return nil }
        throw APIError(404, code: "model_retired", parameter: "model", "\(explanation). GET /v1/models lists all")
    }

    /// The candidates that a name currently stands for: those of a model, or of all members of a group.
    ///
    /// - Parameter user: asked only if the name is that of a model which not everybody may use.
    package func currentRoutes(of name: String, for user: @autoclosure () -> RequestUser?) -> ModelRoutes? {
        let model = currentModel(name)
        if let model, !model.isRestricted { return model }
        let user = model == nil ? nil : user()
        if let group = group(called: name, for: user) { return combined(members(of: group), as: group.name) }
        return routes(of: name, for: user) ?? model
    }

    package func isGroup(_ name: String, for user: RequestUser?) -> Bool { group(called: name, for: user) != nil }

    /// The candidates of all members of a group, also if a model has its name.
    package func currentRoutes(ofGroup name: String) -> ModelRoutes? {
        let group = policy.current.modelGroups[name].map { ModelGroup(name: name, memberNames: $0, site: nil) }
        return group.map { combined(members(of: $0), as: name) }
    }

    /// The model that a name currently resolves to.
    package func currentModel(_ name: String) -> ModelRoutes? {
        routes(of: name) ?? (try? successor(of: meshState.policies.aliases[name] ?? name, at: nil))?.routes
    }

    /// The model's retirement for this caller; nil if any site that the caller may use has not set one.
    package func retirement(of routes: ModelRoutes, for needs: RequestNeeds) -> Retirement? {
        usableOffers(routes.candidates, for: needs).retirement
    }

    /// The successor for a caller whose sites have all retired a model that other sites still offer; nil for other callers.
    func callersSuccessor(of routes: ModelRoutes, for needs: RequestNeeds) throws(APIError)
        -> (routes: ModelRoutes, retirement: Retirement)?
    {
        guard let retired = meshState.view.retired[routes.id], usableOffers(routes.candidates, for: needs).isEmpty,
            !usableOffers(retired, for: needs).isEmpty
        else { return nil }
        return try successor(of: routes.id, at: nil)
    }

    func usableOffers(_ offers: [Candidate], for needs: RequestNeeds) -> [Candidate] {
        offers.filter {
            needs.sites?.contains($0.node.siteName) ?? true && meshState.choice.policyExclusion(of: $0, for: needs) == nil
        }
    }
}

extension [Candidate] {
    /// The latest date, with the last named successor; nil unless every candidate has a date.
    package var retirement: Retirement? {
        let dates = compactMap(\.variant.retirement).sorted { ($0.at, $0.successor ?? "") < ($1.at, $1.successor ?? "") }
        guard dates.count == count, let last = dates.last else { return nil }
        return Retirement(at: last.at, successor: dates.compactMap(\.successor).last)
    }
}

extension Retirement {
    /// RFC 9745, RFC 8594 and RFC 5829.
    package func write(to sink: any ResponseSink) {
        sink.field("Deprecation", "@\(at)")
        sink.field("Sunset", Timestamp.httpDate(seconds: at))
        guard let successor else { return }
        let escaped = successor.utf8.map { byte -> String in
            let character = Character(Unicode.Scalar(byte))
            let isPlain = character.isASCII && (character.isLetter || character.isNumber || "-._~/:".contains(character))
            return isPlain ? String(character) : "%" + String(byte, radix: 16, uppercase: true)
        }
        sink.field("Link", #"</v1/models/\#(escaped.joined())>; rel="successor-version""#)
    }
}

extension JSONWriter {
    package mutating func fields(of retirement: Retirement?) {
        field("retires", retirement?.day)
        field("successor", retirement?.successor)
    }

    /// Writes nothing if none is announced.
    package mutating func field(of maintenance: Maintenance?) {
        if let maintenance { field("maintenance", encoding: AnnouncedMaintenance(maintenance)) }
    }
}
