/// The parts of a request's expected wait at a candidate, for people. They are those of the choice, without its random terms and its margin.
public struct ExpectedWait: Sendable, Equatable, Codable {
    /// The round trips.
    public var distanceSeconds: Double
    /// The queue for a slot, or the risk of a rejection.
    public var slotSeconds: Double
    /// The same as in `WorkEstimate`.
    public var promptsSeconds: Double
    public var readingSeconds: Double
    public var runningSeconds: Double
    public var cachedTokens: Int
    /// By how much recent first tokens were later than expected.
    public var lateSeconds: Double

    /// The time to the first token, if the candidate keeps to its reports.
    public var firstTokenSeconds: Double { distanceSeconds + slotSeconds + promptsSeconds + readingSeconds }
    public var totalSeconds: Double { firstTokenSeconds + runningSeconds + lateSeconds }
}

extension Choice {
    func expectedWait(at candidate: Candidate, _ load: LiveLoad.Sample, for needs: RequestNeeds, now: UInt64) -> ExpectedWait
    {
        var estimate = CandidateEstimate(tag: candidate.tag, roundTrip: needs.roundTrips(to: candidate) * roundTrip(load))
        fillEstimate(of: load, now: now, &estimate)
        let hasRoom = estimate.chance > settings.leastChance
        let work = load.work ?? WorkEstimate()
        return ExpectedWait(
            distanceSeconds: estimate.roundTrip,
            slotSeconds: hasRoom ? (1 - estimate.chance) * settings.refusalSeconds : slotSeconds(estimate),
            promptsSeconds: work.promptsSeconds, readingSeconds: work.readingSeconds,
            runningSeconds: work.runningSeconds + (hasRoom ? estimate.occupancy * settings.crowdedSeconds : 0),
            cachedTokens: work.cachedTokens,
            lateSeconds: estimate.late)
    }
}
