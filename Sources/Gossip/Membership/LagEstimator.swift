/// Estimates the delay that this node, or its own link, adds to every exchange. One slow reply may be the peer's fault. If the latest replies
/// of several peers were all slow, the fault is local.
struct LagEstimator: Sendable {
    /// The shortest of the latest round trips; 0 until enough peers have replied.
    private(set) var seconds = 0.0
    /// The latest round trip with each of the peers that replied last, oldest first.
    private var latest: [(peer: UInt64, seconds: Double)] = []

    private static let peerCount = 3

    mutating func record(roundTripSeconds: Double, with peer: UInt64) {
        latest.removeAll { $0.peer == peer }
        if latest.count == LagEstimator.peerCount { latest.removeFirst() }
        latest.append((peer, roundTripSeconds))
        guard latest.count == LagEstimator.peerCount else { return }
        seconds = latest.reduce(.infinity) { min($0, $1.seconds) }
    }
}
