/// Turns at a server that loads models by itself and has room for only some, such as Ollama or llama.cpp's router. It does no I/O.
///
/// Left alone, such a server swaps for every request, or cuts off those that run. So a model is loaded only once another has finished its turn.
/// The rules are those of a shared job in which every model takes one GPU.
package struct ServerRoom: Sendable {
    private struct Model {
        enum Phase: Equatable {
            case unloaded
            case loading(since: Double)
            case loaded(at: Double)
            /// It takes no new requests, and makes room after its last.
            case closing(since: Double)
        }

        var phase = Phase.unloaded
        var running = 0
        var usage = ModelUsage()
        var isPinned = false
        /// How long its last load took, or longer if later ones have failed after a longer time.
        var loadSeconds = 0.0

        var isLoaded: Bool { if case .loaded = phase { true } else { false } }
        var isLoading: Bool { if case .loading = phase { true } else { false } }
        var isClosing: Bool { if case .closing = phase { true } else { false } }
    }

    package enum Answer: Sendable, Equatable {
        case wait
        /// - Parameter replacing: models that have made room, and are still loaded.
        case load(replacing: [String])
        case refused(String)
    }

    /// How many models fit. Unless the server says so, it is the most that were seen together since it last dropped one for another.
    private var capacity = 1
    /// Whether the server has said so, or has dropped a model.
    private var isCapacityKnown = false
    private var models: [String: Model] = [:]
    /// The models that wait for their turn, oldest first.
    private var queue: [String] = []
    /// Those that have made room for the latest load, and when that ended.
    private var displaced: (names: [String], at: Double) = ([], .infinity)
    private var observedAt: Double?

    package init() {}

    /// Whether a model takes requests.
    package func isOpen(_ name: String) -> Bool { models[name]?.isLoaded == true }

    /// Whether any model waits for its turn.
    package var hasWaitingModel: Bool { !queue.isEmpty }

    /// A model's part of the server's slots. Idle models take nothing away from it.
    package func share(ofSlots slots: Int, for name: String) -> Int {
        let busyOthers = models.count { $0.key != name && $0.value.running > 0 }
        return max(slots / (busyOthers + 1), 1)
    }

    /// - Parameters:
    ///   - loaded: all that the server has in memory, also for other clients.
    ///   - capacity: nil if the server does not say.
    package mutating func onPoll(loaded: Set<String>, capacity declared: Int?, beganAt: Double, now: Double) {
        if beganAt >= displaced.at {
            if !displaced.names.allSatisfy(loaded.contains) {
                capacity = max(loaded.count, 1)
                isCapacityKnown = true
            }
            displaced = ([], .infinity)
        }
        capacity = declared ?? max(capacity, loaded.count)
        if declared != nil { isCapacityKnown = true }

        let seconds = now - (observedAt ?? now)
        observedAt = now
        for name in loaded.union(models.keys) {
            var model = models[name] ?? Model()
            var load = RequestLoad()
            load.running = model.running
            model.usage.observe(load, seconds: seconds, now: now)
            switch model.phase {
            case .unloaded where loaded.contains(name) && !displaced.names.contains(name):
                // It has had its turn, or was never asked for here.
                model.phase = .loaded(at: -.infinity)
            case .loaded(let at) where !loaded.contains(name) && model.running == 0:
                // A server that keeps no idle model drops it at once. Those who have waited for it must still get there.
                if beganAt > at + Thresholds.firstTurnRequestSeconds { model.phase = .unloaded }
            case .closing where queue.isEmpty: model.phase = .loaded(at: -.infinity)
            default: break
            }
            let isForgotten = model.phase == .unloaded && model.usage.usedAt == -.infinity && !model.isPinned
            models[name] = isForgotten ? nil : model
        }
    }

    package mutating func setPinned(_ isPinned: Bool, _ name: String) { models[name, default: Model()].isPinned = isPinned }

    // MARK: Requests

    /// - Returns: false unless it is the model's turn. Each success must be balanced by one `endRequest`.
    package mutating func beginRequest(for name: String, by requester: Requester, now: Double) -> Bool {
        guard isOpen(name) else { return false }
        models[name]?.running += 1
        noteLoad(of: name, arrival: requester, now: now)
        return true
    }

    package mutating func endRequest(for name: String, now: Double) {
        noteLoad(of: name, arrival: nil, now: now)
        models[name]?.running -= 1
    }

    private mutating func noteLoad(of name: String, arrival: Requester?, now: Double) {
        var load = RequestLoad()
        load.running = 1
        if let arrival { load.arrivals.add(arrival) }
        models[name]?.usage.observe(load, seconds: 0, now: now)
    }

    /// A request has found the model unloaded.
    ///
    /// - Returns: why it would wait in vain.
    package mutating func onAsk(for name: String, by requester: Requester, now: Double) -> String? {
        let isForOwners = requester == .own || isWantedByOwners(name, now: now)
        if let refusal = refusal(of: name, isForOwners: isForOwners, now: now) { return refusal }
        models[name, default: Model()].usage.noteAsk(by: requester, now: now)
        return nil
    }

    // MARK: Loads

    /// Call this repeatedly until it says to load, or refuses. A load must be followed by `endLoad`.
    package mutating func nextStep(toLoad name: String, now: Double) -> Answer {
        if let refusal = refusal(of: name, isForOwners: isWantedByOwners(name, now: now), now: now) {
            queue.removeAll { $0 == name }
            return .refused(refusal)
        }
        if !queue.contains(name) { queue.append(name) }
        giveUpHungLoads(besides: name, now: now)
        // What fits is learnt from one load at a time.
        let isLearning = !isCapacityKnown && models.values.contains(where: \.isLoading)
        let next = queue.first { isForOwners($0, now: now) } ?? queue.first
        guard isOpen(name) || next == name && !isLearning else { return .wait }
        guard let replaced = isOpen(name) ? [] : makeRoom(for: name, now: now) else { return .wait }
        queue.removeAll { $0 == name }
        for other in replaced { models[other]?.phase = .unloaded }
        if !isOpen(name), models[name]?.isLoading != true {
            models[name, default: Model()].phase = .loading(since: now)
            displaced = (displaced.names + replaced, .infinity)
        }
        return .load(replacing: replaced)
    }

    package mutating func endLoad(of name: String, hasSucceeded: Bool, now: Double) {
        guard let model = models[name], case .loading(let since) = model.phase else { return }
        models[name]?.phase = hasSucceeded ? .loaded(at: now) : .unloaded
        models[name]?.loadSeconds = hasSucceeded ? now - since : max(now - since, model.loadSeconds)
        displaced = hasSucceeded ? (displaced.names, now) : ([], .infinity)
    }

    /// After how long a load counts as hung. It grows each time it is reached, so that a slow load gets through.
    package func hungLoadSeconds(of name: String) -> Double {
        Thresholds.hungLoadSeconds(loadSeconds: models[name]?.loadSeconds ?? 0)
    }

    /// A load that hangs makes room like a model whose turn is over, so that it does not stop all others.
    private mutating func giveUpHungLoads(besides waiting: String, now: Double) {
        for (name, model) in models where name != waiting {
            guard case .loading(let since) = model.phase, now - since >= hungLoadSeconds(of: name) else { continue }
            models[name]?.phase = .closing(since: now)
            models[name]?.loadSeconds = now - since
        }
    }

    /// Whether a user of this site waits for the model, so that it may evict what others of them use.
    private func isForOwners(_ name: String, now: Double) -> Bool {
        models[name].map { $0.isPinned || now - $0.usage.ownAskAt < Thresholds.inUseSeconds } ?? false
    }

    /// Whether such a user is likely to ask soon, so that guests may as well wait for that turn.
    private func isWantedByOwners(_ name: String, now: Double) -> Bool {
        models[name].map { $0.isPinned || $0.usage.isUsedByOwners(now: now) } ?? false
    }

    private func stays(_ model: Model, isForOwners: Bool, now: Double) -> Bool {
        model.isLoaded && (model.isPinned || !isForOwners && model.usage.isUsedByOwners(now: now))
    }

    private func refusal(of name: String, isForOwners: Bool, now: Double) -> String? {
        guard isCapacityKnown, !isOpen(name) else { return nil }
        let staying = models.filter { stays($0.value, isForOwners: isForOwners, now: now) }
        guard staying.count >= capacity else { return nil }
        let why = staying.values.allSatisfy(\.isPinned) ? "pinned" : "in use by the site's own users"
        return "its server has no room beside the models that are \(why)"
    }

    /// - Returns: the models that have made room; nil while they have yet to.
    private mutating func makeRoom(for name: String, now: Double) -> [String]? {
        let others = models.filter { $0.key != name }
        let missing = others.values.count { $0.isLoaded || $0.isLoading } + 1 - capacity
        let isForOwners = isForOwners(name, now: now)
        let victims = others.filter { $0.value.isLoaded && !stays($0.value, isForOwners: isForOwners, now: now) }
            .map { tenant($0.key, $0.value, now: now) }
            .sorted { ($0.delaySeconds, $0.value, $0.name) < ($1.delaySeconds, $1.value, $1.name) }.prefix(max(missing, 0))
        guard victims.count >= missing || !isCapacityKnown, victims.allSatisfy({ $0.turnSeconds == 0 }) else { return nil }
        for victim in victims {
            models[victim.name]?.phase = .closing(since: now)
            models[victim.name]?.usage.noteEviction(now: now)
        }
        let closing = models.filter { $0.value.isClosing }
        guard closing.values.allSatisfy({ hasDrained($0, now: now) }) else { return nil }
        return closing.keys.filter { $0 != name }.sorted()
    }

    /// A server that may have room for more is not kept waiting for a long response. Ollama, which does not say, never cuts one off.
    private func hasDrained(_ model: Model, now: Double) -> Bool {
        guard case .closing(let since) = model.phase, model.running > 0 else { return true }
        return !isCapacityKnown && now - since >= Thresholds.usualStopSeconds
    }

    private func tenant(_ name: String, _ model: Model, now: Double) -> Tenant {
        var tenant = Tenant(name: name, model: name, gpus: [], share: GPUNeed.whole)
        tenant.isBusy = model.running > 0
        tenant.value = model.usage.popularity
        guard case .loaded(let at) = model.phase else { return tenant }
        let usedAt = tenant.isBusy ? now : model.usage.usedAt
        tenant.turnSeconds = max(Turn.end(readyAt: at, usedAt: usedAt, loadSeconds: model.loadSeconds) - now, 0)
        return tenant
    }
}
