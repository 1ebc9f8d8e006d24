/// The parts of a request's cost at a candidate, for people. They lack home's margin and the price of scarce slots.
public struct ExpectedWait: Sendable, Equatable, Codable {
    /// The round trips.
    public var distanceSeconds: Double
    /// The queue for a slot.
    public var slotSeconds: Double
    /// The time to read the prompts that wait, and this request's uncached tokens.
    public var promptsSeconds: Double
    public var readingSeconds: Double
    /// By how much this request and the others there hold each other up.
    public var runningSeconds: Double
    public var cachedTokens: Int
    /// By how much recent first tokens were later than expected.
    public var lateSeconds: Double

    /// The time to the first token, if the candidate keeps to its reports.
    public var firstTokenSeconds: Double { distanceSeconds + slotSeconds + promptsSeconds + readingSeconds }
    public var totalSeconds: Double { firstTokenSeconds + runningSeconds + lateSeconds }
}

extension ExpectedWait {
    init(at candidate: Candidate, _ load: LiveLoad.Sample, for needs: RequestNeeds, now: UInt64) {
        let outlook = load.outlook(for: needs)
        distanceSeconds = needs.roundTrips(to: candidate) * load.roundTrip
        slotSeconds = load.hasRoom(now: now) ? 0 : load.slotSeconds
        promptsSeconds = outlook.unreadTokens / outlook.boundedSpeed
        readingSeconds = outlook.newTokens / outlook.boundedSpeed
        runningSeconds = max(outlook.seconds(isHeavy: needs.isHeavy) - promptsSeconds - readingSeconds, 0)
        cachedTokens = Int(outlook.cachedTokens)
        lateSeconds = load.lateness(now: now)
    }
}

extension LiveLoad.Sample {
    /// The chance of a free slot, for people: 1 or 0 by a report that counts, and a half without one.
    func score(now: UInt64) -> Double {
        if free > 0 { return 1 }
        return hasRoom(now: now) ? 0.5 : 0
    }
}
