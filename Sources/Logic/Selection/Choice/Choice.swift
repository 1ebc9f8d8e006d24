import Base
import Gossip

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

/// Selects the candidate for a request. It is a pure function of the known state and a seeded generator.
///
/// Ineligible candidates are removed first (`exclusion`). Those that failed recently, or whose job may end before the request, are skipped while
/// others remain. The local model wins if it has a free slot, unless another site is clearly sooner because of the work that waits or of
/// its cache. Otherwise the candidate expected to respond first wins, with load reports weighted by age. The target's gate makes the final
/// decision and rejects before it queues, so a stale report costs at most one round trip.
public struct Choice: Sendable {
    public struct Settings: Sendable, Equatable, Codable {
        /// How long a failed candidate is skipped while others are available, in nanoseconds. Doubles with each consecutive failure.
        public var failureRest: UInt64 = 2_000_000_000
        /// Maximum backoff, in nanoseconds.
        public var longestRest: UInt64 = 64_000_000_000
        /// After a backoff, the candidate's share of traffic grows from 10% to 100% over this time, in nanoseconds.
        public var slowStart: UInt64 = 30_000_000_000
        /// The most that slow start adds to a candidate's cost. If nil, as in receipts without this field, it lowers the chance of a free slot
        /// instead.
        public var maxSlowStartSeconds: Double? = 1
        /// Age at which a load report has half its weight, in nanoseconds.
        public var loadHalfLife: UInt64 = 2_000_000_000
        /// Mean duration of a request, used to estimate queue times.
        public var meanServiceSeconds = 8.0
        /// Mean response length, used instead for candidates that report their speed. If nil, as in receipts without this field, their speed is
        /// ignored.
        public var meanAnswerTokens: Double? = 200
        /// Cost of a rejection beyond its own round trip: one more round trip to another candidate.
        public var refusalSeconds = 0.05
        /// Round-trip time assumed before the first measurement.
        public var unknownRoundTripSeconds = 0.05
        /// Jitter added to round trips. Candidates whose round trips differ by less share the traffic.
        public var nearSeconds = 0.004
        /// Penalty of a nearly full candidate over an empty one, because running requests slow down new ones.
        public var crowdedSeconds = 0.02
        /// Penalty for taking a candidate's last free slot, which forces its next local request to spill. With n free slots it is divided by n.
        /// If nil, as in receipts without this field, there is no penalty.
        public var lastSlotSeconds: Double? = 0.025
        /// Normal time to first byte, excluding prompt processing. A candidate's recent excess over it is added to its cost.
        public var usualFirstByteSeconds = 1.0
        /// Age at which that excess has half its weight, in nanoseconds.
        public var firstByteHalfLife: UInt64 = 20_000_000_000
        /// Below this probability of a free slot, a request queues instead of trying for one.
        public var leastChance = 0.09
        /// Assumed prompt processing speed, used to estimate whether a request finishes in time.
        public var promptTokensPerSecond = 8_000.0
        /// Generation speed assumed for a site that reports none.
        public var answerTokensPerSecond = 20.0
        /// Required margin between the expected end of a request and the end of the job.
        public var walltimeMarginSeconds = 5.0
        /// Typical response length as a fraction of its maximum, used for jobs that end soon when all other candidates are full. If nil, as in
        /// receipts without this field, such jobs are skipped even then.
        public var usualAnswerShare: Double? = 0.3
        public init() {}
    }

    public struct Picked: Sendable, Equatable {
        public let index: Int
        public let reason: RouteReason
        /// False if the candidate is believed to be full, so the request would have to queue.
        public let hasRoom: Bool
    }

    public let settings: Settings

    public init(settings: Settings = Settings()) { self.settings = settings }

