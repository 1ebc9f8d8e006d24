import Gossip

/// Days of a federation whose servers are jobs, under several ways to decide how many run where.
///
/// The nodes' own planner and reserve take part. Gossip, routing and schedulers are stand-ins: docs/internals/simulation.md.
package struct ScalingStudy: Sendable, Equatable {
    package struct Site: Sendable, Equatable {
        package var name: String
        package var utcOffsetHours = 0.0
        /// The mean number of its users' requests in flight at the height of its day, over all models.
        package var peak = 0.0
        /// The most servers of one model.
        package var maxServers = 8
        package var queueSeconds = 60.0...600.0
        package var loadSeconds = 240.0...300.0

        package init(name: String) { self.name = name }
    }

    /// Something that happens to one site. Hours count from the beginning of the measurement, which is midnight in UTC.
    package struct Incident: Sendable, Equatable {
        let site: Int
        let hours: ClosedRange<Double>
        /// For a rush, the requests in flight that it adds.
        package let requests: Double

        package init(site: Int, hours: ClosedRange<Double>, requests: Double) {
            (self.site, self.hours, self.requests) = (site, hours, requests)
        }

        func contains(_ seconds: Double) -> Bool { hours.contains(seconds / 3600) }
    }

    package enum Policy: String, CaseIterable, Sendable {
        case mesh
        /// FIRST's rule at each site, which serves only its own users.
        case firstAlone, firstAloneBest
        /// The same rule, with requests going to any site that has room.
        case firstRouted, firstRoutedBest
        case oracle
    }

    package enum Measure: String, CaseIterable, Sendable {
        case nodeHours
        case waitP99 = "wait.p99"
        case waitMean = "wait.mean"
    }

    package typealias Expectation = PolicyLimit<Measure, Policy>

    package var name: String
    package var sites: [Site]
    package var hours = 24.0
    package var slots = 16
    /// The nth model gets 1/n of the first one's requests.
    package var models = 1
    /// The demand from 20:00 to 06:00, as a share of the peak.
    package var night = 0.1
    package var rush: Incident?
    package var partition: Incident?
    package var maintenance: Incident?
    /// Recorded requests that give sizes and gaps. Without them, arrivals are Poisson.
    package var trace: [TracedRequest] = []
    package var expectations: [Expectation] = []

    /// The time before the measurement in which servers get going.
    static let warmUpSeconds = 4 * 3600.0

    package init(name: String, sites: [Site]) { (self.name, self.sites) = (name, sites) }

    /// Runs one model under the mesh's planner, the oracle, and every setting of FIRST's rule.
    package func run(model: Int, seed: UInt64) -> ScalingResults {
        let seed = mix64(seed) ^ UInt64(model)
        let requests = ScalingTraffic.requests(of: self, model: model, seed: seed)
        func outcome(_ rule: FirstRule.Settings?, isRouted: Bool) -> ScalingOutcome {
            var world = ScalingWorld(self, rule: rule, isRouted: isRouted, seed: seed)
            return world.run(requests)
        }
        return ScalingResults(
            mesh: outcome(nil, isRouted: true), oracle: oracle(requests),
            alone: FirstRule.Settings.all.map { outcome($0, isRouted: false) },
            routed: FirstRule.Settings.all.map { outcome($0, isRouted: true) })
    }

    /// A central planner that knows the future, never waits in a scheduler's queue, and has no limits. It chooses the servers of each five
    /// minutes so that 99 % of all requests find a slot at once. It pays for loading, unless staying is cheaper.
    private func oracle(_ requests: [ScalingTraffic.Request]) -> ScalingOutcome {
        let (step, load) = (300.0, sites.map(\.loadSeconds.lowerBound).min() ?? 0)
        // For each period and number of servers, the requests that would find no slot.
        var blocked = [[Int]](repeating: [], count: Int((hours * 3600 / step).rounded(.up)))
        var ends = Heap<Double>()
        for request in requests {
            while let end = ends.first, end <= request.at { _ = ends.pop() }
            ends.push(request.at + request.seconds)
            guard request.at >= 0 else { continue }
            let (period, servers) = (Int(request.at / step), (ends.count + slots - 1) / slots)
            blocked[period] += repeatElement(0, count: max(servers + 1 - blocked[period].count, 0))
            for count in 0..<servers { blocked[period][count] += 1 }
        }
        var needed = blocked.map { max($0.count - 1, 0) }
        var allowance = blocked.reduce(0) { $0 + ($1.first ?? 0) } / 100
        func cost(_ period: Int) -> Int { blocked[period][needed[period] - 1] - blocked[period][needed[period]] }
        while let period = needed.indices.filter({ needed[$0] > 1 }).min(by: { cost($0) < cost($1) }),
            cost(period) <= allowance
        {
            allowance -= cost(period)
            needed[period] -= 1
        }
        var outcome = ScalingOutcome()
        for server in 0..<(needed.max() ?? 0) {
            var last = -1
            for index in needed.indices where needed[index] > server {
                outcome.nodeHours += (step + min(Double(index - last - 1) * step, load)) / 3600
                last = index
            }
        }
        return outcome
    }
}

