/// Finds the prompt tokens a second that a server takes in, where no first token shows it. Only polls of the server's queue do then.
///
/// While the node holds requests back and the server has no queue, the rate grows, ever faster. Once the server has a queue, the rate is what
/// the server has taken from it since the last poll.
struct IntakeRate {
    /// The growth at one poll, as a share of the rate: after the server had a queue, at first, and at most.
    private static let cautiousGrowth = 0.125
    private static let initialGrowth = 0.5
    private static let maxGrowth = 1.0
    /// One poll divides the rate by at most this. The server may only have stalled.
    private static let maxDivisor = 4.0

    /// Nil unless it has been needed lately.
    private(set) var tokensPerSecond: Double?
    private var growth = initialGrowth

    /// - Parameters:
    ///   - delivered: the tokens a second that the server has begun to read since the last poll.
    ///   - assumed: the rate by which they were sent.
    mutating func observe(delivered: Double, assumed: Double, hasQueue: Bool) {
        if hasQueue {
            tokensPerSecond = max(delivered, assumed / Self.maxDivisor)
            growth = Self.cautiousGrowth
        } else {
            // A rate that was not used up has proved nothing.
            tokensPerSecond = max(delivered * (1 + growth), assumed)
            growth = min(2 * growth, Self.maxGrowth)
        }
    }
}
