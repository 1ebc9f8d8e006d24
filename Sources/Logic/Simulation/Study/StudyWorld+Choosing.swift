import Dispatching
import Gossip
import Selection

extension StudyWorld {
    /// Chooses a site and sends the request there.
    mutating func choose(_ request: Int) {
        if placement == .best { return chooseAsNode(request) }
        let entry = inputs.requests[request].entry
        let failures = requestProgress[request].attempts.failures
        guard failures <= requestProgress[request].attempts.limits.failovers, let site = place(request, entry) else {
            return fail(request)
        }
        send(request, to: site, queues: true)
    }

    /// Chooses with the nodes' real routing policy.
    private mutating func chooseAsNode(_ request: Int) {
        let entry = inputs.requests[request].entry
        var loads = candidates[entry].loads
        var needs = needs(of: request)
        if let prompt = requestProgress[request].prompt {
            let home = sites[entry].dispatcher.outlook(for: dispatchRequest(request), now: now)
            choice.addOutlooks(of: prompt, at: candidates[entry], home: home, for: &needs, &loads, now: routerTime(now))
        }
        guard
            let step = requestProgress[request].attempts.next(
                choice, candidates[entry], loads.span, for: needs, now: routerTime(now), random: &random)
        else { return fail(request) }
        let probed = choice.claimProbes(
            beside: step, of: requestProgress[request].attempts, candidates[entry], for: needs,
            outlook: loads[step.index].outlook,
            now: routerTime(now))
        for site in sites.indices where probed & 1 << UInt64(site) != 0 {
            schedule(.probe(site: site, entry: entry), at: now + inputs.paths[entry][site])
        }
        send(request, to: step.index, queues: step.queues)
    }

    private mutating func place(_ request: Int, _ entry: Int) -> Int? {
        let failed = requestProgress[request].attempts.failed
        switch placement {
        case .best: return nil
        case .home:
            // A draining site still serves its own users.
            return isEligible(entry, failed) || sites[entry].status == .draining ? entry : nil
        case .first: return sites.indices.first { isEligible($0, failed) }
        case .random: return weightedRandom(failed)
        case .roundRobin: return roundRobinChoice(failed)
        case .leastLoaded: return leastLoadedSite(sites.indices.filter { isEligible($0, failed) }, entry)
        case .powerOfTwo: return leastLoadedSite([weightedRandom(failed), weightedRandom(failed)].compactMap { $0 }, entry)
        case .loadInterpretation: return loadInterpretationChoice(entry, failed)
        case .probing: return probingChoice(entry, failed)
        case .oracle: return oracleChoice(request, entry, failed)
        }
    }

    /// Whether a site is eligible, as far as is known.
    private func isEligible(_ site: Int, _ failed: UInt64) -> Bool {
        sites[site].status == .running && failed & (1 << UInt64(site)) == 0
    }

    /// A random site, weighted by capacity.
    private mutating func weightedRandom(_ failed: UInt64) -> Int? {
        var point = random.unit() * sites.indices.reduce(0) { $0 + (isEligible($1, failed) ? inputs.capacities[$1] : 0) }
        var last: Int?
        for site in sites.indices where isEligible(site, failed) {
            last = site
            point -= inputs.capacities[site]
            if point < 0 { break }
        }
        return last
    }

    /// The next site by nginx's smooth weighted round robin, weighted by capacity.
    private mutating func roundRobinChoice(_ failed: UInt64) -> Int? {
        var next: Int?
        var all = 0.0
        for site in sites.indices where isEligible(site, failed) {
            roundRobinWeights[site] += inputs.capacities[site]
            all += inputs.capacities[site]
            if roundRobinWeights[site] > next.map({ roundRobinWeights[$0] }) ?? -.infinity { next = site }
        }
        if let next { roundRobinWeights[next] -= all }
        return next
    }

