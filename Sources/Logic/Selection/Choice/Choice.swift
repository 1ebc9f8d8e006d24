import Gossip

/// Selects the site for a request. It is a pure function of the counts that the node has, and of a seeded generator.
///
/// Of the candidates on the `Shortlist`, the cheapest with a free slot wins. The target's gate makes the final decision and rejects before it
/// queues, so a stale report costs at most one round trip.
public struct Choice: Sendable {
    public struct Picked: Sendable, Equatable {
        public let index: Int
        public let reason: RouteReason
        /// False if the candidate is believed to be full, so the request would have to queue.
        public let hasRoom: Bool
    }

    public init() {}

    /// Selects a candidate.
    ///
    /// - Parameters:
    ///   - loads: the current load sample of each candidate.
    ///   - tried: bit i is set if candidate i was already tried for this request.
    ///   - now: monotonic nanoseconds.
    /// - Returns: nil if no candidate may serve the request.
    public func pick(
        _ candidates: [Candidate], _ loads: Span<LiveLoad.Sample>, for needs: RequestNeeds, tried: UInt64 = 0, now: UInt64,
        random: inout some RandomNumberGenerator
    ) -> Picked? {
        precondition(
            candidates.count <= Shortlist.maxCandidates, "a model has at most \(Shortlist.maxCandidates) candidates")
        precondition(candidates.count == loads.count, "each candidate has its load")
        return loads.withUnsafeBufferPointer { loads in
            if let home = unbeatableHome(candidates, loads, needs, tried: tried, now: now) {
                return Picked(index: home, reason: .home, hasRoom: true)
            }
            guard let list = Shortlist(candidates, loads, for: needs, tried: tried, self, now: now),
                let index = list.pick(random: &random)
            else { return nil }
            return Picked(index: index, reason: list.reason(for: index, isFirst: tried == 0), hasRoom: list.hasRoom(index))
        }
    }

    /// Gives the load sample of each eligible candidate its `Outlook`, and the request its `servedBy`.
    ///
    /// - Parameters:
    ///   - home: the outlook at the local model, if its dispatcher has servers.
    ///   - samples: ends with one sample for each candidate.
    package func addOutlooks(
        of prompt: PromptPrefixes, at candidates: [Candidate], home: Outlook?, for needs: inout RequestNeeds,
        _ samples: inout ContiguousArray<LiveLoad.Sample>, now: UInt64
    ) {
        var filter = EligibilityFilter(needs)
        var latestTurn = UInt32.max
        for (candidate, position) in zip(candidates, samples.indices.suffix(candidates.count)) {
            guard filter.admits(candidate, needs, self) else { continue }
            let counted = candidate.isLocal ? home : nil
            let outlook = counted ?? candidate.load.outlook(for: prompt, at: samples[position], now: now)
            samples[position].outlook = outlook
            guard let turn = outlook.promptsSinceLastTurn, turn < latestTurn else { continue }
            latestTurn = turn
            needs.servedBy = candidate.tag
        }
    }

    /// The local model, if no other site need be examined: it has a free slot, and its cost is within the margin.
    private func unbeatableHome(
        _ candidates: [Candidate], _ loads: UnsafeBufferPointer<LiveLoad.Sample>, _ needs: RequestNeeds, tried: UInt64,
        now: UInt64
    ) -> Int? {
        guard needs.policy == .best, needs.sites == nil, let home = candidates.indices.first(where: candidates.isLocal),
            tried & (1 << UInt64(home)) == 0, loads[home].free > 0, !isSkipped(loads[home], needs, now: now)
        else { return nil }
        if let outlook = loads[home].outlook, outlook.secondsAsHome(isHeavy: needs.isHeavy) > 0 { return nil }
        if case .some = exclusion(of: candidates[home], for: needs) { return nil }
        return home
    }
}

extension Shortlist {
    fileprivate func pick(random: inout some RandomNumberGenerator) -> Int? {
        if needs.policy == .pinned { return pinned() }
        // With this policy, requests queue locally before they go elsewhere.
        if needs.policy == .home, let home { return home }
        let near = own != 0 ? own : all
        var free = own & withRoom
        if let home, needs.policy == .best, hasRoom(home), loads[home].outlook?.isQuiet != false {
            // Faster hardware alone is no reason to leave.
            free &= 1 << UInt64(home) | cachingMore(than: home)
        }
        // Linked federations are used only if our own has no room.
        guard let ready = draw(from: free, random: &random) ?? draw(from: all & withRoom, random: &random) else {
            return draw(from: endingSoon & withRoom, random: &random) ?? cheapest(of: near, random: &random)
        }
        guard needs.policy != .spread else { return ready }
        // It pays to wait for a slot only where the prompt is cached.
        let cached = cheapest(of: near & ~withRoom & cachingMore(than: ready), random: &random)
        return cached.flatMap { cost(at: $0) < cost(at: ready) ? $0 : nil } ?? ready
    }

