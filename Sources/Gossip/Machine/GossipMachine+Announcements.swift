// Announcements: changed versions are pushed immediately. A peer that lacks them fetches the records and announces them in turn.

/// A change to announce: the node that it concerns and the peer that it came from.
struct PendingAnnouncement: Sendable {
    let origin: UInt64
    let from: NodeID?
    /// Whether the identity changed: the node is draining, leaving, returning or refuting a claim.
    var isUrgent: Bool
}

/// An announced version that a peer is about to send.
struct Fetch: Sendable {
    let expected: DigestEntry
    /// The peer that announced the version.
    let from: UInt64
    let expiresAt: Instant
    /// A fallback peer, which is asked if the record has not arrived by `expiresAt`.
    var fallback: UInt64?
}

extension GossipMachine {
    mutating func enqueueAnnouncement(_ item: PendingAnnouncement) {
        lastUpdateAt = now
        guard !hasLeft else { return }
        if let index = pendingUpdates.firstIndex(where: { $0.origin == item.origin }) {
            if item.isUrgent { pendingUpdates[index].isUrgent = true }
        } else {
            pendingUpdates.append(item)
        }
    }

    mutating func enqueueAnnouncement(_ claim: Claim) {
        guard !hasLeft, pendingClaims.count < WireLimits.entries else { return }
        pendingClaims.removeAll { $0.node == claim.node }
        pendingClaims.append(claim)
    }

    /// The earliest time for the next announcement, given the minimum interval and the per-tick peer limit. A node that lags collects its
    /// announcements until a reply makes room.
    var announceDueAt: Instant {
        guard !isAwaitingReplies else { return .distantFuture }
        let earliest = announcedAt?.adding(seconds: settings.announceIntervalSeconds) ?? now
        // Leave room for probing accused nodes, and for urgent changes after many catalog changes. One announcement per round is always allowed.
        let maximum = pendingUpdates.contains(where: \.isUrgent) ? settings.peersPerTick * 5 / 8 : settings.peersPerTick / 2
        let hasRoom = startedInRound + settings.announceFanout <= maximum
        return hasRoom || !hasAnnouncedInRound ? earliest : max(earliest, nextRoundAt)
    }

    /// Announces all pending changes to a few peers: the successor on the ring, so that every node is covered, and others at random (RingCast).
    /// Each change is announced once; regular rounds repair any losses.
    mutating func announceIfDue() {
        guard !pendingUpdates.isEmpty || !pendingClaims.isEmpty else { return }
        guard announceDueAt <= now, !hasLeft else { return }
        // Skip the peer that the changes came from, but only if there is nothing else to announce.
        let sources = Set(pendingUpdates.map(\.from))
        let source = sources.count == 1 && pendingClaims.isEmpty ? pendingUpdates.first?.from?.digestHash : nil
        let targets = pickTargets(excluding: source)
        guard !targets.isEmpty else {
            pendingUpdates = []
            pendingClaims = []
            return
        }
        let entries = pendingUpdates.prefix(WireLimits.entries).compactMap { nodes.digest(of: $0.origin) }
        // Room is left for the claims about the receiver.
        let claims = Array(pendingClaims.prefix(WireLimits.claims - 1))
        pendingUpdates.removeFirst(min(pendingUpdates.count, WireLimits.entries))
        pendingClaims.removeFirst(claims.count)
        announcedAt = now
        hasAnnouncedInRound = true
        for hash in targets { exchange(with: hash, .announce(entries), .announce, claims: claims) }
    }

    mutating func pickTargets(excluding source: UInt64?) -> [UInt64] {
        // The active view may be a round old, so skip peers that are no longer alive.
        let neighbours = usesActiveView && !active.isEmpty ? active.neighbours : nodes.neighbours(of: myHash)
        let aliveNeighbours = neighbours.filter { $0 != source && nodes.state(of: $0) == .alive }
        let isLargeMesh = nodes.live.count > settings.widerAbove
        // In a large mesh, send in both directions on the ring, so that nodes missed by the random picks are reached from two sides.
        let ringTargets =
            isLargeMesh && aliveNeighbours.count > 1
            ? [aliveNeighbours[0], aliveNeighbours[aliveNeighbours.count - 1]] : Array(aliveNeighbours.prefix(1))
        let accused = pendingClaims.map(\.node.digestHash)
        let others = partners().filter { $0 != source && !ringTargets.contains($0) && !accused.contains($0) }
        return ringTargets + random.pick(settings.announceFanout + (isLargeMesh ? 1 : 0) - ringTargets.count, of: others)
    }

    /// Retries overdue fetches with their fallback peers.
    mutating func retryOverdueFetches() {
        guard let due = fetchDueAt, due <= now else { return }
        fetchDueAt = fetches.values.filter { $0.fallback != nil && $0.expiresAt > now }.map(\.expiresAt).min()
        var wants: [UInt64: [DigestEntry]] = [:]
        for (origin, fetch) in fetches where fetch.expiresAt <= now {
            fetches[origin] = nil
            guard let fallback = fetch.fallback, heldVersions(of: origin).isBehind(fetch.expected), !hasLeft else {
                continue
            }
            wants[fallback, default: []].append(heldVersions(of: origin))
            fetches[origin] = Fetch(
                expected: fetch.expected, from: fallback, expiresAt: now.adding(seconds: settings.fetchPatienceSeconds))
        }
        for peer in wants.keys.sorted() {
            let requested = (wants[peer] ?? []).sorted { $0.origin < $1.origin }
            exchange(with: peer, .delta(Delta(wants: requested)), .transfer)
        }
    }

    mutating func forgetOldFetches() {
        guard !fetches.isEmpty else { return }
        fetches = fetches.filter { $0.value.expiresAt > now }
    }
}
