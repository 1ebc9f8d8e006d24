// alive → suspect → unreachable → dead → forgotten. An exchange or a newer identity makes a node alive again, except from `dead` and `left`,
// which require a higher generation signed by the node itself.

extension GossipMachine {
    /// Records a successful exchange with a node.
    mutating func recordContact(from id: NodeID) {
        guard id != me else { return }
        recordContact(from: id.digestHash)
    }

    mutating func recordContact(from hash: UInt64) {
        guard let state = nodes.state(of: hash) else { return }
        anyContactAt = now
        var unexplainedFailures = 0
        nodes.touch(hash) {
            $0.lastSuccessAt = now
            $0.lastContactAt = now
            $0.failedAt = nil
            unexplainedFailures = $0.unexplainedFailures
            $0.unexplainedFailures = 0
        }
        // The node is alive, so the failed probes were network losses.
        for _ in 0..<min(unexplainedFailures, GossipMachine.maximumLossesPerRecovery) { losses.updateAverages(failed: true) }
        if !indirect.isEmpty { indirect[hash] = nil }
        if !unconfirmedSuspicions.isEmpty { clearUnconfirmed(hash) }
        if state == .suspect || state == .unreachable { setState(hash, .alive) }
    }

    mutating func setState(_ hash: UInt64, _ state: NodeState) {
        guard let entry = nodes[hash], entry.state != state else { return }
        // A node that was unreachable for long was probably gone.
        let wasOnlySlow =
            entry.state == .suspect
            || entry.state == .unreachable && now.seconds(since: entry.stateSince) < settings.troubleSeconds
        let weight = entry.state == .unreachable ? GossipMachine.falseVerdictWeight : 1
        nodes.update(hash) {
            $0.state = state
            $0.stateSince = now
            if state == .alive, wasOnlySlow { $0.recordFalseSuspicions(weight, settings, now: now) }
            if state != .suspect { $0.suspicion = nil }
            if state == .suspect { $0.accusedVersion = max($0.accusedVersion, $0.identityVersion) }
            if state == .unreachable { $0.unexplainedFailures = 0 }
        }
        recentFailures.removeAll { $0 == hash }
        switch state {
        case .alive:
            pendingClaims.removeAll { $0.node == entry.id }
        case .suspect, .unreachable:
            recentFailures.append(hash)
            if state == .unreachable { retireAt = min(retireAt, now.adding(seconds: settings.deadAfterSeconds)) }
        case .dead, .left:
            retireAt = min(retireAt, now.adding(seconds: settings.forgetAfterSeconds))
        }
        directives.append(.changed(.nodeState(entry.id, from: entry.state, to: state)))
    }

    /// How many false suspicions a false verdict counts as. It has made every node probe a slow one, which needs time to work that off.
    private static let falseVerdictWeight = 4.0

    // MARK: - Verdicts

    /// Marks a node as suspect after our direct and indirect probes failed.
    ///
    /// - Parameter failures: the number of our own probes that have failed so far.
    mutating func suspect(_ hash: UInt64, failures: Int = 1) {
        guard let entry = nodes[hash], entry.state == .alive, hash != myHash else { return }
        let count = nodes.live.count + 1
        let decades = max(1, binaryLogarithm(Double(count)) / binaryLogarithm(10))
        let minimum = settings.suspicionMultiplier * decades * settings.periodSeconds * patience(with: hash)
        // With too few other nodes to confirm a suspicion, waiting for confirmations is pointless (memberlist's rule).
        let confirmationsNeeded = count - 2 < settings.suspicionConfirmations ? 0 : settings.suspicionConfirmations
        let unconfirmed = unconfirmedSuspicions.removeValue(forKey: hash)
        var suspicion = Suspicion(
            startedAt: unconfirmed?.since ?? now, minSeconds: minimum,
            maxSeconds: minimum * settings.suspicionMaximumMultiplier,
            confirmationsNeeded: confirmationsNeeded,
            accusers: [me])
        suspicion.failures = failures
        suspicion.isOwn = unconfirmed == nil
        suspicion.hasVerdict = unconfirmed?.hasVerdict ?? false
        for accuser in unconfirmed?.accusers ?? [] { suspicion.confirm(by: accuser) }
        setState(hash, .suspect)
        nodes.touch(hash) { $0.suspicion = suspicion }
        guard mayClaim(.suspect) else { return }
        let claim = entry.claim(.suspect)
        guard let unconfirmed else { return enqueueAnnouncement(claim) }
        // Send our confirmation to the accusers, who need it to reach a verdict.
        if !unconfirmed.hasVerdict {
            for accuser in unconfirmed.accusers { exchange(with: accuser.digestHash, .ping, .report, claims: [claim]) }
        }
    }