    /// Selects a candidate.
    ///
    /// - Parameters:
    ///   - loads: the current load sample of each candidate.
    ///   - tried: bit i is set if candidate i was already tried for this request.
    ///   - now: monotonic nanoseconds.
    /// - Returns: nil if no candidate may serve the request.
    public func pick(
        _ candidates: [Candidate], _ loads: Span<LiveLoad.Sample>, for needs: RequestNeeds, tried: UInt64 = 0, now: UInt64,
        random: inout some RandomNumberGenerator
    ) -> Picked? {
        precondition(
            candidates.count <= Shortlist.maxCandidates, "a model has at most \(Shortlist.maxCandidates) candidates")
        precondition(candidates.count == loads.count, "each candidate has its load")
        return loads.withUnsafeBufferPointer { loads in
            if let home = localFastPath(candidates, loads, needs, tried: tried, now: now) { return home }
            return withUnsafeTemporaryAllocation(of: CandidateEstimate.self, capacity: candidates.count) { estimates in
                guard var shortlist = shortlist(candidates, loads, needs, tried: tried, estimates, now: now) else {
                    return nil
                }
                let isOnly = shortlist.count == 1 && tried == 0
                guard var found = pick(from: &shortlist, candidates, needs, random: &random) else {
                    return nil
                }
                if found.hasRoom, tried == 0, needs.policy == .best || needs.policy == .latency,
                    let full = worthQueueing(insteadOf: found.index, &shortlist)
                {
                    found = Picked(index: full, reason: shortlist.reason(for: full), hasRoom: false)
                }
                let isPinned = needs.sites?.count == 1 || needs.policy == .pinned
                let reason: RouteReason = isPinned ? .pinned : isOnly && found.reason != .home ? .only : found.reason
                return Picked(index: found.index, reason: reason, hasRoom: found.hasRoom)
            }
        }
    }

    /// Fast path that examines no remote candidate: the local model has a free slot, and nothing is to be gained elsewhere.
    private func localFastPath(
        _ candidates: [Candidate], _ loads: UnsafeBufferPointer<LiveLoad.Sample>, _ needs: RequestNeeds, tried: UInt64,
        now: UInt64
    ) -> Picked? {
        guard needs.policy == .best || needs.policy == .home, needs.sites == nil else { return nil }
        for index in candidates.indices where tried & (1 << UInt64(index)) == 0 && candidates.isLocal(index) {
            let candidate = candidates[index]
            if case .some = exclusion(of: candidate, for: needs) { continue }
            let isQuiet = loads[index].work?.avoidableSeconds ?? 0 <= WorkEstimate.minMarginSeconds
            let isHere = isQuiet && (needs.servedBy == 0 || needs.servedBy == candidate.tag) || needs.policy == .home
            guard isHere, loads[index].free > 0, !isSkipped(loads[index], needs, now: now) else { return nil }
            return Picked(index: index, reason: .home, hasRoom: true)
        }
        return nil
    }

    private func pick(
        from shortlist: inout Shortlist, _ candidates: [Candidate], _ needs: RequestNeeds,
        random: inout some RandomNumberGenerator
    ) -> Picked? {
        if needs.policy == .pinned { return pinned(&shortlist, candidates, needs) }
        let affinityMatch = affinityMatch(&shortlist, needs)
        func drawn(from tier: UInt64) -> Picked? {
            guard tier != 0, let index = draw(from: tier, &shortlist, needs, affinityMatch, random: &random) else {
                return nil
            }
            return Picked(
                index: index, reason: shortlist.reason(for: index, hasKey: index == affinityMatch?.index), hasRoom: true)
        }
        if let home = shortlist.home, needs.policy == .best || needs.policy == .home {
            let hasRoom = shortlist.load(home).free > 0
            // With this policy, requests queue locally before they go elsewhere.
            if needs.policy == .home { return Picked(index: home, reason: .home, hasRoom: hasRoom) }
            if hasRoom {
                if let sooner = drawn(from: clearlySooner(than: home, &shortlist, needs)) { return sooner }
                guard let affinityMatch, affinityMatch.isKnown, affinityMatch.index != home,
                    candidates[affinityMatch.index].isOwn,
                    cost(shortlist.estimate(affinityMatch.index), of: 1) < affinityMatch.savedSeconds
                        + shortlist.estimate(home).workSeconds
                else { return Picked(index: home, reason: .home, hasRoom: true) }
                return Picked(index: affinityMatch.index, reason: .affinity, hasRoom: true)
            }
        }
        // Use linked federations only if our own has no room.
        if let own = drawn(from: shortlist.own) ?? drawn(from: shortlist.all & ~shortlist.own) { return own }
        if let endingSoon = drawn(from: shortlist.endingSoon) {
            return candidates.isLocal(endingSoon.index)
                ? Picked(index: endingSoon.index, reason: .home, hasRoom: true) : endingSoon
        }
        // All seem full.
        let shortest = shortestQueue(&shortlist, shortlist.own != 0 ? shortlist.own : shortlist.all)
        return Picked(index: shortest, reason: shortest == shortlist.home ? .home : .spill, hasRoom: false)
    }

