import API
import APITypes
import Base
import CLinux
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Chooses the variant of a name at its first request, and stays with it until an operator moves it.
final class VariantChooser: VariantKeeper {
    let store: ChoiceStore
    private let api: NodeAPI
    /// The first choices that are not yet stored and agreed with the other replicas. No vector is made with them until then.
    private let unsettled = Locked<[VectorName: Task<Void, Never>]>([:])
    /// The choices that are saved again after their next request.
    private let unsaved = Locked<Set<VectorName>>([])

    private var site: String { api.meshState.me.siteName }
    private var nowMilliseconds: Int64 { Int64(mesh_realtime_ns() / 1_000_000) }

    init(store: ChoiceStore, api: NodeAPI) {
        self.store = store
        self.api = api
    }

    // MARK: Requests

    func variant(for written: String, at routes: ModelRoutes, _ needs: RequestNeeds, on loop: Loop) async throws(APIError)
        -> VariantBinding?
    {
        let name = VectorName(written, needs)
        if store[name] == nil {
            // Another node of this site may have the model.
            await api.awaitCatalogs(on: loop)
            let routes = api.meshState.view.routes[routes.id] ?? routes
            guard let choice = proposal(for: name, at: routes) else { return nil }
            // A request that will be refused makes no vector, so it chooses nothing.
            let binding = VariantBinding(choice.weights, .same)
            let isAllowed = routes.candidates.contains { candidate in
                let isAtAllowedSite = needs.sites?.contains(candidate.node.siteName) ?? true
                return isAtAllowedSite && binding.admits(candidate.weights)
                    && api.meshState.choice.policyExclusion(of: candidate, for: needs) == nil
            }
            guard isAllowed else { return binding }
            try choose(choice)
        }
        await unsettled.withLock { $0[name] }?.value
        guard let entry = store[name] else { return nil }
        guard entry.choice.weights.model == routes.id else {
            throw APIError(
                409, code: "variant_conflict", parameter: "model",
                "the vectors of \(written) stay with \(entry.choice.weights.model), variant \(entry.choice.weights.id), but the name "
                    + "now stands for \(routes.id): ask for either model by its id. "
                    + "An operator can move the name: meshnode variant \(written) ID")
        }
        return entry.binding
    }

    func updateEvidence(for written: String, _ needs: RequestNeeds) async {
        guard let entry = store[VectorName(written, needs)] else { return }
        if unsaved.withLock({ $0.remove(entry.choice.name) }) != nil {
            await saveOrWarn(entry.choice, version: entry.record.version)
        }
        var choice = entry.choice
        // Only the site whose weights were chosen can say more of them.
        let sources = api.meshState.view.routes[choice.weights.model]?.candidates.filter {
            $0.state == .running && $0.weights.site == entry.choice.weights.site
        }
        for source in sources ?? [] { choice.weights = choice.weights.completed(by: source.weights) }
        guard choice.weights != entry.choice.weights,
            let version = ChoiceVersion.withMoreEvidence(than: entry.record.version)
        else { return }
        await saveOrWarn(choice, version: version)
    }

    func chosenVariant(of model: String) -> VariantBinding? { store[VectorName(name: model)]?.binding }

    // MARK: The first choice

    /// The offers that could make the vectors under a name now.
    func offers(for name: VectorName, at routes: ModelRoutes? = nil) -> [Candidate] {
        let source = api.vectorSource(named: name.name)
        let required = RequestNeeds(model: source.model, revision: name.revision, dtype: name.dtype)
        let candidates = (routes ?? api.meshState.view.routes[source.model])?.candidates ?? []
        return candidates.filter { candidate in
            let isAtPinnedSite = source.site == nil || source.site == candidate.node.siteName
            let makesVectors = candidate.mayHave(.embeddings) || candidate.mayHave(.pooling)
            return isAtPinnedSite && makesVectors && api.meshState.choice.mismatch(of: candidate, with: required) == nil
        }
    }

