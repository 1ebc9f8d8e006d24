// Push-pull: a summary first, the digest only of what differs, then the records that either side lacks.

extension GossipMachine {
    /// Handles a request from a peer authenticated by its certificate. Returns the reply and further directives. A nil reply means that the peer
    /// exceeded its rate limit or our budget is exhausted: reject the request with as few bytes as possible and close the connection.
    public mutating func onExchange(
        _ message: Message, from peer: NodeID, now: Instant, wallSeconds: UInt64, authority: some RecordAuthority
    ) -> (reply: Message?, directives: [Directive]) {
        begin(now, wallSeconds)
        guard peer != me else { return (reply(to: peer, .ack), finish()) }
        // 1. Apply the rate limit.
        guard admitRequest(peer) else {
            counters.requestsRefused += 1
            return (nil, finish())
        }
        counters.exchangesAnswered += 1
        counters.bytesReceived += UInt64(settings.requestBytes(message))
        guard !isGreylisted(peer) else {
            recordContact(from: peer)
            return (reply(to: peer, .ack), finish())
        }
        // 2. Collect our claims against the peer before they are cleared. It must refute them, since we may have spread them.
        let warnings = claims(about: peer)
        let body = replyBody(message, from: peer, authority)
        recordContact(from: peer)
        apply(message.claims, from: peer, authority)
        // 3. A peer that only this message introduced may have a tombstone here.
        let outgoing = (warnings.isEmpty ? claims(about: peer) : warnings) + claims(with: message.body) + claims(with: body)
        return (reply(to: peer, body, claims: Array(outgoing.prefix(WireLimits.claims))), finish())
    }

    /// Handles the reply to one of our requests. `peer` is the node authenticated by the connection.
    public mutating func onReply(
        exchange id: ExchangeID, _ message: Message, from peer: NodeID, now: Instant, wallSeconds: UInt64,
        authority: some RecordAuthority
    ) -> [Directive] {
        begin(now, wallSeconds)
        guard let exchange = pending.removeValue(forKey: id) else {
            // The exchange already timed out, but the reply still shows that the peer is alive.
            recordContact(from: peer)
            return finish()
        }
        counters.bytesReceived += UInt64(settings.replyBytes(message))
        // 1. Check the peer's identity.
        identifySeed(exchange.contact.address, is: peer)
        guard peer != me else { return finish() }
        if let expected = exchange.contact.node, expected != peer {
            directives.append(.log(.wrongNode(expected: expected, found: peer)))
            handleFailure(exchange)
            return finish()
        }
        // 2. Record that it is alive.
        recordContact(from: peer)
        recordRoundTrip(exchange, with: peer)
        if case .relay(let target, let requester) = exchange.purpose { report(target, reachable: true, to: requester) }
        // 3. Process the message.
        guard !isGreylisted(peer) else { return finish() }
        handleReply(message.body, after: exchange, with: peer, authority)
        apply(message.claims, from: peer, authority)
        return finish()
    }

    /// One of our requests got no reply: refused, reset, timed out, or the peer's certificate was not accepted.
    public mutating func onExchangeFailed(_ id: ExchangeID, now: Instant, wallSeconds: UInt64) -> [Directive] {
        begin(now, wallSeconds)
        if let exchange = pending.removeValue(forKey: id) { handleFailure(exchange) }
        return finish()
    }

    // MARK: - Handling requests

    private mutating func replyBody(
        _ message: Message, from peer: NodeID, _ authority: some RecordAuthority
    ) -> Message.Body {
        switch message.body {
        case .summary(let theirs):
            let mine = nodes.hashes.summary
            if mine == theirs { return .ack }
            // In a large mesh a newcomer gets only a short introduction.
            if usesActiveView, isQuarantined(peer), !hasLeft { return .delta(introduction(of: peer)) }
            // Usually the difference is just a change that is still propagating.
            if let behind = nodes.changes(since: theirs.hash) {
                return .announce(behind.compactMap { nodes.digest(of: $0) })
            }
            if Int(max(mine.nodes, theirs.nodes)) > settings.bucketNodes { return .buckets(nodes.hashes.buckets) }
            return .digest(mask: .max, digest(mask: .max))
        case .buckets(let theirs):
            let mask = differingBuckets(theirs)
            return mask == 0 ? .ack : .digest(mask: mask, digest(mask: mask))
        case .digest(let mask, let theirs):
            return .delta(difference(mask: mask, theirs, with: peer))
        case .delta(let delta):
            accept(delta, from: peer, authority)
            return delta.wants.isEmpty ? .ack : .delta(requestedRecords(delta.wants, by: peer, isAnnounced: false))
        case .announce(let theirs):
            let wants = hasLeft || isQuarantined(peer) ? [] : wantsForAnnouncement(theirs, from: peer)
            return wants.isEmpty ? .ack : .delta(Delta(wants: wants))
        case .probe(let target):
            return probeOnBehalf(peer, target)
        case .probeResult(let target, let reachable):
            onProbeResult(target, reachable: reachable, from: peer)
            return .ack
        case .ping, .ack:
            return .ack
        }
    }

