import Gossip

/// Turns samples of the number of requests in flight into the mean and the variance that a node publishes.
package struct DemandGauge: Sendable {
    private var mean = 0.0
    private var variance = 0.0
    /// The part of the mean that is known not to be a queue, and the slots at the latest sample.
    private var served = 0.0
    private var slots = 0.0
    /// An earlier sample, and its age.
    private var earlier = (requests: 0.0, seconds: 0.0)

    private static let meanSeconds = 45.0
    private static let varianceSeconds = 300.0
    /// The variance comes from the differences between samples this far apart, in which a slow rise or fall hardly shows.
    private static let lagSeconds = 10.0

    package init() {}

    /// - Parameters:
    ///   - slots: those that answer, at all sites that may run the requests. A longer queue than they could explain says nothing more.
    ///   - seconds: the time since the last sample.
    package mutating func observe(requests: Double, slots: Int, seconds: Double) {
        self.slots = Double(slots)
        let requests = min(requests, max(Thresholds.maxFederationScaleUpRate * self.slots, served, 1))
        mean += (requests - mean) * min(seconds / Self.meanSeconds, 1)
        served = min(mean, requests < self.slots ? self.slots : served)
        earlier.seconds += seconds
        guard earlier.seconds >= Self.lagSeconds else { return }
        let step = requests - earlier.requests
        variance += (step * step / 2 - variance) * min(earlier.seconds / Self.varianceSeconds, 1)
        earlier = (requests, 0)
    }

    /// The numbers are rounded, so that an idle node has nothing new to publish.
    package func write(to demand: inout ModelDemand) {
        demand.mean = (mean * 10).rounded() / 10
        demand.variance = demand.mean > 0 ? (variance * 10).rounded() / 10 : 0
        demand.meanBeforeLoss = served.rounded() > slots ? served.rounded() : nil
    }
}
