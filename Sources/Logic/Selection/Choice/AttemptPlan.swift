/// Why a site was chosen, as reported in `X-Mesh-Route`.
public enum RouteReason: String, Sendable, Codable, CaseIterable {
    case home, affinity, spill, only, failover, bounce, direct, continued, pinned, hedged
}

/// Decides which candidate a request tries next. It performs no I/O.
///
/// After `refusals` rejections without queueing, the request queues where the wait seems shortest. A failure before the first byte moves on to
/// the next candidate, at most `failovers` times. An unreachable candidate did no work and does not count.
public struct AttemptPlan: Sendable {
    public struct Limits: Sendable, Equatable, Codable {
        public var refusals = 3
        public var failovers = 3
        public init() {}
    }

    public struct Step: Sendable, Equatable, Codable {
        public let index: Int
        public let reason: RouteReason
        /// Whether the request may queue for a slot. Otherwise it is rejected if none is free.
        public let queues: Bool
    }

    public let limits: Limits
    /// Bit masks of the candidates that failed, and of those that rejected the request.
    public private(set) var failed: UInt64 = 0
    public private(set) var refused: UInt64 = 0
    public private(set) var tries = 0
    public private(set) var refusals = 0

    /// How many of the failed candidates could not be reached, up to `maxUnreached`.
    var unreached = 0
    static let maxUnreached = 8

    /// The failures that count towards `Limits.failovers`.
    package var failures: Int { failed.nonzeroBitCount - unreached }

    public init(limits: Limits = Limits()) { self.limits = limits }

    /// The next attempt, or nil if there is nothing left to try.
    ///
    /// - Parameter loads: the current load sample of each candidate.
    public mutating func next(
        _ choice: Choice, _ candidates: [Candidate], _ loads: Span<LiveLoad.Sample>, for needs: RequestNeeds, now: UInt64,
        random: inout some RandomNumberGenerator
    ) -> Step? {
        guard failures <= limits.failovers else { return nil }
        var picked: Choice.Picked?
        if refusals < limits.refusals {
            picked = choice.pick(candidates, loads, for: needs, tried: failed | refused, now: now, random: &random)
        }
        var queues = false
        if picked == nil || picked?.hasRoom == false, failures < limits.failovers {
            // Every candidate is full or has rejected the request, so queue where the wait seems shortest.
            if let best = choice.pick(candidates, loads, for: needs, tried: failed, now: now, random: &random) {
                picked = best
                queues = true
            }
        }
        guard let picked else { return nil }
        tries += 1
        let isLocal = candidates[picked.index].isLocal
        let reason: RouteReason = failed != 0 ? .failover : refused != 0 && !isLocal ? .bounce : picked.reason
        return Step(index: picked.index, reason: reason, queues: queues)
    }

    public mutating func refused(_ index: Int) {
        refused |= 1 << UInt64(index)
        refusals += 1
    }

    public mutating func failed(_ index: Int, isUnreached: Bool = false) {
        failed |= 1 << UInt64(index)
        if isUnreached { unreached = min(unreached + 1, Self.maxUnreached) }
    }
}
