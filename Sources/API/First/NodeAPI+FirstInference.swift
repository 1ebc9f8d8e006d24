import Gossip
import Routing
import Transport

extension NodeAPI {
    /// Runs a request as `/v1/…` does, at the one cluster that its URL names.
    ///
    /// - Parameter place: nil: wherever it is best run.
    @inline(never)
    func inferAsFirst(_ call: Call, _ route: InferenceRoute, at place: FirstPlace?) async throws(APIError) {
        do throws(APIError) {
            try await infer(call, route) { (draft, body) throws(APIError) in
                var model: String?
                // What is no JSON is refused with its place by whoever reads it next.
                if !route.isForm, let control = try? FirstControl(body, route) {
                    if let refusal = control.refusal { throw refusal }
                    model = control.model
                    if !control.isStream {
                        let (loop, startedAt) = (call.worker.loop, call.startedAt)
                        draft.rewriters.append(FirstTimes { Double(loop.now &- startedAt) / 1e9 })
                    }
                }
                // Anthropic's clients know the events of their own streams alone.
                if route.dialect == .anthropic { draft.dialect = .anthropic }
                if let place { try pin(&draft.needs, to: place, route, model: model, call.caller) }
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

    /// Sees to it that a request runs at the cluster in its URL or nowhere.
    private func pin(
        _ needs: inout RequestNeeds, to place: FirstPlace, _ route: InferenceRoute, model: String?, _ caller: Caller?
    ) throws(APIError) {
        let site = try firstSite(place)
        if let allowed = needs.sites, !allowed.contains(site) {
            throw APIError(
                400, code: "contradictory_sites",
                "the URL names the cluster \(place.cluster), which Mesh-Site does not allow")
        }
        needs.sites = [site]
        // Of a form the model is read later; where it is not here, routing finds that.
        guard let model else { return }
        var found: [Candidate] = []
        do throws(APIError) { found = try resolve(model, &needs, caller).candidates } catch {
            if error.code != "model_not_found" { throw error }
        }
        let here = found.filter { $0.node.siteName == site }
        func isAble(_ candidate: Candidate) -> Bool { candidate.able.contains(route.capability) }
        if here.contains(where: isAble) { return }
        guard firstCandidates(at: site).contains(where: isAble) else {
            throw APIError(unsupported: String(route.path.description.dropFirst("/v1/".count)), at: place.cluster)
        }
        // What this model lacks, and others there do not, routing says better.
        guard here.isEmpty else { return }
        let others = Set(found.filter { router.choice.policyExclusion(of: $0, for: needs) == nil }.map(\.node.siteName))
        throw APIError(noModel: model, at: place, others: others)
    }
}

extension APIError {
    /// - Parameter others: sites that have it.
    init(noModel model: String, at place: FirstPlace, others: Set<String>) {
        self.init(
            404, code: "endpoint_not_found",
            "The requested endpoint '\(place.cluster)-\(place.framework)-\(model.prefix(200))' does not exist."
                + (others.isEmpty ? "" : " It is on \(others.sorted().joined(separator: ", "))."))
    }
}
