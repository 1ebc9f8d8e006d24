import Base

/// How the estimates for one candidate have turned out, as sums over the requests that it answered.
public struct TrackRecord: Sendable, Equatable, Codable {
    public private(set) var promptTokens = 0
    /// As the node expected them, and as the servers reported them.
    public private(set) var expectedCachedTokens = 0
    public private(set) var cachedTokens = 0
    /// Only streams show their wait.
    public private(set) var streams = 0
    public private(set) var expectedWaitSeconds = 0.0
    public private(set) var realWaitSeconds = 0.0
    /// The differences between the two, without their signs.
    public private(set) var waitErrorSeconds = 0.0

    /// - Parameter expectedShare: the share of the prompt that was expected in the cache.
    public mutating func addPrompt(tokens: Int, cached: Int, expectedShare: Double) {
        promptTokens &+= tokens
        cachedTokens &+= cached
        expectedCachedTokens &+= Int(Double(tokens) * min(expectedShare, 1))
    }

    public mutating func addWait(expectedSeconds: Double, realSeconds: Double) {
        streams += 1
        expectedWaitSeconds += expectedSeconds
        realWaitSeconds += realSeconds
        waitErrorSeconds += (realSeconds - expectedSeconds).magnitude
    }
}

extension Candidate {
    /// Nil until it has answered a request that had an estimate.
    public var trackRecord: TrackRecord? { load.trackRecord.withLock { $0 == TrackRecord() ? nil : $0 } }
}
