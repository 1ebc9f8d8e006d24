// Rounds and failure detection, after SWIM (Das, Gupta, Motivala 2002) and Lifeguard (arXiv 1707.00788).

extension GossipMachine {
    /// Probes one live peer in shuffled round-robin order, so that each is probed within as many rounds as there are peers. Occasionally also
    /// probes a seed and a down node, so that a healed partition merges again.
    mutating func beginRound() {
        catchUpsLeft = settings.catchUpRounds
        if usesActiveView { active.refresh(nodes, me: myHash, settings: settings, now: now, random: &random) }
        if let next = nextProbe() { probe(next) }
        probeSuccessor()
        let live = nodes.live.count
        if live == 0 {
            probeSeeds(settings.seedFanout)
        } else if random.unit() < settings.seedProbability {
            probeSeeds(1)
        }
        guard !nodes.down.isEmpty else { return }
        let share = Double(nodes.down.count) / Double(live + 1)
        if random.unit() < max(settings.downProbability, share) {
            let hash = nodes.entries[nodes.down[Int.random(in: 0..<nodes.down.count, using: &random)]].hash
            if !hasProbeInFlight(hash) { probe(hash) }
        }
    }

    private mutating func probe(_ hash: UInt64) {
        if reputations[hash]?.isGreylisted ?? false {
            exchange(with: hash, .ping, .probe)
        } else {
            exchange(with: hash, .summary(nodes.hashes.summary), .probe)
        }
    }

    /// Probes the ring successor every round. In a large mesh, random choice alone would leave some nodes unprobed for many seconds.
    private mutating func probeSuccessor() {
        guard usesActiveView, let next = active.neighbours.first, nodes.state(of: next) == .alive, !hasProbeInFlight(next)
        else { return }
        exchange(with: next, .ping, .probe)
    }

    private mutating func nextProbe() -> UInt64? {
        for _ in 0..<2 {
            while let hash = probeOrder.popLast() {
                // The mesh may have grown, and the active view rotated, since the order was shuffled.
                if usesActiveView, !active.isEmpty, !active.contains(hash) { continue }
                if nodes.isLive(hash), !hasProbeInFlight(hash) { return hash }
            }
            probeOrder = partners().shuffled(using: &random)
        }
        return nil
    }

    /// Whether a probe of the node is in flight.
    private func hasProbeInFlight(_ hash: UInt64) -> Bool {
        guard !pending.isEmpty, let slot = nodes.slot(of: hash) else { return false }
        let id = nodes.entries[slot].id
        return pending.contains { $0.value.purpose == .probe && $0.value.contact.node == id }
    }

    // MARK: - Probing suspected and accused nodes

    /// Probes a few suspected nodes at a time, to confirm or clear the suspicion.
    mutating func probeSuspects() {
        guard !nodes.suspected.isEmpty || !indirect.isEmpty else { return }
        var inFlight: [NodeID: Int] = [:]
        for exchange in pending.values where exchange.purpose == .probeSuspect {
            if let id = exchange.contact.node { inFlight[id, default: 0] += 1 }
        }
        // Also probe the nodes that have an indirect probe in flight.
        let targets = nodes.suspected + (indirect.isEmpty ? [] : indirect.keys.sorted())
        for hash in random.pick(settings.suspectTries, of: targets) {
            // Do not flood a node that is merely slow.
            guard let entry = nodes[hash], inFlight[entry.id] ?? 0 < maximumConcurrentProbes(of: entry) else { continue }
            exchange(with: hash, .ping, .probeSuspect)
        }
    }

    /// Maximum concurrent probes of one suspect. Normally one, because more would fill a slow node's queue until all time out. A small mesh needs
    /// more to replace confirmations from others, and a lossy network needs many in a short time.
    private func maximumConcurrentProbes(of entry: NodeEntry) -> Int {
        guard !isLossy else { return 10 }
        let hasWitnesses = nodes.live.count > 2 * settings.suspicionConfirmations
        return !hasWitnesses && entry.suspicion?.isOwn ?? true ? 3 : 1
    }

    /// Seconds between probes of a suspect. Shorter on a lossy network, where many are needed and a live node answers the second or third.
    var suspectProbeIntervalSeconds: Double { settings.periodSeconds * settings.suspectTryPeriods / (isLossy ? 2 : 1) }

