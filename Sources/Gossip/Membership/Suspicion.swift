/// A suspicion against one node, and the nodes that share it (Lifeguard's LHA-Suspicion).
struct Suspicion: Sendable {
    var startedAt: Instant
    let minSeconds: Double
    let maxSeconds: Double
    /// Confirmations that shorten the timeout from its maximum to its minimum. With 0, the minimum applies from the start.
    let confirmationsNeeded: Int
    var accusers: [NodeID]
    /// Number of our own probes that failed since the node was last heard from.
    var failures = 0
    /// True if we raised the suspicion and must spread it; false if we confirmed another node's.
    var isOwn = true
    /// Whether another node has already reached a verdict.
    var hasVerdict = false

    /// Failed probes plus confirmations, which weigh the same.
    var evidenceCount: Int { failures + min(accusers.count - 1, 3) }

    var deadline: Instant {
        guard confirmationsNeeded > 0 else { return startedAt.adding(seconds: minSeconds) }
        let confirmations = min(accusers.count - 1, confirmationsNeeded)
        let fraction = binaryLogarithm(Double(confirmations + 1)) / binaryLogarithm(Double(confirmationsNeeded + 1))
        return startedAt.adding(seconds: maxSeconds - (maxSeconds - minSeconds) * fraction)
    }

    mutating func confirm(by accuser: NodeID) {
        if accusers.count <= confirmationsNeeded, !accusers.contains(accuser) { accusers.append(accuser) }
    }
}

/// Other nodes' claims against a node that we have not confirmed. A reason to probe, not a verdict.
struct UnconfirmedSuspicion: Sendable {
    /// The peers that made the claim first hand.
    var accusers: [NodeID]
    /// The peer that first sent us the claim.
    let firstReporter: NodeID
    let since: Instant
    let expiresAt: Instant
    /// When to probe the node.
    var probeAt: Instant
    /// Whether some node has reached a verdict, rather than only a suspicion.
    var hasVerdict: Bool
}

/// Estimates the failure rate of small exchanges, which determines how much evidence one failure gives against a peer.
struct LossEstimator: Sendable {
    /// Moving average of the failure rate with live peers. A failure is counted once the peer responds again.
    private(set) var mean = LossEstimator.minimum
    /// The same average over fewer samples. The worse of the two is used to weigh a failure.
    private var quickMean = LossEstimator.minimum
    /// The latest routine exchanges, whether or not the peer recovered. The averages react slowly when a network turns bad.
    private var latest: [(peer: UInt64, failed: Bool)] = []
    private var next = 0

    static let minimum = 0.05
    private static let maximum = 0.7
    /// Number of exchanges that the average spans.
    private static let span = 64.0
    private static let quickSpan = 16.0
    private static let window = 10

    mutating func updateAverages(failed: Bool) {
        LossEstimator.move(&mean, failed, LossEstimator.span)
        LossEstimator.move(&quickMean, failed, LossEstimator.quickSpan)
    }

    private static func move(_ mean: inout Double, _ failed: Bool, _ span: Double) {
        mean += ((failed ? 1 : 0) - mean) / span
        mean = min(max(mean, minimum), 1)
    }

    mutating func recordLatest(_ peer: UInt64, failed: Bool) {
        if latest.count < LossEstimator.window {
            latest.append((peer, failed))
        } else {
            latest[next] = (peer, failed)
            next = (next + 1) % LossEstimator.window
        }
    }

    /// The evidence that one failure gives against a peer: -log2 of the accidental failure rate with other peers.
    func bits(against peer: UInt64) -> Double { -binaryLogarithm(worstRate(apartFrom: peer)) }

    /// The highest of the estimates, which is the first to show that a network has turned bad.
    func worstRate(apartFrom peer: UInt64) -> Double {
        var failures = 0
        for exchange in latest where exchange.failed && exchange.peer != peer { failures += 1 }
        // The sample is small, so overweight failures (Laplace's rule). Otherwise a network that has just turned bad would look healthy.
        let latestRate = failures == 0 ? 0 : Double(failures + 1) / Double(LossEstimator.window + 1)
        return min(max(mean, quickMean, latestRate), LossEstimator.maximum)
    }

    /// The evidence of one failure while no peer responds, when the latest exchanges say nothing about the network. At most two bits.
    var bitsInSilence: Double { min(2, -binaryLogarithm(min(max(mean, quickMean), LossEstimator.maximum))) }
}