    /// One of some candidates, by the request's policy.
    private func draw(from tier: UInt64, random: inout some RandomNumberGenerator) -> Int? {
        guard needs.policy == .spread else { return cheapest(of: tier, random: &random) }
        guard let drawn = weightedByFreeSlots(of: tier, random: &random) else { return nil }
        guard needs.followsCaches, let cached = cheapest(of: tier & cachingMore(than: drawn), random: &random) else {
            return drawn
        }
        return cost(at: cached) + Rules.Sites.homeMarginSeconds < cost(at: drawn) ? cached : drawn
    }

    private func cheapest(of tier: UInt64, random: inout some RandomNumberGenerator) -> Int? {
        var best: Int?
        var bestSeconds = Double.infinity
        Self.forEach(in: tier) { index in
            let seconds = cost(at: index) + Self.fraction(&random) * Rules.Sites.nearSeconds
            guard seconds < bestSeconds else { return }
            best = index
            bestSeconds = seconds
        }
        return best
    }

    private func weightedByFreeSlots(of tier: UInt64, random: inout some RandomNumberGenerator) -> Int? {
        var total = 0.0
        Self.forEach(in: tier) { total += Double(max(loads[$0].free, 1)) }
        var point = Self.fraction(&random) * total
        var drawn: Int?
        Self.forEach(in: tier) { index in
            if drawn == nil || point >= 0 { drawn = index }
            point -= Double(max(loads[index].free, 1))
        }
        return drawn
    }

    private static func fraction(_ random: inout some RandomNumberGenerator) -> Double {
        Double(random.next() >> 11) * 0x1p-53
    }

    /// The first pinned site with a free slot, or else the first pinned site.
    private func pinned() -> Int? {
        var inOrder: [Int] = []
        for site in needs.order ?? [] {
            Self.forEach(in: all) { if candidates[$0].node.siteName == site { inOrder.append($0) } }
        }
        return inOrder.first(where: hasRoom) ?? inOrder.first
    }

    /// In seconds.
    private func cost(at index: Int) -> Double {
        let load = loads[index]
        var outlook = load.outlook(for: needs)
        if let keyed, keyed.index == index { outlook.newTokens *= keyed.isKnown ? 0 : Rules.Sites.guessedKeyShare }
        // A wait for a slot weighs as much as the reading that it may save.
        var seconds = hasRoom(index) ? 0 : (1 + Rules.Cost.rereadWeight) * load.slotSeconds
        // An idle site may relieve a busy one of a beginning that many requests share.
        let relieves = outlook.crowd == 0 && !bestCache.isQuiet && needs.servedBy == 0
        if !relieves, keyed?.index != index {
            seconds += Rules.Cost.rereadWeight * (bestCache.cachedTokens - outlook.cachedTokens) / Rules.nominalSpeed
        }
        if index == home, needs.policy == .best { return seconds + outlook.secondsAsHome(isHeavy: needs.isHeavy) }
        // Sparing slots protects other requests, but `latency` optimizes only this one.
        if hasRoom(index), needs.policy != .latency { seconds += Rules.Sites.lastSlotSeconds / Double(max(load.free, 1)) }
        seconds += candidates.withUnretained(index) { needs.roundTrips(to: $0) } * load.roundTrip
        return seconds + outlook.seconds(isHeavy: needs.isHeavy) + load.lateness(now: now)
    }

    private func cachedTokens(_ index: Int) -> Double { loads[index].outlook?.cachedTokens ?? 0 }

    /// The site of the request's `prompt_cache_key` counts as one of them.
    private func cachingMore(than other: Int) -> UInt64 {
        var more: UInt64 = 0
        if let keyed, keyed.isKnown, keyed.index != other { more = 1 << UInt64(keyed.index) }
        Self.forEach(in: all) { if cachedTokens($0) > cachedTokens(other) { more |= 1 << UInt64($0) } }
        return more
    }

    fileprivate func reason(for index: Int, isFirst: Bool) -> RouteReason {
        if needs.policy == .pinned || needs.sites?.count == 1 { return .pinned }
        if candidates.isLocal(index) { return .home }
        if isFirst, all.nonzeroBitCount == 1 { return .only }
        var isAhead = false
        Self.forEach(in: all) { if cachedTokens($0) < cachedTokens(index) { isAhead = true } }
        let hasBestCache = isAhead && cachingMore(than: index) == 0
        return hasBestCache || index == keyed?.index ? .affinity : .spill
    }
}