    /// Probes each node accused by others once, at its scheduled time.
    mutating func probeAccusedNodes() {
        guard !urgentProbes.isEmpty else { return }
        if !unconfirmedSuspicions.isEmpty, unconfirmedSuspicions.contains(where: { $0.value.expiresAt <= now }) {
            unconfirmedSuspicions = unconfirmedSuspicions.filter { $0.value.expiresAt > now }
        }
        urgentProbes.removeAll { hash in nodes.state(of: hash) != .alive || unconfirmedSuspicions[hash] == nil }
        var probeCount = 0
        urgentProbes = urgentProbes.filter { hash in
            guard let unconfirmed = unconfirmedSuspicions[hash], unconfirmed.probeAt <= now,
                probeCount < settings.suspectTries,
                exchange(with: hash, .ping, .probeAccused, claims: unconfirmed.hasVerdict ? [] : suspicionClaims(of: hash))
            else { return true }
            probeCount += 1
            return false
        }
    }

    /// The claim that a witness forwards to a suspect. The accuser may be unable to reach it, and a witness that succeeds reports nothing, so
    /// only the suspect's refutation can end the suspicion before a second isolated node confirms it.
    private func suspicionClaims(of hash: UInt64) -> [Claim] {
        nodes[hash].map { [$0.claim(.suspect)] } ?? []
    }

    // MARK: - Seeds

    private static let maxAddedSeeds = 16

    /// Adds a seed, in place of the oldest that was added if there are too many.
    public mutating func addSeed(_ address: String) {
        if let known = seeds.firstIndex(where: { $0.address == address }) {
            seeds[known].node = nil
            seeds[known].isRemembered = false
            return
        }
        if seeds.count(where: \.isAdded) >= Self.maxAddedSeeds, let oldest = seeds.firstIndex(where: \.isAdded) {
            seeds.remove(at: oldest)
        }
        seeds.append(Seed(address: address, isAdded: true))
    }

    private mutating func probeSeeds(_ count: Int) {
        let isAlone = nodes.live.isEmpty
        let busy = pending.values.map(\.contact.address)
        let candidates = seeds.filter { seed in
            guard !busy.contains(seed.address), isAlone || !seed.isRemembered else { return false }
            guard !formerMemberAddresses.contains(seed.address) else { return false }
            guard let node = seed.node, let entry = nodes[node] else { return true }
            return !entry.isLive
        }
        guard !candidates.isEmpty else { return }
        for offset in 0..<min(count, candidates.count) {
            let seed = candidates[(seedIndex + offset) % candidates.count]
            // A different node may have the address by now, so do not expect a particular one.
            exchange(with: Contact(node: nil, address: seed.address), .summary(nodes.hashes.summary), .probe)
        }
        seedIndex = (seedIndex + count) % max(seeds.count, 1)
    }

    mutating func identifySeed(_ address: String, is node: NodeID) {
        guard let index = seeds.firstIndex(where: { $0.address == address }) else { return }
        guard node != me else {
            seeds.remove(at: index)
            directives.append(.log(.seedIsSelf(address: address)))
            return
        }
        seeds[index].node = node
    }

    // MARK: - Failure

    mutating func handleFailure(_ exchange: PendingExchange) {
        counters.exchangesFailed += 1
        guard !exchange.spansPause else { return }
        switch exchange.purpose {
        case .probe, .announce, .probeAccused, .probeSuspect:
            if let id = exchange.contact.node { handleFailedProbe(id.digestHash, exchange.purpose) }
        case .relay(let target, let requester):
            nodes.touch(target.digestHash) { $0.failedAt = now }
            report(target, reachable: false, to: requester)
        case .requestProbe, .report, .warn:
            if let id = exchange.contact.node { nodes.touch(id.digestHash) { $0.failedAt = now } }
        case .transfer:
            break
        }
    }

    /// Maximum number of a node's failures added to the loss average when it responds again.
    static let maximumLossesPerRecovery = 8

