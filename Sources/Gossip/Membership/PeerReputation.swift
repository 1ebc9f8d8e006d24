/// A peer's penalty score and rate limits.
struct PeerReputation: Sendable {
    private(set) var score = 0.0
    private var scoredAt: Instant
    private(set) var isGreylisted = false
    /// The decaying count of the peer's accusations that proved false.
    private var falseClaims = 0.0
    private var requests: TokenBucket
    private var replies: TokenBucket
    private var verifications: TokenBucket

    init(_ settings: Settings, now: Instant) {
        scoredAt = now
        requests = TokenBucket(capacity: settings.requestsPerPeer * PeerReputation.burstSeconds, now: now)
        replies = TokenBucket(capacity: settings.burstBytes * PeerReputation.replyShare, now: now)
        verifications = TokenBucket(capacity: PeerReputation.verificationsPerSecond * PeerReputation.burstSeconds, now: now)
    }

    /// Seconds' worth of requests that may come at once.
    private static let burstSeconds = 8.0
    /// The fraction of our send budget available for replies to one peer.
    private static let replyShare = 0.25
    /// Tokens per second that one peer may have us verify. Each costs a signature check.
    private static let verificationsPerSecond = 128.0

    /// Decays the penalties. A peer leaves the greylist when its score falls below half the threshold.
    mutating func decay(_ settings: Settings, now: Instant) {
        let points = now.seconds(since: scoredAt) / settings.forgivenessSeconds
        guard points > 0 else { return }
        scoredAt = now
        score = max(0, score - points)
        falseClaims = max(0, falseClaims - points)
        if isGreylisted, score < settings.greylistScore / 2 { isGreylisted = false }
    }

    /// - Returns: whether this penalty put the peer on the greylist.
    mutating func penalise(_ points: Double, _ settings: Settings, now: Instant) -> Bool {
        decay(settings, now: now)
        // Cap the score so that greylisting eventually ends.
        score = min(score + points, settings.greylistScore * 4)
        guard score >= settings.greylistScore, !isGreylisted else { return false }
        isGreylisted = true
        return true
    }

    mutating func recordFalseClaim(_ weight: Double, _ settings: Settings, now: Instant) {
        decay(settings, now: now)
        falseClaims = min(falseClaims + weight, settings.falseClaims * 4)
    }

    /// Whether so many of the peer's accusations were false that they are ignored. The fault is most likely its own.
    func isUnreliableAccuser(_ settings: Settings) -> Bool { falseClaims >= settings.falseClaims }

    /// Counts a request and returns whether it is within the rate limit.
    mutating func admitRequest(_ settings: Settings, now: Instant) -> Bool {
        requests.take(
            1, perSecond: settings.requestsPerPeer, capacity: settings.requestsPerPeer * PeerReputation.burstSeconds,
            now: now)
    }

    /// Charges a reply to the peer's share of the budget and returns whether it fits.
    mutating func admitReply(_ bytes: Int, _ settings: Settings, now: Instant) -> Bool {
        replies.take(
            Double(bytes), perSecond: settings.bytesPerSecond * PeerReputation.replyShare,
            capacity: settings.burstBytes * PeerReputation.replyShare,
            now: now)
    }

    /// Bytes available now for a reply at this urgency. The urgency reserves apply to the peer's share too.
    func replyAllowance(_ urgency: Budget.Urgency, _ settings: Settings, now: Instant) -> Int {
        let capacity = settings.burstBytes * PeerReputation.replyShare
        let level = replies.level(
            perSecond: settings.bytesPerSecond * PeerReputation.replyShare, capacity: capacity, now: now)
        return Int(max(0, level - urgency.reserve * capacity))
    }

    /// Counts a token verification and returns whether it is within the rate limit.
    mutating func admitVerification(now: Instant) -> Bool {
        verifications.take(
            1, perSecond: PeerReputation.verificationsPerSecond,
            capacity: PeerReputation.verificationsPerSecond * PeerReputation.burstSeconds, now: now)
    }
}

/// A rate limiter with a burst allowance.
private struct TokenBucket: Sendable {
    private var level: Double
    private var filledAt: Instant

    init(capacity: Double, now: Instant) {
        level = capacity
        filledAt = now
    }

    func level(perSecond rate: Double, capacity: Double, now: Instant) -> Double {
        min(capacity, level + now.seconds(since: filledAt) * rate)
    }

    mutating func take(_ amount: Double, perSecond rate: Double, capacity: Double, now: Instant) -> Bool {
        level = level(perSecond: rate, capacity: capacity, now: now)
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
