/// An orderly stop of this node. Times are in monotonic nanoseconds.
struct NodeStop: Sendable {
    /// A queue of another node that ends none of this node's requests for this long will not get to them in time.
    private static let maxSilence: UInt64 = 3_000_000_000

    let since: UInt64
    /// When the node will exit.
    let deadline: UInt64

    /// Whether a request may go on waiting at another node. The second half of the time is left for the answers.
    ///
    /// - Parameter answeredAt: when that node last answered.
    func allowsWait(answeredAt: UInt64, now: UInt64) -> Bool {
        now < since + (deadline - min(since, deadline)) / 2 && now < max(answeredAt, since) + Self.maxSilence
    }
}