    /// Whether the peer has no verified identity yet. Such a peer may do nothing but send its identity.
    func isQuarantined(_ peer: NodeID) -> Bool {
        nodes.slot(of: peer.digestHash).map { nodes.entries[$0].identityRecord == nil } ?? true
    }

    // MARK: - Handling replies

    private mutating func handleReply(
        _ body: Message.Body, after exchange: PendingExchange, with peer: NodeID, _ authority: some RecordAuthority
    ) {
        let depth = exchange.depth + 1
        switch body {
        case .buckets(let theirs):
            let mask = differingBuckets(theirs)
            if mask != 0 { sendFollowUp(peer, exchange.contact, .digest(mask: mask, digest(mask: mask)), depth) }
        case .digest(let mask, let theirs):
            let delta = difference(mask: mask, theirs, with: peer)
            if !delta.items.isEmpty || !delta.wants.isEmpty { sendFollowUp(peer, exchange.contact, .delta(delta), depth) }
            if delta.hasMore, delta.wants.isEmpty { catchUp(with: peer, exchange.contact) }
        case .delta(let delta):
            accept(delta, from: peer, authority)
            if !delta.wants.isEmpty {
                let items = requestedRecords(delta.wants, by: peer, isAnnounced: exchange.purpose == .announce)
                if !items.items.isEmpty { sendFollowUp(peer, exchange.contact, .delta(items), depth) }
            }
            if delta.hasMore { catchUp(with: peer, exchange.contact) }
        case .probeResult(let target, let reachable):
            if exchange.purpose == .requestProbe(target: target) { onProbeResult(target, reachable: reachable, from: peer) }
        case .announce(let theirs):
            let wants = wantsForAnnouncement(theirs, from: peer)
            if !wants.isEmpty { sendFollowUp(peer, exchange.contact, .delta(Delta(wants: wants)), depth) }
        case .summary, .probe, .ping, .ack:
            break
        }
    }

    /// Sends the next message of a conversation. An honest peer needs at most four.
    private mutating func sendFollowUp(_ peer: NodeID, _ contact: Contact, _ body: Message.Body, _ depth: Int) {
        guard depth < 4, !hasLeft else { return }
        exchange(with: Contact(node: peer, address: contact.address), body, .transfer, depth: depth)
    }

    /// Starts another round immediately after a truncated delta, a bounded number of times. Prefers a random peer, because the current one may be
    /// a seed that a thousand other nodes are joining through.
    private mutating func catchUp(with peer: NodeID, _ contact: Contact) {
        guard catchUpsLeft > 0, !hasLeft else { return }
        catchUpsLeft -= 1
        var next = Contact(node: peer, address: contact.address)
        if let slot = nodes.live.randomElement(using: &random), nodes.entries[slot].state == .alive,
            let address = nodes.entries[slot].identityRecord?.mesh
        {
            next = Contact(node: nodes.entries[slot].id, address: address)
        }
        exchange(with: next, .summary(nodes.hashes.summary), .transfer, depth: 1)
    }

    // MARK: - Failure

    /// Fails the exchanges for which the shell has reported no outcome within twice their timeout.
    mutating func expireExchanges() {
        guard pending.contains(where: { $0.value.overdueAt <= now }) else { return }
        let overdue = pending.filter { $0.value.overdueAt <= now }.keys.sorted()
        for id in overdue {
            if let exchange = pending.removeValue(forKey: id) { handleFailure(exchange) }
        }
    }

    private mutating func recordRoundTrip(_ exchange: PendingExchange, with peer: NodeID) {
        let seconds = now.seconds(since: exchange.sentAt)
        if exchange.purpose != .transfer, !exchange.spansPause { recordLag(seconds, with: peer) }
        switch exchange.purpose {
        case .probe, .announce:
            if !exchange.spansPause { nodes.touch(peer.digestHash) { $0.roundTripSeconds = seconds } }
            healthPenalty = max(0, healthPenalty - 1)
            losses.updateAverages(failed: false)
            losses.recordLatest(peer.digestHash, failed: false)
        default: break
        }
    }
}

// Computes which records each side lacks and the order in which to send them.