    /// Handles a newer identity of an accused node, which refutes the claims against it.
    ///
    /// On a lossy network, a relayed identity may arrive long after it was signed, and the node may have died since. A node that does not respond
    /// to us, and on which we or another node have reached a verdict, is therefore probed again first.
    mutating func acceptRefutation(_ hash: UInt64, from peer: NodeID) {
        unconfirmedSuspicions[hash] = nil
        guard isLossy, let entry = nodes[hash], entry.hasVerdict, entry.id != peer,
            let failedAt = entry.failedAt, now.seconds(since: failedAt) < settings.troubleSeconds
        else { return setState(hash, .alive) }
        var suspicion = Suspicion(startedAt: now, minSeconds: 0, maxSeconds: 0, confirmationsNeeded: 0, accusers: [me])
        suspicion.isOwn = false
        suspicion.hasVerdict = true
        setState(hash, .suspect)
        nodes.touch(hash) { $0.suspicion = suspicion }
    }

    /// Turns suspicions into verdicts. A verdict needs time for a refutation and our own evidence: on a network that loses half of all probes,
    /// one failure means little.
    mutating func advanceSuspicions() {
        guard !nodes.suspected.isEmpty || verdictsSuspendedSince != nil else { return }
        let due = nodes.suspected.filter { hash in
            guard let suspicion = nodes[hash]?.suspicion else { return false }
            let bits = losses.bits(against: hash)
            if suspicion.hasVerdict { return Double(suspicion.failures) * bits >= settings.ownEvidenceBits }
            guard suspicion.deadline <= now else { return false }
            if bits >= 2 {
                // A first verdict makes every node probe the suspect, which would overwhelm a slow one. One short probe does not justify that.
                return (suspicion.isOwn || suspicion.failures > 1)
                    && Double(suspicion.evidenceCount) * bits >= settings.evidenceBits
            }
            let evidence = isSilent(since: suspicion.startedAt) ? evidenceInSilence : Double(suspicion.failures) * bits
            return evidence >= settings.lossyEvidenceBits
        }
        let decidable = due.filter { hash in nodes[hash]?.suspicion.map { !mayBeIsolated($0) } ?? false }
        guard !suspendsVerdicts(majorityLooksDead || (decidable.isEmpty && !due.isEmpty)) else { return }
        for hash in decidable {
            let isNew = nodes[hash]?.suspicion.map { !$0.hasVerdict } ?? false
            setState(hash, .unreachable)
            guard isNew, let entry = nodes[hash] else { continue }
            enqueueAnnouncement(entry.claim(.unreachable))
        }
    }

    /// Whether no peer has been heard from since `time`.
    private func isSilent(since time: Instant) -> Bool { anyContactAt.map { $0 <= time } ?? true }

    /// The evidence, in bits, that we cannot reach the others while no peer responds, whichever side is at fault. All failed probes count
    /// together.
    private var evidenceInSilence: Double {
        let failures = nodes.suspected.reduce(0) { $0 + (nodes[$1]?.suspicion?.failures ?? 0) }
        return Double(failures) * losses.bitsInSilence
    }

    // MARK: - Suspending verdicts

    /// Whether no peer has been heard from since the suspicion began, so that this node may be the isolated one. Applies for at most
    /// `doubtSeconds`.
    private func mayBeIsolated(_ suspicion: Suspicion) -> Bool {
        guard suspicion.confirmationsNeeded > 0, now.seconds(since: suspicion.startedAt) < settings.doubtSeconds else {
            return false
        }
        return isSilent(since: suspicion.startedAt)
    }

    /// When verdicts resume; now if they are not suspended.
    private var verdictsResumeAt: Instant { verdictsSuspendedSince?.adding(seconds: settings.doubtSeconds) ?? now }

