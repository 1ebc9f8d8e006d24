// All outgoing messages pass through here, which enforces the budget.

extension GossipMachine {
    /// Sends a request to a known node.
    ///
    /// - Returns: whether the request is sent.
    @discardableResult
    mutating func exchange(
        with hash: UInt64, _ body: Message.Body, _ purpose: PendingExchange.Purpose, claims: [Claim] = []
    ) -> Bool {
        guard let contact = nodes.contact(of: hash) else { return false }
        return exchange(with: contact, body, purpose, claims: claims)
    }

    @discardableResult
    mutating func exchange(
        with contact: Contact, _ body: Message.Body, _ purpose: PendingExchange.Purpose, claims: [Claim] = [],
        depth: Int = 0
    ) -> Bool {
        guard pending.count < settings.maximumPendingExchanges, contact.node != me else { return false }
        // 1. A new conversation counts against the per-tick peer limit. A node that lags sends less.
        let isForOthers = purpose.isForOthers
        let isFull =
            isForOthers
            ? startedForOthers >= settings.peersPerTick / 4
            : startedInRound >= settings.peersPerTick - settings.peersPerTick / 4
        guard depth > 0 || !isFull, !isHeldBackByLag(purpose) else {
            counters.exchangesDeferred += 1
            return false
        }
        // 2. Charge the budget.
        var attached = contact.node.map { self.claims(about: $0) } ?? []
        attached.append(contentsOf: (claims + self.claims(with: body)).filter { !attached.contains($0) })
        let message = Message(body, claims: Array(attached.prefix(WireLimits.claims)))
        let bytes = settings.requestBytes(message)
        guard budget.take(bytes, body.urgency, settings) else {
            counters.exchangesDeferred += 1
            return false
        }
        if depth == 0 {
            if isForOthers { startedForOthers += 1 } else { startedInRound += 1 }
        }
        counters.bytesSent += UInt64(bytes)
        // 3. Send.
        let timeout = timeoutSeconds(of: purpose, with: contact.node)
        lastExchangeID += 1
        let id = ExchangeID(value: lastExchangeID)
        pending[id] = PendingExchange(
            contact: contact, purpose: purpose, sentAt: now, overdueAt: now.adding(seconds: timeout * 2 + 1), depth: depth)
        counters.exchangesStarted += 1
        directives.append(.exchange(id: id, with: contact, message: message, timeoutSeconds: timeout))
        return true
    }

    /// Builds a reply. Falls back to an acknowledgement if the budget is low, and to nil if it is exhausted.
    mutating func reply(to peer: NodeID, _ body: Message.Body, claims: [Claim] = []) -> Message? {
        for candidate in [Message(body, claims: claims), Message(.ack)] {
            let bytes = settings.replyBytes(candidate)
            // Limit each peer to its share of the budget.
            let isWithinShare =
                candidate.body == .ack || reputations[peer.digestHash]?.admitReply(bytes, settings, now: now) ?? true
            guard isWithinShare, budget.take(bytes, candidate.body.urgency, settings) else {
                counters.repliesTruncated += 1
                continue
            }
            counters.bytesSent += UInt64(bytes)
            return candidate
        }
        return nil
    }

    /// Counts a request and returns whether it is within the peer's rate limit.
    mutating func admitRequest(_ peer: NodeID) -> Bool {
        let hash = peer.digestHash
        guard var reputation = reputation(of: hash) else { return false }
        reputation.decay(settings, now: now)
        let isAllowed = reputation.admitRequest(settings, now: now)
        reputations[hash] = reputation
        return isAllowed
    }

    /// Counts a token verification and returns whether it is within the peer's rate limit.
    mutating func admitVerification(of peer: NodeID) -> Bool {
        let hash = peer.digestHash
        if reputations[hash] == nil { reputations[hash] = reputation(of: hash) }
        return reputations[hash]?.admitVerification(now: now) ?? false
    }

    /// Penalises a peer that sent an undecodable message.
    public mutating func onUndecodableMessage(from peer: NodeID, now: Instant, wallSeconds: UInt64) -> [Directive] {
        begin(now, wallSeconds)
        counters.requestsRefused += 1
        penalise(peer, RecordRefusal.malformed.penalty)
        return finish()
    }

