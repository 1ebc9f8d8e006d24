import Gossip

/// Days of a federation with many models and few GPUs: in shared jobs, with a job for each model, and with plain swapping at each site.
///
/// The nodes' own planners and placement take part. Routing, schedulers and servers are stand-ins: docs/internals/simulation.md.
package struct SharingStudy: Sendable, Equatable {
    package enum Policy: String, CaseIterable, Sendable {
        case sharedJobs, jobPerModel, leastRecentlyUsed
    }

    package enum Measure: String, CaseIterable, Sendable {
        case nodeHours, loads
        case waitMean = "wait.mean"
        case waitP95 = "wait.p95"
        case waitP99 = "wait.p99"
    }

    package typealias Expectation = PolicyLimit<Measure, Policy>

    package struct Outcome: Sendable {
        package var nodeHours = 0.0
        package var loads = 0
        package var requests = 0
        /// The seconds of each request that has waited for a server.
        var waits: [Float] = []

        package init() {}

        package mutating func add(_ other: Outcome) {
            nodeHours += other.nodeHours
            loads += other.loads
            requests += other.requests
            waits += other.waits
        }

        package var meanWaitSeconds: Double { waits.reduce(0) { $0 + Double($1) } / Double(max(requests, 1)) }

        /// The wait that this percentage of all requests does not exceed.
        package func waitSeconds(percentile: Int) -> Double {
            let longer = requests * (100 - percentile) / 100
            return waits.count > longer ? Double(waits.sorted(by: >)[longer]) : 0
        }
    }

    struct Request {
        let model: Int
        let at: Double
        let site: Int
        let seconds: Double
    }

    /// Its sites, models and traffic. A site's `maxServers` is its most shared jobs.
    package var federation: ScalingStudy
    package var gpusPerJob = 8
    /// The GPUs of the models, from the most popular on. The list is repeated.
    package var sizes: [Double] = [1]
    /// Beyond those that hold for every such study.
    package var expectations: [Expectation] = []

    static let tickSeconds = 5.0

    package init(_ federation: ScalingStudy) { self.federation = federation }

    func gpus(of model: Int) -> Double { sizes[model % sizes.count] }

    package func run(_ policy: Policy, seed: UInt64) -> Outcome {
        let seeds = (0..<federation.models).map { mix64(seed) ^ UInt64($0) }
        let traffic = seeds.enumerated().map { ScalingTraffic.requests(of: federation, model: $0, seed: $1) }
        let requests = traffic.enumerated()
            .flatMap { model, requests in
                requests.map { Request(model: model, at: $0.at, site: $0.site, seconds: $0.seconds) }
            }
            .sorted { $0.at < $1.at }
        var outcome = Outcome()
        switch policy {
        case .sharedJobs:
            var world = SharingWorld(self, seed: seed)
            outcome = world.run(requests)
        case .jobPerModel:
            for (requests, seed) in zip(traffic, seeds) {
                var world = ScalingWorld(federation, rule: nil, isRouted: true, seed: seed)
                let result = world.run(requests)
                outcome.nodeHours += result.nodeHours
                outcome.loads += result.starts
                outcome.waits += result.waits
            }
        case .leastRecentlyUsed:
            for site in federation.sites.indices {
                var swapper = PlainSwapper(self, site: site, seed: seed)
                outcome.add(swapper.run(requests.filter { $0.site == site }))
            }
        }
        outcome.requests = requests.count { $0.at >= 0 }
        return outcome
    }
}