    /// One of some candidates by the request's policy, or nil if none is likely to have a free slot.
    private func draw(
        from tier: UInt64, _ shortlist: inout Shortlist, _ needs: RequestNeeds, _ affinityMatch: AffinityMatch?,
        random: inout some RandomNumberGenerator
    ) -> Int? {
        guard needs.policy == .spread else {
            return fastestCandidate(&shortlist, tier, needs, affinityMatch, random: &random)
        }
        guard let drawn = spread(&shortlist, tier, random: &random) else { return nil }
        guard needs.followsCaches, let work = shortlist.load(drawn).work, work.rereadingCostSeconds > work.marginSeconds
        else { return drawn }
        let cached = tier & shortlist.cachingMore(than: drawn) & clearlySooner(than: drawn, &shortlist, needs)
        return fastestCandidate(&shortlist, cached, needs, nil, random: &random) ?? drawn
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014): small, seeded, good enough to spread load.
public struct SplitMix64: RandomNumberGenerator, Sendable {
    /// The current state. A generator seeded with it continues the same sequence.
    public private(set) var state: UInt64
    public init(seed: UInt64) { state = seed }

    public mutating func next() -> UInt64 {
        state &+= 0x9e37_79b9_7f4a_7c15
        return AffinityKey.mix(state)
    }
}

/// Estimates for candidates, based on their load reports, the age of those, and the outcomes since.
extension Choice {
    /// Whether a candidate is in backoff after failures. After the backoff, one request at a time tests whether it has recovered.
    func isInBackoff(_ load: LiveLoad.Sample, now: UInt64) -> Bool {
        guard load.failed != 0 else { return false }
        let backoff = Backoff(first: settings.failureRest, limit: settings.longestRest).pause(afterFailures: load.failures)
        if now &- load.failed < backoff || load.failed > now { return load.failed <= now }
        return load.failures > 1 && load.tried > load.failed && now &- load.tried < settings.failureRest
    }

    /// The probability that a candidate has a free slot. The last report, minus requests sent since, decays with age towards the long-term mean
    /// and becomes less certain. Without any report it is 0.5.
    func chance(_ load: LiveLoad.Sample, now: UInt64) -> Double { chance(load, reportWeight(load, now: now), now: now) }

    func chance(_ load: LiveLoad.Sample, _ reportWeight: Double, now: UInt64) -> Double {
        let share = settings.maxSlowStartSeconds == nil ? slowStartShare(load, now: now) : 1
        guard load.heard > 0 else { return 0.5 * share }
        let variance = max(load.freeVariance, 1) * (1 - reportWeight * reportWeight) + 0.01
        let distance = expectedFree(load, reportWeight) - 0.5
        return (0.5 + 0.5 * distance / (variance + distance * distance).squareRoot()) * share
    }

    /// The share of traffic for a site that has just recovered (slow start). A cold cache and the backlog would overload it again.
    private func slowStartShare(_ load: LiveLoad.Sample, now: UInt64) -> Double {
        guard load.recovered != 0, now >= load.recovered, now - load.recovered < settings.slowStart else { return 1 }
        return max(Double(now - load.recovered) / Double(settings.slowStart), 0.1)
    }

    /// Makes a site that has just recovered look as if it had only its share of its capacity. An idle one thus still gets a request.
    func applySlowStart(of load: LiveLoad.Sample, now: UInt64, to estimate: inout CandidateEstimate) {
        guard load.recovered != 0, let maxSeconds = settings.maxSlowStartSeconds else { return }
        estimate.share = slowStartShare(load, now: now)
        let busySeconds = load.work.map { $0.promptsSeconds + $0.runningSeconds } ?? settings.refusalSeconds
        estimate.late += min(busySeconds * (1 / estimate.share - 1), maxSeconds)
    }

    func expectedFree(_ load: LiveLoad.Sample, _ reportWeight: Double) -> Double {
        Double(load.free) * reportWeight + load.meanFree * (1 - reportWeight)
    }

    /// The round-trip time to another node, in seconds.
    func roundTrip(_ load: LiveLoad.Sample) -> Double {
        load.roundTripSeconds > 0 ? load.roundTripSeconds : settings.unknownRoundTripSeconds
    }

    /// The recent excess of the time to first byte over the normal value. It decays with age, so that the candidate is tried again.
    func excessLatency(_ load: LiveLoad.Sample, now: UInt64) -> Double {
        guard load.lateSeconds > settings.usualFirstByteSeconds else { return 0 }
        let age = now > load.lateAt ? Double(now - load.lateAt) : 0
        return (load.lateSeconds - settings.usualFirstByteSeconds) * Double(settings.firstByteHalfLife)
            / (Double(settings.firstByteHalfLife) + age)
    }

    /// The weight of the last load report, which falls with its age.
    func reportWeight(_ load: LiveLoad.Sample, now: UInt64) -> Double {
        let age = now > load.heard ? Double(now - load.heard) : 0
        return Double(settings.loadHalfLife) / (Double(settings.loadHalfLife) + age)
    }

