import API
import APITypes
import CLinux
import Dialects
import Gossip
import LocalModels
import NodeCore
import Routing
import Selection
import Transport

extension FirstCapability {
    /// The clusters where the caller may use a model, sorted by name.
    func firstClusters(_ needs: RequestNeeds, _ caller: Caller?) -> [FirstCluster] {
        firstSites(needs, caller).flatMap { site, cluster in
            // List a site under its cluster aliases, if any, because scripts look for those.
            let others = api.clusters.filter { $0.value == site && !isSite($0.key) }.keys
            return (others.isEmpty ? [site] : Array(others)).map {
                FirstCluster(name: $0, models: cluster.models, isUp: cluster.isUp)
            }
        }.sorted { $0.name < $1.name }
    }

    /// Finds a cluster by any of its names.
    ///
    /// - Throws: 404 if it does not exist, 401 if the caller may use nothing there.
    func firstCluster(_ name: String, _ needs: RequestNeeds, _ caller: Caller?) throws(APIError) -> FirstCluster {
        let site = try firstSite(name)
        if var cluster = firstSites(needs, caller)[site] {
            cluster.name = name
            return cluster
        }
        guard firstCandidates(at: site).isEmpty else {
            throw APIError(401, code: "unauthorized", "Permission denied: nothing on cluster '\(name)' is for you.")
        }
        return FirstCluster(name: name, models: [])
    }

    /// The models that the caller may use, by site.
    private func firstSites(_ needs: RequestNeeds, _ caller: Caller?) -> [String: FirstCluster] {
        var sites: [String: FirstCluster] = [:]
        let view = meshState.view
        for id in view.models {
            guard let routes = view.routes[id], api.mayUse(routes, needs, caller) else { continue }
            let usable = routes.candidates.filter { meshState.choice.permits($0, for: needs) }
            for (site, candidates) in Dictionary(grouping: usable, by: \.node.siteName) {
                guard let model = FirstModel(id: id, candidates) else { continue }
                sites[site, default: FirstCluster(name: site, models: [], isUp: false)].models.append(model)
                if !candidates.allSatisfy(\.isDown) { sites[site]?.isUp = true }
            }
        }
        return sites
    }

    private func isSite(_ name: String) -> Bool {
        let view = meshState.view
        return view.mesh.nodes.contains { $0.id.siteName == name } || view.linked.contains { $0.id.siteName == name }
    }

    /// Resolves a cluster name in a URL to a site.
    func firstSite(_ cluster: String) throws(APIError) -> String {
        if isSite(cluster) { return cluster }
        if let site = api.clusters[cluster], isSite(site) { return site }
        throw APIError(
            404, code: "cluster_not_found", "The requested cluster '\(cluster.prefix(100))' does not exist.")
    }

    /// Resolves the cluster and validates the framework. The labels that FIRST's clients use on their own are always accepted.
    func firstSite(_ place: FirstPlace) throws(APIError) -> String {
        let site = try firstSite(place.cluster)
        let framework = place.framework.lowercased()
        let isKnown =
            FirstModel.frameworks.contains(framework)
            || firstCandidates(at: site).contains { $0.variant.engine.value?.lowercased() == framework }
        guard isKnown else {
            throw APIError(
                400, code: "unsupported_framework",
                "framework \(place.framework.prefix(100)) not available on cluster \(place.cluster).")
        }
        return site
    }

    /// All candidates of a site, regardless of access rules.
    func firstCandidates(at site: String) -> [Candidate] {
        let view = meshState.view
        return view.models.flatMap { id in
            (view.routes[id]?.candidates ?? []).filter { $0.node.siteName == site }
        }
    }

    // MARK: Inference

    /// Runs a request like `/v1/…`, but only at the cluster that its URL names.
    ///
    /// - Parameter place: nil to route it to any site.
    @inline(never)
    func inferAsFirst(_ call: Call, _ route: InferenceRoute, at place: FirstPlace?) async throws(APIError) {
        do throws(APIError) {
            try await api.inferModified(call, route) { (draft, body) throws(APIError) in
                var model: String?
                // Invalid JSON is rejected, with its offset, by the next parser.
                if !route.isForm,
                    let control = await offLoop(.scanning(body.count), { try? FirstControlFields(body, route) })
                {
                    if let refusal = control.refusal { throw refusal }
                    model = control.model
                    if !control.isStream {
                        let startedAt = call.startedAt
                        draft.rewriters.append(FirstTimingRewriter { Double(mesh_monotonic_ns() &- startedAt) / 1e9 })
                    }
                }
                // Anthropic's clients only understand their own stream events.
                if route.dialect == .anthropic { draft.dialect = .anthropic }
                if let place { try pin(&draft, to: place, route, model: model, call.caller) }
            }
        } catch {
            guard error.status == 503, let place, let site = try? firstSite(place.cluster),
                firstCandidates(at: site).allSatisfy(\.isDown)
            else { throw error }
            var error = error
            error.code = "cluster_under_maintenance"
            error.message = "\(place.cluster) is under maintenance"
            throw error
        }
    }

    /// Restricts a request to the cluster in its URL.
    private func pin(
        _ draft: inout InferenceDraft, to place: FirstPlace, _ route: InferenceRoute, model: String?, _ caller: Caller?
    ) throws(APIError) {
        let site = try firstSite(place)
        try draft.narrow(at: api) { (terms) throws(APIError) in
            try terms.tie(to: site, because: "the URL names the cluster \(place.cluster)")
        }
        draft.siteInURL = site
        var needs = draft.needs
        // A form's model is read later; routing then detects if the cluster lacks it.
        guard let model else { return }
        var found: [Candidate] = []
        do throws(APIError) { found = try api.resolve(model, &needs, caller).candidates } catch {
            if error.code != "model_not_found" { throw error }
        }
        let atSite = found.filter { $0.node.siteName == site }
        func supportsRoute(_ candidate: Candidate) -> Bool { candidate.usableCapabilities.contains(route.capability) }
        if atSite.contains(where: supportsRoute) { return }
        guard firstCandidates(at: site).contains(where: supportsRoute) else {
            throw APIError(unsupported: String(route.path.description.dropFirst("/v1/".count)), at: place.cluster)
        }
        // If only this model lacks the capability, routing gives a better error.
        guard atSite.isEmpty else { return }
        let others = Set(found.filter { meshState.choice.policyExclusion(of: $0, for: needs) == nil }.map(\.node.siteName))
        throw APIError(noModel: model, at: place, others: others)
    }
}

extension APIError {
    /// - Parameter others: other sites that have the model.
    init(noModel model: String, at place: FirstPlace, others: Set<String>) {
        self.init(
            404, code: "endpoint_not_found",
            "The requested endpoint '\(place.cluster)-\(place.framework)-\(model.prefix(200))' does not exist."
                + (others.isEmpty ? "" : " It is on \(others.sorted().joined(separator: ", "))."))
    }
}