    /// Whether verdicts are suspended. When most peers seem dead at once, the fault is probably local. Verdicts resume after `doubtSeconds`.
    private mutating func suspendsVerdicts(_ isLikelyLocalFault: Bool) -> Bool {
        guard isLikelyLocalFault else {
            resumeVerdicts()
            return false
        }
        if verdictsSuspendedSince == nil {
            verdictsSuspendedSince = now
            directives.append(.log(.doubting(true)))
        }
        return now < verdictsResumeAt
    }

    private mutating func resumeVerdicts() {
        guard verdictsSuspendedSince != nil else { return }
        verdictsSuspendedSince = nil
        directives.append(.log(.doubting(false)))
    }

    /// Whether more than half of the recently alive peers are suspect or just became unreachable.
    private var majorityLooksDead: Bool {
        let newlyUnreachable = recentFailures.reduce(0) { sum, hash in
            guard let entry = nodes[hash], entry.state == .unreachable, entry.lastSuccessAt != nil else { return sum }
            return now.seconds(since: entry.stateSince) < settings.doubtSeconds ? sum + 1 : sum
        }
        let recentlyAlive = nodes.live.count + newlyUnreachable
        return recentlyAlive >= settings.doubtPeers && (nodes.suspected.count + newlyUnreachable) * 2 > recentlyAlive
    }

    // MARK: - Expiry

    /// Marks long-unreachable nodes as dead and forgets long-dead ones. Scans only when the earliest transition is due.
    mutating func retireOldStates() {
        let retentionSeconds = max(settings.troubleSeconds, settings.doubtSeconds)
        while let oldest = recentFailures.first, let entry = nodes[oldest], entry.state != .suspect,
            now.seconds(since: entry.stateSince) > retentionSeconds
        {
            recentFailures.removeFirst()
        }
        guard now >= retireAt else { return }
        for slot in nodes.down.sorted() + nodes.left.sorted() {
            let entry = nodes.entries[slot]
            guard now.seconds(since: entry.stateSince) >= stateLifetime(with: entry) else { continue }
            if entry.state == .unreachable { setState(entry.hash, .dead) }
        }
        let expired = (nodes.down + nodes.left).map { nodes.entries[$0] }.filter {
            $0.state != .unreachable && now.seconds(since: $0.stateSince) >= stateLifetime(with: $0)
        }
        for entry in expired { replaceWithTombstone(entry.hash) }
        tombstones = tombstones.filter { !isPast($0.value.expiresAt) }
        let next = (nodes.down + nodes.left).map { slot in
            nodes.entries[slot].stateSince.adding(seconds: stateLifetime(with: nodes.entries[slot]))
        }
        retireAt = min(next.min() ?? .distantFuture, now.adding(seconds: GossipMachine.tombstoneSweepSeconds))
    }

    /// Seconds between sweeps for expired tombstones.
    private static let tombstoneSweepSeconds = 60.0

    /// Seconds until a node's current state expires.
    private func stateLifetime(with entry: NodeEntry) -> Double {
        switch entry.state {
        case .unreachable: settings.deadAfterSeconds
        // Keep a node longer if its last catalog lets others submit directly to its endpoints.
        case .dead: entry.offersEndpoints ? settings.offerKeptSeconds : settings.forgetAfterSeconds
        case .alive, .suspect, .left: settings.forgetAfterSeconds
        }
    }

    /// Replaces a node's entry with a tombstone that keeps its generation.
    mutating func replaceWithTombstone(_ hash: UInt64) {
        guard let entry = nodes[hash] else { return }
        if tombstones.count >= settings.maximumTombstones,
            let oldest = tombstones.min(by: { ($0.value.expiresAt, $0.key) < ($1.value.expiresAt, $1.key) })
        {
            tombstones[oldest.key] = nil
        }
        tombstones[hash] = Tombstone(
            generation: entry.generation, state: entry.state, expiresAt: entry.identity?.certificateExpires ?? wallSeconds)
        remove(hash)
        directives.append(.changed(.forgotten(entry.id)))
    }
}

extension NodeEntry {
    fileprivate var hasVerdict: Bool { state == .unreachable || suspicion?.hasVerdict == true }

    fileprivate var offersEndpoints: Bool {
        catalogRecord?.record.catalog?.models.contains { $0.direct != nil } ?? false
    }
}