    /// The least loaded site by the last gossiped load. Ties are broken at random.
    private mutating func leastLoadedSite(_ among: [Int], _ entry: Int) -> Int? {
        var best: Int?
        var bestLoad = Double.infinity
        var ties = 0
        for site in among {
            let load = views[entry][site].sample()
            let part = Double(load.running + load.waiting) / Double(max(load.slots, 1))
            if part < bestLoad {
                best = site
                bestLoad = part
                ties = 1
            } else if part == bestLoad {
                ties += 1
                if Int.random(in: 0..<ties, using: &random) == 0 { best = site }
            }
        }
        return best
    }

    /// Load levelling: picks sites with the probabilities that would equalize their load over the age of the views.
    private mutating func loadInterpretationChoice(_ entry: Int, _ failed: UInt64) -> Int? {
        var room = inputs.capacities.reduce(0, +) * study.load * (view / 2 + study.viewDelaySeconds)
        var loads: [(site: Int, load: Double, slots: Double)] = []
        for site in sites.indices where isEligible(site, failed) {
            let load = views[entry][site].sample()
            loads.append((site, Double(load.running + load.waiting), Double(servers[site].slots)))
        }
        loads.sort { $0.load / $0.slots < $1.load / $1.slots }
        // The level to which the expected arrivals would fill the least loaded sites.
        var level = 0.0
        var slots = 0.0
        for (index, one) in loads.enumerated() {
            slots += one.slots
            level = one.load / one.slots
            let next = index + 1 < loads.count ? loads[index + 1].load / loads[index + 1].slots : .infinity
            if (next - level) * slots >= room {
                level += room / slots
                break
            }
            room -= (next - level) * slots
            level = next
        }
        let shares = loads.map { max(level * $0.slots - $0.load, 0) }
        var point = random.unit() * shares.reduce(0, +)
        for (index, share) in shares.enumerated() {
            point -= share
            if point < 0 { return loads[index].site }
        }
        return loads.first?.site
    }

    /// Probes three sites, with results fresh except for the return trip, and picks the least loaded or nearest.
    private mutating func probingChoice(_ entry: Int, _ failed: UInt64) -> Int? {
        func load(_ site: Int) -> Double {
            Double(servers[site].runningCount + servers[site].waitingCount) / Double(servers[site].slots)
        }
        let probed = [weightedRandom(failed), weightedRandom(failed), weightedRandom(failed)].compactMap { $0 }
        // A dead site does not reply.
        return
            (probed.filter { !servers[$0].isDown }.min { a, b in
                // Compare saturated sites by load, and the others by distance.
                let (loadA, loadB) = (load(a), load(b))
                if loadA >= 1 || loadB >= 1 { return loadA < loadB }
                return inputs.paths[entry][a] < inputs.paths[entry][b]
            }) ?? probed.first
    }

    /// The fastest site among those that will complete the response. An oracle that let responses be aborted would shed their work and understate
    /// the waits.
    private func oracleChoice(_ request: Int, _ entry: Int, _ failed: UInt64) -> Int? {
        var open = sites.indices.filter { !servers[$0].isDown && isEligible($0, failed) }
        if study.walltimes != nil {
            let needs = needs(of: request)
            let lasting = open.filter { outlasts(needs, entry, $0) }
            if !lasting.isEmpty { open = lasting }
        }
        return open.map { (site: $0, cost: cost(of: inputs.requests[request], at: $0)) }.min { $0.cost < $1.cost }?.site
    }

    /// Whether a site's job outlasts the request's estimated duration. Even the oracle does not know the response length.
    private func outlasts(_ needs: RequestNeeds, _ entry: Int, _ site: Int) -> Bool {
        switch choice.exclusion(of: candidates[entry][site], for: needs, now: routerTime(now)) {
        case .endsTooSoon: false
        default: true
        }
    }

    /// The terms that nodes estimate, from the true state.
    private func cost(of request: StudyInputs.Request, at index: Int) -> Double {
        let site = servers[index]
        let slotSeconds =
            2 * inputs.paths[request.entry][index]
            + site.expectedWait(capacity: inputs.capacities[index], inTransit: inTransit[index])
        let uncached = request.input - site.cache.cachedTokens(request.conversation, prefix: request.prefix)
        return slotSeconds + site.server.readingSeconds(tokens: tokensInTransit[index] + uncached, now: now)
            + site.slowdownSeconds(output: inputs.meanOutput)
    }
}