    mutating func penalise(_ peer: NodeID, _ points: Double) {
        let hash = peer.digestHash
        guard points > 0, peer != me, var reputation = reputation(of: hash) else { return }
        if reputation.penalise(points, settings, now: now) {
            counters.peersGreylisted += 1
            directives.append(.log(.greylisted(peer, score: Int(reputation.score))))
        }
        reputations[hash] = reputation
    }

    /// Returns or creates a peer's reputation; nil if the table is full.
    private mutating func reputation(of hash: UInt64) -> PeerReputation? {
        if let known = reputations[hash] { return known }
        if reputations.count >= settings.maximumNodes {
            // Evict unknown peers without penalties first.
            reputations = reputations.filter { nodes.contains($0.key) || $0.value.score > 0 }
            guard reputations.count < settings.maximumNodes * 2 else { return nil }
        }
        return PeerReputation(settings, now: now)
    }
}

/// The send budget: a token bucket that fills at `bytesPerSecond` up to `burstBytes`. Less urgent traffic must leave a reserve for more urgent
/// traffic, and the level never goes below zero.
///
/// Comparisons have the lowest priority, but also a small guaranteed share. Without it, a sustained flood of catalogs would stop all comparisons,
/// and a node that missed an urgent change would not learn of it until the flood ended.
struct Budget: Sendable {
    /// Traffic classes, most urgent first.
    enum Urgency: Int, CaseIterable, Sendable, Comparable {
        /// Probes, summaries, announcements and leave messages.
        case control
        case state
        case catalog
        case load
        /// Hashes and digests, which discover what else must be sent. They rank last so that they never consume the budget needed to send it; but
        /// see `comparisonShare`.
        case comparison

        /// The fraction of the bucket that this class leaves for more urgent ones.
        var reserve: Double {
            switch self {
            case .control: 0
            case .state: 0.1
            case .catalog: 0.25
            case .load: 0.5
            case .comparison: 0.55
            }
        }

        static func < (a: Urgency, b: Urgency) -> Bool { a.rawValue < b.rawValue }
    }

    /// The fraction of the rate and of the burst that is guaranteed to comparisons.
    private static let comparisonShare = 0.125
    /// The reserve that applies to the guaranteed share. It is below that of catalogs, so that they cannot exhaust the share, and above that of
    /// identities, which comparisons exist to find.
    private static let comparisonReserve = 0.2

    private(set) var level: Double
    /// What is left of the comparisons' own share.
    private var comparisonLevel: Double
    private var filledAt: Instant

    init(_ settings: Settings, now: Instant) {
        level = settings.burstBytes
        comparisonLevel = settings.burstBytes * Self.comparisonShare
        filledAt = now
    }

    mutating func fill(_ settings: Settings, now: Instant) {
        let seconds = now.seconds(since: filledAt)
        guard seconds > 0 else { return }
        filledAt = now
        level = min(settings.burstBytes, level + seconds * settings.bytesPerSecond)
        comparisonLevel = min(
            settings.burstBytes * Self.comparisonShare,
            comparisonLevel + seconds * settings.bytesPerSecond * Self.comparisonShare)
    }

    /// Bytes that may be sent now at this urgency.
    func allowance(_ urgency: Urgency, _ settings: Settings) -> Int {
        let allowance = Int(max(0, level - urgency.reserve * settings.burstBytes))
        guard urgency == .comparison else { return allowance }
        return max(allowance, Int(max(0, min(comparisonLevel, level - Self.comparisonReserve * settings.burstBytes))))
    }

    /// - Returns: false if the budget does not allow it; nothing is consumed then.
    mutating func take(_ bytes: Int, _ urgency: Urgency, _ settings: Settings) -> Bool {
        guard bytes <= allowance(urgency, settings) else { return false }
        level -= Double(bytes)
        if urgency == .comparison { comparisonLevel = max(0, comparisonLevel - Double(bytes)) }
        return true
    }
}

extension RecordKind {
    var urgency: Budget.Urgency {
        switch self {
        case .identity: .state
        case .catalog: .catalog
        case .load: .load
        }
    }
}

extension Message.Body {
    var urgency: Budget.Urgency {
        switch self {
        case .summary, .announce, .ping, .probe, .probeResult, .ack: .control
        case .buckets, .digest: .comparison
        // Its records were already selected within the allowance of their kinds.
        case .delta: .control
        }
    }
}