extension GossipMachine {
    /// The buckets in which these hashes differ from ours.
    func differingBuckets(_ theirs: [UInt64]) -> UInt64 {
        let mine = nodes.hashes.buckets
        guard theirs.count == mine.count else { return 0 }
        return mine.indices.reduce(UInt64(0)) { mine[$1] == theirs[$1] ? $0 : $0 | 1 << UInt64($1) }
    }

    /// Our digest of these buckets. Dead nodes are listed so that peers do not send them to us, but their records are never sent.
    func digest(mask: UInt64) -> [DigestEntry] {
        var entries: [DigestEntry] = []
        for digest in nodes.digests where mask & (1 << digest.origin.bucket) != 0 {
            if digest.generation > 0 { entries.append(digest) }
            if entries.count == WireLimits.entries { break }
        }
        return entries
    }

    /// The records that the sender of a digest lacks, and requests for those that we lack.
    mutating func difference(mask: UInt64, _ theirs: [DigestEntry], with peer: NodeID) -> Delta {
        var listed = HashIndex(capacity: theirs.count)
        var wants: [DigestEntry] = []
        for (index, entry) in theirs.enumerated() {
            let isFirst = listed[entry.origin] == nil
            listed[entry.origin] = index
            guard isFirst else { continue }
            let mine = heldVersions(of: entry.origin)
            if mine.isBehind(entry), !isTerminated(entry), !isBeingFetched(entry) { wants.append(mine) }
        }
        let hash = peer.digestHash
        var candidates: [Candidate] = []
        for (slot, mine) in nodes.digests.enumerated() where mask & (1 << mine.origin.bucket) != 0 {
            let origin = mine.origin
            guard nodes.isShared(slot) || origin == hash else { continue }
            let theirs = listed[origin].map { theirs[$0] } ?? DigestEntry(origin: origin)
            if theirs.isBehind(mine) { candidates.append(Candidate(hash: origin, theirs: theirs)) }
        }
        rotateRandomly(&candidates)
        var delta = items(of: candidates, for: peer)
        // Requests found by comparison have the lowest budget priority.
        let maximum = min(WireLimits.entries, budget.allowance(.comparison, settings) / DigestEntry.byteCount)
        delta.wants = Array(wants.prefix(maximum))
        return delta
    }

    /// The requested records that are newer than the peer's.
    mutating func requestedRecords(_ wants: [DigestEntry], by peer: NodeID, isAnnounced: Bool) -> Delta {
        let hash = peer.digestHash
        var visited: Set<UInt64> = []
        var candidates: [Candidate] = []
        for want in wants.prefix(WireLimits.entries) where visited.insert(want.origin).inserted {
            guard let slot = nodes.slot(of: want.origin), nodes.isShared(slot) || want.origin == hash,
                want.isBehind(nodes.digests[slot])
            else { continue }
            candidates.append(Candidate(hash: want.origin, theirs: want))
        }
        rotateRandomly(&candidates)
        var delta = items(of: candidates, for: peer)
        delta.isAnnounced = isAnnounced
        return delta
    }

    /// The announced versions that we lack and are not already fetching.
    mutating func wantsForAnnouncement(_ theirs: [DigestEntry], from peer: NodeID) -> [DigestEntry] {
        let hash = peer.digestHash
        var fetchCount = fetches.values.reduce(0) { $1.from == hash ? $0 + 1 : $0 }
        var wants: [DigestEntry] = []
        let maximum = min(WireLimits.entries, budget.allowance(.state, settings) / DigestEntry.byteCount)
        for entry in theirs {
            guard wants.count < maximum else { break }
            let mine = heldVersions(of: entry.origin)
            guard mine.isBehind(entry), !isTerminated(entry) else { continue }
            guard !isBeingFetched(entry) else {
                recordFallback(hash, for: entry.origin)
                continue
            }
            // Track only a few fetches per peer, so that a peer that never delivers does little harm.
            if fetchCount < GossipMachine.maximumFetchesPerPeer, fetches.count < WireLimits.entries {
                fetchCount += 1
                fetches[entry.origin] = Fetch(
                    expected: entry, from: hash, expiresAt: now.adding(seconds: settings.fetchPatienceSeconds))
            }
            wants.append(mine)
        }
        return wants
    }

    /// Records a fallback peer for a fetch in flight.
    private mutating func recordFallback(_ peer: UInt64, for origin: UInt64) {
        guard let fetch = fetches[origin], fetch.fallback == nil, fetch.from != peer else { return }
        fetches[origin]?.fallback = peer
        fetchDueAt = min(fetchDueAt ?? fetch.expiresAt, fetch.expiresAt)
    }

