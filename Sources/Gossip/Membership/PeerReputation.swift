/// A peer's penalty score and rate limits.
struct PeerReputation: Sendable {
    private(set) var score = 0.0
    private var scoredAt: Instant
    private(set) var isGreylisted = false
    /// Accusations that turned out wrong.
    private var wrongClaims = 0.0
    private var requests: TokenBucket
    private var replies: TokenBucket
    private var verifications: TokenBucket

    init(_ settings: Settings, now: Instant) {
        scoredAt = now
        requests = TokenBucket(full: settings.requestsPerPeer * PeerReputation.burst, now: now)
        replies = TokenBucket(full: settings.burstBytes * PeerReputation.share, now: now)
        verifications = TokenBucket(full: PeerReputation.verificationsPerSecond * PeerReputation.burst, now: now)
    }

    /// Seconds' worth of requests that may come at once.
    private static let burst = 8.0
    /// The fraction of our send budget available for replies to one peer.
    private static let share = 0.25
    /// Tokens per second that one peer may have us verify. Each costs a signature check.
    private static let verificationsPerSecond = 128.0

    /// Decays the penalties. A peer leaves the greylist when its score falls below half the threshold.
    mutating func forgive(_ settings: Settings, now: Instant) {
        let points = now.seconds(since: scoredAt) / settings.forgivenessSeconds
        guard points > 0 else { return }
        scoredAt = now
        score = max(0, score - points)
        wrongClaims = max(0, wrongClaims - points)
        if isGreylisted, score < settings.greylistScore / 2 { isGreylisted = false }
    }

    /// - Returns: whether this penalty put the peer on the greylist.
    mutating func penalise(_ points: Double, _ settings: Settings, now: Instant) -> Bool {
        forgive(settings, now: now)
        // Cap the score so that greylisting eventually ends.
        score = min(score + points, settings.greylistScore * 4)
        guard score >= settings.greylistScore, !isGreylisted else { return false }
        isGreylisted = true
        return true
    }

    mutating func recordFalseClaim(_ weight: Double, _ settings: Settings, now: Instant) {
        forgive(settings, now: now)
        wrongClaims = min(wrongClaims + weight, settings.falseClaims * 4)
    }

    /// Whether so many of the peer's accusations were false that they are ignored. The fault is most likely its own.
    func isUnreliableAccuser(_ settings: Settings) -> Bool { wrongClaims >= settings.falseClaims }

    /// Counts a request and returns whether it is within the rate limit.
    mutating func admitRequest(_ settings: Settings, now: Instant) -> Bool {
        requests.take(
            1, perSecond: settings.requestsPerPeer, full: settings.requestsPerPeer * PeerReputation.burst, now: now)
    }

    /// Charges a reply to the peer's share of the budget and returns whether it fits.
    mutating func admitReply(_ bytes: Int, _ settings: Settings, now: Instant) -> Bool {
        replies.take(
            Double(bytes), perSecond: settings.bytesPerSecond * PeerReputation.share,
            full: settings.burstBytes * PeerReputation.share,
            now: now)
    }

    /// Bytes available now for a reply at this urgency. The urgency reserves apply to the peer's share too.
    func replyAllowance(_ urgency: Budget.Urgency, _ settings: Settings, now: Instant) -> Int {
        let full = settings.burstBytes * PeerReputation.share
        let level = replies.level(perSecond: settings.bytesPerSecond * PeerReputation.share, full: full, now: now)
        return Int(max(0, level - urgency.reserve * full))
    }

    /// Counts a token verification and returns whether it is within the rate limit.
    mutating func admitVerification(now: Instant) -> Bool {
        verifications.take(
            1, perSecond: PeerReputation.verificationsPerSecond,
            full: PeerReputation.verificationsPerSecond * PeerReputation.burst, now: now)
    }
}

/// A rate limiter with a burst allowance.
private struct TokenBucket: Sendable {
    private var level: Double
    private var filledAt: Instant

    init(full: Double, now: Instant) {
        level = full
        filledAt = now
    }

    func level(perSecond rate: Double, full: Double, now: Instant) -> Double {
        min(full, level + now.seconds(since: filledAt) * rate)
    }

    mutating func take(_ amount: Double, perSecond rate: Double, full: Double, now: Instant) -> Bool {
        level = level(perSecond: rate, full: full, now: now)
        filledAt = now
        guard level >= amount else { return false }
        level -= amount
        return true
    }
}

extension RecordRefusal {
    /// Penalty points for a peer that sent such a record of its own. Rejections that honest nodes can cause cost nothing: they verify what they
    /// accept, but their clocks, trust and view may differ from ours.
    var penalty: Double {
        switch self {
        case .malformed, .badSignature, .foreignFederation, .wrongOrigin, .oversized: 5
        case .unknownOrigin, .untrusted, .futureDated, .expired, .revoked, .equivocation, .stale, .buried, .full: 0
        }
    }

    /// Penalty points for relaying another node's record. A later version may write records that we cannot read, and others may have larger
    /// limits, so these weigh little.
    var relayPenalty: Double {
        switch self {
        case .malformed: 1
        case .oversized: 0
        default: penalty
        }
    }
}
