/// Decides when requests leave one site's queue for another site that has become free.
public enum QueueMove {
    /// A shorter wait is no reason to send data to another site.
    private static let minWaitSeconds = 2.0
    private static let maxMoves = 3

    /// - Parameter moves: how often the request has moved.
    public static func isAllowed(_ needs: RequestNeeds, moves: Int) -> Bool {
        moves < maxMoves && needs.policy != .home && needs.policy != .pinned
    }

    /// How many requests may go from a queue to a candidate. At most half go, or the first site would run dry in its turn.
    ///
    /// - Parameter waiting: the length of the queue.
    public static func count(waiting: Int, to load: LiveLoad.Sample) -> Int {
        guard load.heard != 0, load.waiting == 0 else { return 0 }
        return max(min(load.free, (waiting - load.sentSince + 1) / 2), 0)
    }

    /// Whether a request has waited longer than it takes to read its prompt, which the other site has not cached.
    public static func isDue(_ needs: RequestNeeds, waitedSeconds: Double) -> Bool {
        waitedSeconds >= max(minWaitSeconds, Double(needs.promptTokens) / Rules.nominalSpeed)
    }
}
