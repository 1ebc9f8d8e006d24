import Gossip
import Selection

/// Where one request goes now, or why it waits.
enum Placement {
    case server(index: Int, cachedTokens: Double, hasOther: Bool)
    /// It gets only a slot: the model has no server that suits it.
    case slot
    case wait(WaitCause)
}

/// A model's servers, and the choice among them.
struct Places: Sendable {
    /// One server's terms for one request.
    private struct Option {
        var index = -1
        var cachedTokens = 0.0
        var cost = Double.infinity
    }

    /// The lowest values among the open servers, from which each one's are measured.
    private struct Baseline {
        var sentTokens: Double
        var newTokens: Double
    }

    /// Which of the servers that support a request are considered for it.
    private struct Filter {
        var admitsEjected = true
        var admitsAvoided = true
    }

    /// In the pool's order. Loops go by index, since a copy of a place costs more than most of them do.
    var all: [Place] = []
    /// If false, a server has room while it has a free slot.
    let countsPrompts: Bool
    /// Whether any bulk request runs or waits.
    var hasBulk = false

    func index(of id: ServerID) -> Int? { all.indices.first { all[$0].id == id } }

    func obstacle(at index: Int, for lane: Lane, now: Double) -> WaitCause? {
        if countsPrompts { return all[index].obstacle(for: lane, now: now) }
        return all[index].open < all[index].offer.slots ? nil : .slots
    }

    /// False only if every request of the lane would have to wait.
    func mayHaveRoom(for lane: Lane, now: Double) -> Bool {
        let hasRoom = all.indices.contains { all[$0].offer.isOpen && obstacle(at: $0, for: lane, now: now) == nil }
        return hasRoom || !all.indices.contains { all[$0].offer.isOpen }
    }

    // MARK: Which servers may run a request

    private func filter(for needs: borrowing ServerNeeds, now: Double) -> Filter {
        var filter = Filter()
        guard all.count > 1 else { return filter }
        filter.admitsEjected = !all.indices.contains { !all[$0].offer.isEjected && all[$0].offer.supports(needs) }
        let strict = Filter(admitsEjected: filter.admitsEjected, admitsAvoided: false)
        filter.admitsAvoided = !all.indices.contains { admits($0, needs, strict, now: now) }
        return filter
    }

    private func admits(_ index: Int, _ needs: borrowing ServerNeeds, _ filter: Filter, now: Double) -> Bool {
        guard filter.admitsEjected || !all[index].offer.isEjected else { return false }
        guard filter.admitsAvoided || now >= all[index].offer.avoidedUntil else { return false }
        guard needs.excluded.isEmpty || !needs.excluded.contains(all[index].id) else { return false }
        return all[index].offer.supports(needs) && all[index].offer.outlasts(needs, now: now)
    }

    /// The servers that could run a request, now or after another has failed it.
    func countSuitable(for needs: borrowing ServerNeeds, now: Double) -> Int {
        let filter = Filter(admitsEjected: filter(for: needs, now: now).admitsEjected)
        return all.indices.count { admits($0, needs, filter, now: now) }
    }

    // MARK: Which of them does

    /// The cheapest server with room, unless it pays to wait for a cheaper one.
    func place(_ request: borrowing DispatchRequest, now: Double) -> Placement {
        // An idle server that is the only one leaves nothing to compare.
        if all.count == 1, all[0].open == 0, admits(0, request.needs, Filter(), now: now) {
            return .server(index: 0, cachedTokens: cachedTokens(of: request, at: 0), hasOther: false)
        }
        let filter = filter(for: request.needs, now: now)
        let baseline = baseline(for: request)
        var best = Option()
        var ready = Option()
        var cause = WaitCause.slots
        for index in all.indices where admits(index, request.needs, filter, now: now) {
            let option = option(index, for: request, baseline: baseline)
            let obstacle = obstacle(at: index, for: request.lane, now: now) ?? memoryObstacle(option, request, now: now)
            if option.cost < best.cost {
                best = option
                cause = obstacle ?? cause
            }
            if obstacle == nil, option.cost < ready.cost { ready = option }
        }
        guard best.index >= 0 else { return .slot }
        guard ready.index >= 0 else { return .wait(cause) }
        if ready.index != best.index, now < request.endOfWait(seconds: patience(for: best, over: ready, request.lane)) {
            return .wait(best.cachedTokens > ready.cachedTokens ? .cache : cause)
        }
        let hasOther = countSuitable(for: request.needs, now: now) > 1
        return .server(index: ready.index, cachedTokens: ready.cachedTokens, hasOther: hasOther)
    }

