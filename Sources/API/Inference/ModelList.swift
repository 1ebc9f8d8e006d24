import APITypes
import Base
import Gossip
import OperatingSystem
import Routing
import Selection
import Transport

extension NodeAPI {
    /// `GET /v1/models`: the models that the caller may use and that at least one reachable site offers.
    package func listModels(_ call: HTTPCall) async throws(APIError) {
        var needs = RequestNeeds(model: "")
        try admit(call.caller, &needs)
        await awaitCatalogs(on: call.exchange.worker.loop)
        guard let includesOffline = Bool(call.exchange.query("all") ?? "false") else {
            throw .invalidParameter("all", "all must be true or false")
        }
        let page = try ModelPage(call).cut(from: listedModels(needs, call.caller, includesOffline: includesOffline))
        let text = JSONWriter.object { root in
            root.field("object", "list")
            if includesOffline { root.field("role", call.caller?.role.name) }
            root.array("data") { list in
                for routes in page.models { describe(routes, needs, isAnthropicClient: call.isAnthropicClient, &list) }
            }
            root.pageFields(ids: page.models.map(\.id), hasMore: page.hasMore)
        }
        await call.json(text)
    }

    /// The models and groups that a caller may use, sorted by ID.
    package func listedModels(_ needs: RequestNeeds, _ caller: Caller?, includesOffline: Bool = false) -> [ModelRoutes] {
        let view = meshState.view
        let usable = view.models.compactMap { view.routes[$0] }.filter { mayUse($0, needs, caller) }
        return (usable + usableGroups(needs, caller)).filter { includesOffline || isListed($0) }.sorted { $0.id < $1.id }
    }

    /// `GET /v1/models/{id}`; the ID may contain slashes.
    func showModel(_ call: HTTPCall) async throws(APIError) {
        let prefix = "/v1/models/"
        let encoded = String(call.path.dropFirst(prefix.count))
        let name = decodePercent(encoded.utf8) ?? encoded
        let (routes, needs) = try usableModel(name, for: call)
        guard isListed(routes) else {
            throw APIError(
                404, code: "model_not_found", parameter: "model", "no site that has \(routes.id) is currently reachable")
        }
        var writer = JSONWriter()
        describe(
            routes, needs, isAnthropicClient: call.isAnthropicClient, continuing: call.exchange.query("continues"), &writer)
        await call.json(writer.text)
    }

    /// Finds a model or a group by name, and throws unless the caller may use it at some site.
    package func usableModel(_ name: String, for call: HTTPCall) throws(APIError) -> (ModelRoutes, RequestNeeds) {
        var needs = RequestNeeds(model: name)
        try admit(call.caller, &needs)
        return try usableModel(name, for: call, needs)
    }

    /// The same for work with these needs.
    package func usableModel(_ name: String, for call: HTTPCall, _ known: RequestNeeds) throws(APIError)
        -> (ModelRoutes, RequestNeeds)
    {
        var needs = known
        if let group = group(called: name, for: needs.user) {
            return (combined(try usableMembers(of: group, &needs, call.caller), as: group.name), needs)
        }
        let routes = try resolve(name, &needs, for: call)
        try checkUse(of: routes, needs, call.caller)
        return (routes, needs)
    }

    /// Throws unless the caller may use a model at some site.
    func checkUse(of routes: ModelRoutes, _ needs: RequestNeeds, _ caller: Caller?) throws(APIError) {
        try checkKey(caller, model: routes.id)
        if let block = needs.blocks?.model(routes.id, nowSeconds: needs.nowSeconds) {
            throw APIError(
                403, type: "permission_error", code: block.kind.failure.rawValue, parameter: "model",
                block.message(at: meshState.me))
        }
        let refusals = routes.candidates.compactMap { meshState.choice.policyExclusion(of: $0, for: needs) }
        if refusals.count == routes.candidates.count, let refusal = meshState.policyFailure(routes, needs) {
            throw APIError(refusal)
        }
    }

    private func isListed(_ routes: ModelRoutes) -> Bool {
        routes.candidates.contains { $0.state != .offline && $0.state != .disconnected }
    }

    /// The data classes that the caller may send to these candidates from this node.
    private func dataClasses(of candidates: [Candidate], _ needs: RequestNeeds) -> [String] {
        settings.data.classes.map(\.name).sorted().filter { name in
            var labelled = needs
            guard
                let data = try? settings.data.demands(
                    of: needs.user?.identity, requested: [name], nowSeconds: needs.nowSeconds)
            else { return false }
            labelled.data = data
            return candidates.contains { meshState.choice.policyExclusion(of: $0, for: labelled) == nil }
        }
    }