    /// Handles a failed direct probe: asks other peers to probe the node before suspecting it.
    private mutating func handleFailedProbe(_ hash: UInt64, _ purpose: PendingExchange.Purpose) {
        guard let entry = nodes[hash] else { return }
        let isRoutine = purpose == .probe || purpose == .announce
        // Routine probes are a fair sample of network loss. Probes of accused nodes are not.
        let isSample = entry.isLive && isRoutine
        nodes.touch(hash) {
            $0.failedAt = now
            if isSample { $0.unexplainedFailures += 1 }
        }
        if isSample { losses.recordLatest(hash, failed: true) }
        hasNewEvidence = true
        if entry.state == .suspect {
            nodes.touch(hash) { $0.suspicion?.failures += 1 }
            return
        }
        guard entry.state == .alive else { return }
        if indirect[hash] != nil {
            indirect[hash]?.failures += 1
            return
        }
        if unconfirmedSuspicions[hash] != nil {
            // Others already reported the failure, which replaces the indirect probe.
            suspect(hash)
            return
        }
        // The suspicion that caused this probe has been cleared since. Starting a new one would keep a slow node under a storm of probes.
        guard isRoutine else { return }
        let helpers = helpers(for: entry)
        guard !helpers.isEmpty else {
            raiseHealthPenalty()
            suspect(hash)
            return
        }
        // Allow time for the helper's probe of the target plus our exchange with the helper.
        let waitSeconds = settings.probeTimeoutSeconds * timeoutStretch * 0.7
        let requested = helpers.filter { exchange(with: $0.digestHash, .probe(entry.id), .requestProbe(target: entry.id)) }
        indirect[hash] = IndirectProbe(
            helpers: requested.sorted(), helperCount: requested.count, deadline: now.adding(seconds: waitSeconds))
    }

    /// Picks peers for an indirect probe, preferring sites other than the target's, because an outage usually isolates a whole site.
    private mutating func helpers(for target: NodeEntry) -> [NodeID] {
        let possibleHelpers = partners().compactMap { hash -> NodeID? in
            guard hash != target.hash, let entry = nodes[hash], entry.state == .alive, !entry.hasFailedRecently else {
                return nil
            }
            return entry.id
        }
        let elsewhere = possibleHelpers.filter { $0.site != target.id.site }
        return random.pick(settings.indirectProbes, of: elsewhere.isEmpty ? possibleHelpers : elsewhere)
    }

    /// Handles a helper's report of an indirect probe.
    mutating func onProbeResult(_ target: NodeID, reachable: Bool, from helper: NodeID) {
        let hash = target.digestHash
        guard let index = indirect[hash]?.helpers.firstIndex(of: helper) else { return }
        if reachable {
            indirect[hash] = nil
            nodes.touch(hash) { $0.lastContactAt = now }
            return
        }
        indirect[hash]?.helpers.remove(at: index)
        if let probe = indirect[hash], probe.helpers.isEmpty {
            indirect[hash] = nil
            suspect(hash, failures: probe.failures)
        }
    }

    /// Ends overdue indirect probes. Silent helpers suggest that the fault is local (Lifeguard's missed nacks).
    mutating func expireIndirectProbes() {
        guard !indirect.isEmpty else { return }
        for hash in indirect.filter({ $0.value.deadline <= now }).keys.sorted() {
            guard let probe = indirect.removeValue(forKey: hash) else { continue }
            if probe.helpers.count * 2 > probe.helperCount { raiseHealthPenalty() }
            suspect(hash, failures: probe.failures)
        }
    }

    /// Whether any node must be probed before the next round.
    var needsEarlyProbe: Bool { !nodes.suspected.isEmpty || !indirect.isEmpty }

    // MARK: - Probing for other nodes

    /// Probes a node on a peer's behalf. Uses the address in the target's own record, so a peer cannot make us dial an arbitrary address.
    mutating func probeOnBehalf(_ requester: NodeID, _ target: NodeID) -> Message.Body {
        guard target != me else { return .probeResult(target, reachable: !hasLeft) }
        let relays = pending.values.reduce(0) { if case .relay = $1.purpose { $0 + 1 } else { $0 } }
        guard !hasLeft, !isQuarantined(requester), nodes[target]?.identityRecord != nil,
            relays < settings.maximumPendingExchanges / 4
        else { return .ack }
        // The target has responded to us since the requester's probe began. Another ping would only lengthen its queue.
        if nodes[target]?.hasResponded(within: shortTimeoutSeconds, of: now) == true {
            return .probeResult(target, reachable: true)
        }
        // If we have no capacity to probe, the requester gets no result, which is not evidence against the target.
        exchange(with: target.digestHash, .ping, .relay(target: target, requester: requester))
        return .ack
    }

    mutating func report(_ target: NodeID, reachable: Bool, to requester: NodeID) {
        exchange(with: requester.digestHash, .probeResult(target, reachable: reachable), .report)
    }
}

extension NodeEntry {
    fileprivate var hasFailedRecently: Bool {
        guard let failedAt else { return false }
        return lastSuccessAt.map { $0 < failedAt } ?? true
    }
}
