// Claims: what nodes report about other nodes. A claim triggers a probe and is never a verdict by itself.

extension GossipMachine {
    /// Whether we tell others that a node is in this state. A node that lags keeps its suspicions to itself: most are wrong, and each would cost
    /// the whole mesh a refutation.
    func mayClaim(_ state: NodeState) -> Bool {
        switch state {
        case .alive: false
        case .suspect: !isLagging
        case .unreachable, .dead, .left: true
        }
    }

    /// Our claims against a node, to be sent to that node itself.
    func claims(about id: NodeID) -> [Claim] {
        if id != me, let slot = nodes.slot(of: id.digestHash) {
            // Also claim `left`: a node that contacts us after leaving must rejoin with a new generation.
            guard mayClaim(nodes.entries[slot].state) else { return [] }
            let entry = nodes.entries[slot]
            return [Claim(node: id, version: entry.wireVersion, state: entry.state)]
        }
        guard !tombstones.isEmpty, let tombstone = tombstones[id.digestHash] else { return [] }
        return [Claim(node: id, version: Version(generation: tombstone.generation, sequence: 0), state: tombstone.state)]
    }

    /// The claims to attach to a message or its reply: which of the nodes that it covers are not responding. A summary covers all nodes, so a
    /// peer that missed an announcement learns of recent failures from it.
    func claims(with body: Message.Body) -> [Claim] {
        switch body {
        case .summary:
            guard !recentFailures.isEmpty || !nodes.down.isEmpty else { return [] }
            let recent = recentFailures.reversed().lazy.filter { hash in
                nodes.slot(of: hash).map { now.seconds(since: nodes.entries[$0].stateSince) <= settings.troubleSeconds }
                    ?? false
            }
            let maxRecent = max(settings.troubleClaims / 2, settings.troubleClaims - nodes.down.count)
            let claims = Array(recent.prefix(maxRecent)).compactMap { failureClaim(with: $0) }
            // Fill the rest with older verdicts, so that a peer that missed them eventually learns of them.
            let room = min(settings.troubleClaims - claims.count, nodes.down.count)
            guard room > 0 else { return claims }
            // Vary the starting point by exchange and by node. If all nodes sent the same verdicts, few would spread.
            let start = Int(mix64(counters.exchangesStarted ^ myHash) % UInt64(nodes.down.count))
            let older = (0..<room).compactMap { step in
                failureClaim(with: nodes.entries[nodes.down[(start + step) % nodes.down.count]].hash)
            }
            return claims + older.filter { !claims.contains($0) }
        case .delta(let delta):
            guard !recentFailures.isEmpty || !nodes.down.isEmpty else { return [] }
            return delta.items.compactMap { $0.kind == .identity ? failureClaim(with: $0.origin) : nil }
        case .probe(let target): return failureClaim(with: target.digestHash).map { [$0] } ?? []
        default: return []
        }
    }

    private func failureClaim(with hash: UInt64) -> Claim? {
        guard let entry = nodes[hash], entry.state == .suspect || entry.state == .unreachable, mayClaim(entry.state) else {
            return nil
        }
        // Do not repeat a suspicion that came from others; they spread it themselves.
        if let suspicion = entry.suspicion, !suspicion.isOwn { return nil }
        return entry.claim(entry.state)
    }

    mutating func apply(_ claims: [Claim], from peer: NodeID, _ authority: some RecordAuthority) {
        guard !claims.isEmpty, !isUnreliableAccuser(peer) else { return }
        let isTrusted = !isQuarantined(peer)
        for claim in claims.prefix(WireLimits.claims) {
            if claim.node == me {
                // Refute even a sender that we consider dead, since it may think the same of us.
                refute(claim, authority)
            } else if isTrusted, claim.state == .suspect || claim.state == .unreachable, claim.node != peer {
                handleAccusation(claim, by: peer)
            }
        }
    }

    private func isUnreliableAccuser(_ peer: NodeID) -> Bool {
        reputations[peer.digestHash]?.isUnreliableAccuser(settings) ?? false
    }

    /// Handles a peer's claim against a node. It is not a verdict: it makes us probe the node ourselves.
    private mutating func handleAccusation(_ claim: Claim, by peer: NodeID) {
        guard !hasLeft, let entry = nodes[claim.node], isNoOlder(claim.version, than: entry.wireVersion) else { return }
        // A first-hand accuser may already know an identity that has not reached us yet.
        if !claim.isRumor { nodes.touch(entry.hash) { $0.accusedVersion = max($0.accusedVersion, claim.version) } }
        switch entry.state {
        case .alive:
            if entry.hasResponded(within: settings.periodSeconds * 3, of: now) {
                warn(claim)
            } else if newlyAdmitted.contains(entry.hash), claim.state == .unreachable, !claim.isRumor {
                // This message brought both the node and its verdict: accept the verdict until we have probed it.
                setState(entry.hash, .unreachable)
            } else {
                recordUnconfirmed(claim, entry.hash, by: peer)
            }
        case .suspect:
            hasNewEvidence = true
            if !claim.isRumor { nodes.touch(entry.hash) { $0.suspicion?.confirm(by: peer) } }
            if claim.state == .unreachable, entry.suspicion?.hasVerdict == false {
                nodes.touch(entry.hash) { $0.suspicion?.hasVerdict = true }
                forwardAsRumor(claim)
            }
        case .unreachable, .dead, .left: break
        }
    }