    /// Writes the start that a request would wait for, if there is one.
    private func describeStart(_ routes: ModelRoutes, _ needs: RequestNeeds, _ writer: inout JSONWriter) {
        guard let start = meshState.expectedStart(needs, routes) else { return }
        let variant = routes.candidates.first { $0.node == start.node }?.variant
        writer.object("start") {
            $0.field("site", start.node.siteName)
            $0.field("in_progress", start.isInFlight)
            $0.field("eta_seconds", start.seconds)
            $0.field("job", start.isInFlight && variant?.runsAsJobs == true ? variant?.stateReason : nil)
        }
    }

    /// Writes the members that OpenAI's SDKs require of a model, and then those that Anthropic's do.
    package func writeIdentity(ofModel id: String, to writer: inout JSONWriter) {
        writer.field("id", id)
        writer.field("object", "model")
        writer.field("created", settings.startedAt)
        writer.field("owned_by", settings.federation)
        writer.field("type", "model")
        writer.field("display_name", id)
        writer.field("created_at", Timestamp.text(seconds: settings.startedAt))
    }

    private func describe(
        _ routes: ModelRoutes, _ needs: RequestNeeds, isAnthropicClient: Bool, continuing origin: String? = nil,
        _ writer: inout JSONWriter
    ) {
        let usable = routes.candidates.filter { meshState.choice.permits($0, for: needs) }
        writer.object {
            writeIdentity(ofModel: routes.id, to: &$0)
            $0.field("state", usable.bestState.rawValue)
            let contextTokens = usable.contextTokens
            $0.field("context_tokens", contextTokens)
            // vLLM's name for it.
            $0.field("max_model_len", contextTokens)
            usable.writeFacts(isAnthropicClient: isAnthropicClient, to: &$0)
            if usable.contains(where: { $0.variant.id != routes.id }) { $0.field("members", usable.modelIDs) }
            if !usable.endpointNames.isEmpty { $0.field("endpoints", usable.endpointNames) }
            if let summary = usable.summary(preferring: meshState.me.siteName) { $0.field("description", summary) }
            $0.fields(of: usable.retirement)
            if usable.bestState != .running { describeStart(routes, needs, &$0) }
            usable.writeVariants(chosen: registry.current.variantKeeper?.chosenVariant(of: routes.id), to: &$0)
            $0.array("sites") { list in
                // Users see all nodes of a site as one entry.
                for (site, candidates) in usable.bySite {
                    list.object {
                        $0.field("site", site)
                        $0.field("state", candidates.bestState.rawValue)
                        $0.field(of: meshState.view.mesh.maintenance(ofAll: candidates.map(\.node)))
                        $0.field("data_classes", dataClasses(of: candidates, needs))
                        $0.field("data_paths", Set(candidates.compactMap(\.variant.path)).sorted().map(\.rawValue))
                        $0.fields(of: candidates.retirement)
                        guard let origin else { return }
                        $0.field(
                            "continuation",
                            candidates.continuation(of: routes.candidates.filter { $0.node.siteName == origin }))
                    }
                }
            }
        }
    }
}

extension Candidate {
    /// A drained node serves no other node's users, whatever its models' states are.
    fileprivate var stateForUsers: ModelState {
        isDraining && !isLocal && state != .disconnected && state != .offline ? .maintenance : state
    }
}

extension [Candidate] {
    /// The candidate in the best state.
    package var best: Candidate? {
        let order: [ModelState] = [
            .running, .starting, .queued, .stopped, .maintenance, .unknown, .failed, .disconnected, .offline,
        ]
        for state in order { if let found = first(where: { $0.stateForUsers == state }) { return found } }
        return first
    }

    package var bestState: ModelState { best?.stateForUsers ?? .unknown }

    /// The description that a site gives, or else that of another.
    fileprivate func summary(preferring site: String) -> String? {
        (filter { $0.node.siteName == site } + self).lazy.compactMap(\.variant.summary).first
    }

    /// The candidates grouped by site, in order of first appearance.
    package var bySite: [(site: String, candidates: [Candidate])] {
        var found: [(site: String, candidates: [Candidate])] = []
        for candidate in self {
            if let index = found.firstIndex(where: { $0.site == candidate.node.siteName }) {
                found[index].candidates.append(candidate)
            } else {
                found.append((candidate.node.siteName, [candidate]))
            }
        }
        return found
    }

    /// The IDs of their models, in order of first appearance.
    fileprivate var modelIDs: [String] {
        var seen: Set<String> = []
        return map(\.variant.id).filter { seen.insert($0).inserted }
    }

    /// The context length that every variant has; nil if none reports one.
    package var contextTokens: Int? { compactMap { $0.variant.contextTokens.value }.min() }

    /// The union of the variants' capabilities.
    package var capabilityNames: [String] { knownCapabilities.names }
}