/// What one policy has cost, and what its users have waited.
package struct ScalingOutcome: Sendable {
    package var nodeHours = 0.0
    package var requests = 0
    package var starts = 0
    /// The seconds of each request that has waited for a slot.
    var waits: [Float] = []

    mutating func add(_ other: ScalingOutcome) {
        (nodeHours, requests, starts) = (nodeHours + other.nodeHours, requests + other.requests, starts + other.starts)
        waits += other.waits
    }

    package subscript(measure: ScalingStudy.Measure) -> Double {
        switch measure {
        case .nodeHours: nodeHours
        case .waitMean: waits.reduce(0) { $0 + Double($1) } / Double(max(requests, 1))
        case .waitP99: waits.count > requests / 100 ? Double(waits.sorted(by: >)[requests / 100]) : 0
        }
    }
}

/// The outcomes of all policies, summed over models and seeds.
package struct ScalingResults: Sendable {
    var mesh: ScalingOutcome
    var oracle: ScalingOutcome
    /// In the order of `FirstRule.Settings.all`.
    var alone: [ScalingOutcome]
    var routed: [ScalingOutcome]

    package struct Row: Sendable {
        package let policy: ScalingStudy.Policy
        /// Those of FIRST's rule.
        package let settings: String?
        package let outcome: ScalingOutcome
    }

    package mutating func add(_ other: ScalingResults) {
        mesh.add(other.mesh)
        oracle.add(other.oracle)
        for index in alone.indices {
            alone[index].add(other.alone[index])
            routed[index].add(other.routed[index])
        }
    }

    /// FIRST's best settings are chosen afterwards: the cheapest whose p99 wait is no longer than with its own, or than the mesh's.
    package var rows: [Row] {
        func rows(_ outcomes: [ScalingOutcome], _ usual: ScalingStudy.Policy, _ best: ScalingStudy.Policy) -> [Row] {
            let limit = max(outcomes[0][.waitP99], mesh[.waitP99])
            let cheapest = outcomes.indices.sorted { outcomes[$0].nodeHours < outcomes[$1].nodeHours }
                .first { outcomes[$0][.waitP99] <= limit }
            return [(usual, 0), (best, cheapest ?? 0)].map {
                Row(policy: $0, settings: FirstRule.Settings.all[$1].description, outcome: outcomes[$1])
            }
        }
        return [Row(policy: .mesh, settings: nil, outcome: mesh)] + rows(alone, .firstAlone, .firstAloneBest)
            + rows(routed, .firstRouted, .firstRoutedBest) + [Row(policy: .oracle, settings: nil, outcome: oracle)]
    }
}