    /// The server that a request would get if all had room.
    func cheapest(for request: borrowing DispatchRequest, now: Double) -> Int? {
        let filter = filter(for: request.needs, now: now)
        let baseline = baseline(for: request)
        var best = Option()
        for index in all.indices where admits(index, request.needs, filter, now: now) {
            let option = option(index, for: request, baseline: baseline)
            if option.cost < best.cost { best = option }
        }
        return best.index >= 0 ? best.index : nil
    }

    var leastSentTokens: Double {
        all.indices.reduce(.infinity) { all[$1].offer.isOpen ? min($0, all[$1].sentTokens) : $0 }
    }

    private func baseline(for request: borrowing DispatchRequest) -> Baseline {
        Baseline(sentTokens: leastSentTokens, newTokens: leastNewTokens(of: request))
    }

    /// The tokens that a request may count on.
    private func cachedTokens(of request: borrowing DispatchRequest, at index: Int) -> Double {
        cachedTokens(of: request, at: index, isContested: request.lane == .heavy)
    }

    private func cachedTokens(of request: borrowing DispatchRequest, at index: Int, isContested: Bool) -> Double {
        guard let prompt = request.prompt else { return 0 }
        return min(all[index].cache.cachedTokens(of: prompt, isContested: isContested), Double(request.promptTokens))
    }

    func passesBulk(_ lane: Lane) -> Bool { hasBulk && countsPrompts && lane == .light }

    private func option(_ index: Int, for request: borrowing DispatchRequest, baseline: Baseline) -> Option {
        let cached = cachedTokens(of: request, at: index)
        // An expired prefix earns no wait and no early turn, but may still be there.
        let likelyCached = request.lane == .heavy ? cachedTokens(of: request, at: index, isContested: false) : cached
        var outlook = Outlook(newTokens: Double(request.promptTokens) - likelyCached)
        all[index].addLoad(to: &outlook, passesBulk: passesBulk(request.lane))
        if passesBulk(request.lane) {
            // Light requests keep to the first few servers, and so leave the others to the bulk.
            outlook.crowd = max(outlook.crowd, Rules.Share.laneRequests) + Rules.Share.laneStep * Double(index)
        }
        var cost = outlook.cost
        if outlook.crowd == 0 {
            // Idle servers take turns at new text, so that even a single client uses all their caches.
            cost += min(all[index].sentTokens - baseline.sentTokens, outlook.newTokens)
        } else {
            cost += Rules.Cost.rereadWeight * max(outlook.newTokens - baseline.newTokens, 0)
        }
        return Option(index: index, cachedTokens: cached, cost: cost)
    }

    /// How long a request waits for the cheapest server, although another has room.
    private func patience(for best: Option, over ready: Option, _ lane: Lane) -> Double {
        let forCache = Rules.Cost.cachePatience * (best.cachedTokens - ready.cachedTokens) / Rules.nominalSpeed
        let leavesLane =
            passesBulk(lane) && all[best.index].light > 0 && all[ready.index].light == 0
        let joinsQueue = all[ready.index].outside.waiting > all[best.index].outside.waiting
        return max(forCache, leavesLane || joinsQueue ? Rules.Cost.calmPatienceSeconds : 0)
    }

    private func memoryObstacle(_ option: Option, _ request: borrowing DispatchRequest, now: Double) -> WaitCause? {
        guard request.lane == .heavy, countsPrompts else { return nil }
        let newTokens = Double(request.promptTokens) - option.cachedTokens
        let mayGo = all[option.index].fits(newTokens: newTokens) || now >= request.dueAt(newTokens: newTokens)
        return mayGo ? nil : .memory
    }

    /// A heavy request is due the later, the more a server has to read of it. All others keep their order.
    func dueAt(of request: borrowing DispatchRequest) -> Double {
        guard request.lane == .heavy, countsPrompts else { return request.arrivedAt }
        return request.dueAt(newTokens: leastNewTokens(of: request))
    }

    /// What the server with the best cache would have to read.
    func leastNewTokens(of request: borrowing DispatchRequest) -> Double {
        var cached = 0.0
        for index in all.indices where all[index].offer.isOpen { cached = max(cached, cachedTokens(of: request, at: index)) }
        return (Double(request.promptTokens) - cached).rounded()
    }
}

extension DispatchRequest {
    /// No preference may use up more than half of the time that the request has.
    fileprivate func endOfWait(seconds: Double) -> Double {
        arrivedAt + min(seconds, Rules.Order.maxDelaySeconds, (givesUpAt - arrivedAt) / 2)
    }

    fileprivate func dueAt(newTokens: Double) -> Double {
        endOfWait(seconds: Rules.Order.overtaking * newTokens / Rules.nominalSpeed)
    }
}