    /// The cost of a request at a candidate, in seconds: its round trip, its work, its recent excess time to first byte, and the expected
    /// cost of a rejection scaled by `share`. Infinite if a free slot is unlikely.
    func cost(_ estimate: CandidateEstimate, of share: Double) -> Double {
        guard estimate.chance > settings.leastChance else { return .infinity }
        return estimate.roundTrip + estimate.late + (1 - estimate.chance) * settings.refusalSeconds * share
            + estimate.occupancy * settings.crowdedSeconds + estimate.workSeconds
    }

    /// The candidate that is expected to respond first, or nil if none is likely to have a free slot.
    ///
    /// The rejection cost is randomized per candidate by ±50%, and so is the work that an old report may lack. This keeps nodes with the same
    /// information from choosing the same candidate (on the harm of greedy choices from stale data, see Mitzenmacher 2000).
    func fastestCandidate(
        _ shortlist: inout Shortlist, _ eligible: UInt64, _ needs: RequestNeeds, _ affinityMatch: AffinityMatch?,
        random: inout some RandomNumberGenerator
    ) -> Int? {
        var best: Int?
        var bestSeconds = Double.infinity
        Shortlist.forEach(in: eligible) { index in
            var saved = if let affinityMatch, affinityMatch.index == index { affinityMatch.savedSeconds } else { 0.0 }
            if needs.policy == .best, shortlist.tag(index) == needs.servedBy {
                saved += shortlist.load(index).work?.marginSeconds ?? 0
            }
            // Skip the common case in which the round trip alone exceeds the best total so far.
            guard shortlist.roundTrip(index) - saved < bestSeconds else { return }
            let estimate = shortlist.estimate(index)
            let cost = cost(estimate, of: 0.5 + randomFraction(&random))
            let jitter = randomFraction(&random) * (settings.nearSeconds + estimate.unseenSeconds)
            // Sparing slots protects other requests, but `latency` optimizes only this one.
            let scarcity = needs.policy == .latency ? 0 : scarcitySeconds(estimate, shortlist.load(index).work)
            let seconds = cost + jitter - saved + scarcity
            if seconds < bestSeconds {
                best = index
                bestSeconds = seconds
            }
        }
        return best
    }

    /// A random candidate, weighted by its estimated free slots.
    func spread(_ shortlist: inout Shortlist, _ eligible: UInt64, random: inout some RandomNumberGenerator) -> Int? {
        func share(_ estimate: CandidateEstimate) -> Double {
            guard estimate.chance > settings.leastChance else { return 0 }
            return estimate.share * (estimate.hasLoadReport ? max(estimate.expectedFree, 0.1) : 1)
        }
        var total = 0.0
        Shortlist.forEach(in: eligible) { total += share(shortlist.estimate($0)) }
        var point = randomFraction(&random) * total
        var last: Int?
        Shortlist.forEach(in: eligible) { index in
            let share = share(shortlist.estimate(index))
            guard share > 0, last == nil || point >= 0 else { return }
            last = index
            point -= share
        }
        return last
    }

    /// Among candidates that seem full, the one with the shortest estimated queue time, including the round trip.
    func shortestQueue(_ shortlist: inout Shortlist, _ eligible: UInt64) -> Int {
        var best = -1
        var bestWait = Double.infinity
        Shortlist.forEach(in: eligible) { index in
            let wait = queueSeconds(shortlist.estimate(index))
            if wait < bestWait {
                best = index
                bestWait = wait
            }
        }
        return best
    }

    /// The cost of a request that queues at a candidate, in seconds.
    func queueSeconds(_ estimate: CandidateEstimate) -> Double {
        slotSeconds(estimate) + estimate.roundTrip + estimate.late + estimate.workSeconds
    }

    /// The estimated wait for a slot of a full candidate.
    func slotSeconds(_ estimate: CandidateEstimate) -> Double {
        let queueLength = max(1 - estimate.expectedFree, 0.5) / Double(max(estimate.slots, 1))
        if estimate.serviceSeconds > 0 { return queueLength * estimate.serviceSeconds }
        guard let tokens = settings.meanAnswerTokens, estimate.tokensPerSecond > 0 else {
            return queueLength * settings.meanServiceSeconds
        }
        return queueLength * (tokens / max(estimate.tokensPerSecond, 1))
    }

    private func randomFraction(_ random: inout some RandomNumberGenerator) -> Double {
        Double(random.next() >> 11) * 0x1p-53
    }
}