    /// Maximum number of tracked fetches from one peer.
    private static let maximumFetchesPerPeer = 64

    /// Whether a version at least this new is already being fetched.
    private func isBeingFetched(_ entry: DigestEntry) -> Bool {
        guard let fetch = fetches[entry.origin] else { return false }
        return fetch.expiresAt > now && !fetch.expected.isBehind(entry)
    }

    /// The reply to an unknown peer: our identity, those of a few other nodes to continue with, and a request for its own. It is small enough for
    /// a seed to serve a thousand joins at once. The other nodes learn of the peer from us and contact it.
    mutating func introduction(of peer: NodeID) -> Delta {
        let others = random.pick(GossipMachine.introductionSize, of: nodes.live).map { nodes.entries[$0].hash }
        var delta = items(of: ([myHash] + others).map { Candidate(hash: $0, theirs: DigestEntry(origin: $0)) }, for: peer) {
            $0 == .identity
        }
        // Makes the peer continue immediately, with us or one of those nodes.
        delta.hasMore = !delta.items.isEmpty
        delta.wants = [DigestEntry(origin: peer.digestHash)]
        return delta
    }

    /// Number of other nodes included in an introduction.
    private static let introductionSize = 4

    /// The records of one node that match the predicate.
    func items(of hash: UInt64, where isWanted: (RecordKind, Version) -> Bool) -> [DeltaItem] {
        guard let entry = nodes[hash] else { return [] }
        return RecordKind.allCases.compactMap { kind in
            guard let signed = entry[kind], isWanted(kind, signed.record.version) else { return nil }
            return DeltaItem(origin: entry.hash, kind: kind, version: signed.record.version, token: signed.token)
        }
    }

    func heldVersions(of origin: UInt64) -> DigestEntry { nodes.digest(of: origin) ?? DigestEntry(origin: origin) }

    /// Whether the entry belongs to a generation that we consider dead or left.
    private func isTerminated(_ digest: DigestEntry) -> Bool {
        if let tombstone = tombstones[digest.origin] { return digest.generation <= tombstone.generation }
        guard let slot = nodes.slot(of: digest.origin), digest.origin != myHash else { return false }
        let state = nodes.entries[slot].state
        return (state == .dead || state == .left) && digest.generation <= nodes.entries[slot].generation
    }

    /// A node for which the peer lacks a record.
    private struct Candidate {
        let hash: UInt64
        let theirs: DigestEntry
    }

    /// Rotates the candidates by a random offset and puts this node first, so that partial deltas from several peers differ.
    private mutating func rotateRandomly(_ candidates: inout [Candidate]) {
        guard candidates.count > 1 else { return }
        let start = Int.random(in: 0..<candidates.count, using: &random)
        candidates = Array(candidates[start...] + candidates[..<start])
        if let ownIndex = candidates.firstIndex(where: { $0.hash == myHash }) { candidates.swapAt(0, ownIndex) }
    }

    /// Selects the candidates' records that are newer than the peer's: identities, then catalogs, then loads, within the byte and record limits
    /// and each kind's budget. The first record is exempt from the byte limit. A dead node's records go only to that node.
    private mutating func items(
        of candidates: [Candidate], for peer: NodeID, where isWanted: (RecordKind) -> Bool = { _ in true }
    ) -> Delta {
        var delta = Delta()
        var bytes = settings.requestOverheadBytes + Delta.headBytes
        let reputation = reputations[peer.digestHash]
        for kind in RecordKind.allCases where isWanted(kind) {
            let peerAllowance = reputation?.replyAllowance(kind.urgency, settings, now: now) ?? .max
            let maximum = min(budget.allowance(kind.urgency, settings), peerAllowance)
            let allowance = min(settings.deltaBytes, maximum)
            for candidate in candidates {
                guard let slot = nodes.slot(of: candidate.hash), let signed = nodes.entries[slot][kind],
                    candidate.theirs.lacks(kind, signed.record.version)
                else { continue }
                bytes += signed.token.count + DeltaItem.headBytes
                let isFirst = delta.items.isEmpty && bytes <= maximum
                guard isFirst || (bytes <= allowance && delta.items.count < settings.deltaRecords) else {
                    // If nothing fits, an immediate retry is pointless.
                    delta.hasMore = !delta.items.isEmpty
                    counters.deltasTruncated += 1
                    return delta
                }
                delta.items.append(
                    DeltaItem(
                        origin: candidate.hash, kind: kind, version: signed.record.version, token: signed.token))
                counters.recordsSent += 1
            }
        }
        return delta
    }
}