    /// Whether a claim refers to the identity that we hold, or to one that may still be in flight to us.
    private func isNoOlder(_ version: Version, than held: Version) -> Bool {
        version.generation == held.generation
            && (held.sequence...held.sequence + GossipMachine.maximumIdentitiesInFlight).contains(version.sequence)
    }

    static let maximumIdentitiesInFlight: UInt64 = 4

    /// Records the accuser and schedules a probe: immediately for a suspicion, which few nodes receive, and staggered for a verdict, which all
    /// do.
    private mutating func recordUnconfirmed(_ claim: Claim, _ hash: UInt64, by peer: NodeID) {
        let hasVerdict = claim.state != .suspect
        var unconfirmed = unconfirmedSuspicions[hash].flatMap { $0.expiresAt > now ? $0 : nil }
        let isNew = hasVerdict && !(unconfirmed?.hasVerdict ?? false)
        if unconfirmed == nil {
            guard unconfirmedSuspicions.count < GossipMachine.maximumUnconfirmedSuspicions else { return }
            let spreadSeconds = Double(nodes.count) / settings.triesPerSecond * patience(with: hash)
            let delay = hasVerdict ? random.unit() * spreadSeconds : 0
            unconfirmed = UnconfirmedSuspicion(
                accusers: [], firstReporter: peer, since: now,
                expiresAt: now.adding(seconds: delay + settings.troubleSeconds),
                probeAt: now.adding(seconds: delay), hasVerdict: hasVerdict)
            urgentProbes.append(hash)
        }
        guard var unconfirmed else { return }
        unconfirmed.hasVerdict = unconfirmed.hasVerdict || hasVerdict
        if !claim.isRumor, unconfirmed.accusers.count < settings.suspicionConfirmations, !unconfirmed.accusers.contains(peer)
        {
            unconfirmed.accusers.append(peer)
        }
        unconfirmedSuspicions[hash] = unconfirmed
        if isNew { forwardAsRumor(claim) }
    }

    /// Forwards a verdict immediately, marked as unverified, so that every node probes for itself.
    private mutating func forwardAsRumor(_ claim: Claim) {
        guard rumorsInRound < GossipMachine.maximumRumorsPerRound else { return }
        rumorsInRound += 1
        var rumor = claim
        rumor.isRumor = true
        enqueueAnnouncement(rumor)
    }

    /// Maximum number of other nodes' verdicts forwarded per round.
    private static let maximumRumorsPerRound = 64

    /// Clears the unconfirmed suspicion of a node that responded. Penalises its first-hand accusers or, less, the peer that relayed the claim.
    mutating func clearUnconfirmed(_ hash: UInt64) {
        guard let unconfirmed = unconfirmedSuspicions.removeValue(forKey: hash) else { return }
        for accuser in unconfirmed.accusers { reputations[accuser.digestHash]?.recordFalseClaim(1, settings, now: now) }
        if unconfirmed.accusers.isEmpty {
            reputations[unconfirmed.firstReporter.digestHash]?.recordFalseClaim(0.25, settings, now: now)
        }
    }

    /// Maximum number of unconfirmed suspicions.
    static let maximumUnconfirmedSuspicions = 1024

    /// Notifies the accused node first. Its reply convinces us, and its newer identity refutes the claim everywhere.
    private mutating func warn(_ claim: Claim) {
        let hash = claim.node.digestHash
        if let last = nodes[hash]?.warnedAt, now.seconds(since: last) < settings.refutationSeconds { return }
        nodes.touch(hash) { $0.warnedAt = now }
        exchange(with: hash, .ping, .warn, claims: [claim])
    }
}

extension NodeEntry {
    /// The claim that this node, as of the identity that we hold, is in a state.
    func claim(_ state: NodeState) -> Claim { Claim(node: id, version: wireVersion, state: state) }

    /// The identity's version, clamped to the range that a claim can encode.
    fileprivate var wireVersion: Version {
        Version(
            generation: min(identityVersion.generation, DigestEntry.maximumGeneration),
            sequence: min(identityVersion.sequence, DigestEntry.maximumSequence(of: .identity)))
    }
}
