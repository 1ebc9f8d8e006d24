/// The part of the choice that goes by prompt work and caches.
extension Choice {
    /// A candidate is believed to have a free slot above this probability.
    static let likelyChance = 0.5
    /// A request gives up a free slot only for one that is this probable, unless its prompt is cached there.
    private static let safeChance = 0.85
    /// What a full site costs over an empty one, and what its last free slot costs, as shares of an answer's time.
    private static let occupancyShare = 0.35
    private static let lastSlotShare = 0.4

    /// Gives the load sample of each eligible candidate its `WorkEstimate`, and the request its `servedBy`.
    ///
    /// - Parameters:
    ///   - pool: the outlook at the server that the local model's dispatcher would choose.
    ///   - samples: ends with one sample for each candidate.
    package func estimateWork(
        of prompt: PromptPrefixes, at candidates: [Candidate], pool: Outlook?, for needs: inout RequestNeeds,
        _ samples: inout ContiguousArray<LiveLoad.Sample>, now: UInt64
    ) {
        let first = samples.count - candidates.count
        var filter = EligibilityFilter(needs)
        var outlooks = candidates.map { candidate -> Outlook? in
            guard filter.admits(candidate, needs, self) else { return nil }
            return (candidate.isLocal ? pool : nil) ?? candidate.load.work.outlook(for: prompt, now: now)
        }
        let home = candidates.indices.first(where: candidates.isLocal).flatMap { outlooks[$0] }
        let tokensPerRequest = home.map { $0.waitingTokens / max($0.running, 1) } ?? 0
        for index in candidates.indices where !candidates.isLocal(index) {
            let load = samples[first + index]
            let taken = Double(load.slots) - max(expectedFree(load, reportWeight(load, now: now)), 0)
            outlooks[index]?.addOthersRequests(slotsTaken: taken, tokensPerRequest: tokensPerRequest)
        }
        let estimator = WorkEstimator(prompt, answerTokens: needs.answerTokens, among: outlooks)
        for index in candidates.indices {
            samples[first + index].work = outlooks[index].map { outlook in
                needs.isHeavy ? estimator.estimateForHeavyUser(outlook) : estimator.estimate(outlook)
            }
        }
        needs.servedBy = estimator.familiar.map { candidates[$0].tag } ?? 0
    }

    /// The candidates of our own federation for which a request should give up a free slot at `preferred`. Speed alone is no reason, so a
    /// quiet site keeps its requests.
    func clearlySooner(than preferred: Int, _ shortlist: inout Shortlist, _ needs: RequestNeeds) -> UInt64 {
        guard let work = shortlist.load(preferred).work else { return 0 }
        let staying = cost(shortlist.estimate(preferred), of: 1)
        var sooner: UInt64 = 0
        Shortlist.forEach(in: shortlist.own) { index in
            let estimate = shortlist.estimate(index)
            let hasMoreCached = shortlist.cachedTokens(index) > work.cachedTokens
            guard index != preferred, estimate.chance > (hasMoreCached ? Self.likelyChance : Self.safeChance) else { return }
            let gain = min(staying - cost(estimate, of: 1), work.avoidableSeconds)
            // A conversation that has left need not gain as much again with each turn.
            let margin = estimate.tag == needs.servedBy ? WorkEstimate.minMarginSeconds : work.marginSeconds
            if gain > margin { sooner |= 1 << UInt64(index) }
        }
        return sooner
    }

    /// A full candidate whose queue is clearly shorter than the prompts that `chosen` would have to read.
    func worthQueueing(insteadOf chosen: Int, _ shortlist: inout Shortlist) -> Int? {
        guard let work = shortlist.load(chosen).work, work.patienceSeconds > 0 else { return nil }
        var best: Int?
        var bestSeconds = cost(shortlist.estimate(chosen), of: 1) - work.marginSeconds
        Shortlist.forEach(in: shortlist.own) { index in
            let estimate = shortlist.estimate(index)
            guard estimate.expectedFree < 1, estimate.hasLoadReport, slotSeconds(estimate) < work.patienceSeconds,
                queueSeconds(estimate) < bestSeconds
            else { return }
            best = index
            bestSeconds = queueSeconds(estimate)
        }
        return best
    }

    /// The price of a site's scarce slots, which its own users need. Without it all nodes would fill the small sites, where few requests run.
    func scarcitySeconds(_ estimate: CandidateEstimate, _ work: WorkEstimate?) -> Double {
        let answerSeconds = work?.answerSeconds ?? 0
        let lastSlotSeconds = (settings.lastSlotSeconds ?? 0) + answerSeconds * Self.lastSlotShare
        return lastSlotSeconds / max(estimate.expectedFree, 1) + answerSeconds * Self.occupancyShare * estimate.occupancy
    }
}

extension Shortlist {
    /// The candidates that are expected to have more of the prompt cached than this one.
    func cachingMore(than other: Int) -> UInt64 {
        var more: UInt64 = 0
        Self.forEach(in: all) { if cachedTokens($0) > cachedTokens(other) { more |= 1 << UInt64($0) } }
        return more
    }

    /// - Parameter hasKey: whether the candidate is the one for the request's `prompt_cache_key`.
    func reason(for index: Int, hasKey: Bool = false) -> RouteReason {
        if index == home { return .home }
        return hasKey || hasBestCache(index) ? .affinity : .spill
    }

    /// Whether a candidate has more of the prompt cached than some other, and none has more.
    private func hasBestCache(_ index: Int) -> Bool {
        var isAhead = false
        Self.forEach(in: all) { if cachedTokens($0) < cachedTokens(index) { isAhead = true } }
        return isAhead && cachingMore(than: index) == 0
    }

    func cachedTokens(_ index: Int) -> Int { load(index).work?.cachedTokens ?? 0 }
}

extension Outlook {
    /// Counts the requests that another node has from elsewhere. If it does not report their prompts, they are taken to be like ours.
    fileprivate mutating func addOthersRequests(slotsTaken: Double, tokensPerRequest: Double) {
        let others = max(slotsTaken - running, 0)
        if reportedServers == nil { waitingTokens += others * tokensPerRequest }
        running = (running + others) / Double(reportedServers ?? 1)
        meanRunning = (meanRunning + others) / Double(reportedServers ?? 1)
    }
}