    private func choice(of weights: Weights, for name: VectorName) -> VariantChoice {
        let isNarrowed = name.revision != nil || name.dtype != nil || api.vectorSource(named: name.name).site != nil
        return VariantChoice(name: name, weights: weights, isOwn: weights.site == site, isNarrowed: isNarrowed)
    }

    /// A model's ID, its aliases and its groups have one variant. So has a narrowed name, if that allows it.
    private func proposal(for name: VectorName, at routes: ModelRoutes) -> VariantChoice? {
        let offers = offers(for: name, at: routes)
        guard let preferred = offers.preferredForVectors(ownSite: site) else { return nil }
        var proposal = choice(of: preferred.weights, for: name)
        let siblings = store.all.filter { $0.choice.weights.model == routes.id && !$0.choice.isNarrowed }
        guard let sibling = siblings.max(by: { $0.record < $1.record }) else { return proposal }
        if !proposal.isNarrowed || offers.contains(where: { sibling.binding.admits($0.weights) }) {
            proposal = choice(of: sibling.choice.weights, for: name)
        }
        return proposal
    }

    private func choose(_ choice: VariantChoice) throws(APIError) {
        guard store.hasRoom(forWeightsOf: choice.weights.site) else {
            throw APIError(
                409, code: "variant_conflict", parameter: "model",
                "this node remembers the variants of too many names to keep that of \(choice.name.name): "
                    + "send Mesh-Require: variant=\(choice.weights.id)")
        }
        unsettled.withLock { unsettled in
            guard unsettled[choice.name] == nil, store[choice.name] == nil else { return }
            unsettled[choice.name] = Task.detached { await self.settle(choice) }
        }
    }

    /// Replicas that choose at the same time each store theirs before they look for the other's, so at least one sees both.
    private func settle(_ choice: VariantChoice) async {
        await saveOrWarn(choice, version: ChoiceVersion.first(atMilliseconds: nowMilliseconds))
        await api.replicas?.exchangeChanges()
        api.log.info("a variant was chosen for vectors: name=\(choice.name.name) variant=\(choice.weights.id)")
        unsettled.withLock { $0[choice.name] = nil }
    }

    // MARK: Moving

    /// Binds a name to other weights, and with it the model's other names that had the same variant and allow the new one.
    func move(_ name: VectorName, to weights: Weights) async throws(StorageError) {
        await unsettled.withLock { $0[name] }?.value
        let target = VariantBinding(weights, .same)
        let isNarrowed = choice(of: weights, for: name).isNarrowed
        let former = store[name]
        let followers = store.all.filter { entry in
            guard !isNarrowed, entry.choice.name != name, entry.choice.weights.model == weights.model else { return false }
            let hadSameVariant = former?.binding.admits(entry.choice.weights) == true
            guard hadSameVariant || !entry.choice.isNarrowed else { return false }
            return offers(for: entry.choice.name).contains { $0.weights.model == weights.model && target.admits($0.weights) }
        }
        for name in [name] + followers.map(\.choice.name) {
            let version = ChoiceVersion.move(after: store[name]?.record.version, atMilliseconds: nowMilliseconds)
            try await save(choice(of: weights, for: name), version: version)
        }
    }

    // MARK: Saving

    private func save(_ choice: VariantChoice, version: Int64) async throws(StorageError) {
        let record = ReplicatedRecord(kind: VariantChoice.recordKind, id: choice.name.id, version: version, encoding: choice)
        try await store.apply([record])
        try await api.replicas?.records.publish([record])
    }

    /// A choice that cannot be saved still holds, so that a full disk stops no request.
    private func saveOrWarn(_ choice: VariantChoice, version: Int64) async {
        do throws(StorageError) { try await save(choice, version: version) } catch {
            unsaved.withLock { _ = $0.insert(choice.name) }
            api.log.finding(.storage).warnThrottled(
                "variants", "the variant of embeddings cannot be saved: reason=\(error.message)")
        }
    }
}
