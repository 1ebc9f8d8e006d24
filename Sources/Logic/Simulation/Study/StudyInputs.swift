import Glibc
import Gossip

/// A study's inputs, generated from a seed: sites, latencies, failures and requests. The same for every policy.
struct StudyInputs {
    /// A user's request.
    struct Request {
        /// Infinite if it is sent when another has ended.
        var arrivedAt: Double
        var entry: Int
        var input: Double
        var output: Double
        /// Leading prompt tokens shared with an earlier request of the same conversation; 0 for the first turn.
        var prefix = 0.0
        /// The conversation id; -1 for none.
        var conversation = -1
        var isCounted: Bool
        /// The request that its client sends when this one has ended.
        var next: Int?
        /// Nil for a user who sends no other.
        var user: UInt64?
        var isRow = false
        var isStream = true
    }

    /// What goes wrong at a site that keeps its model.
    enum Fault {
        /// A server does nothing for this long once it has its first request, as vLLM does while it compiles kernels.
        case slowFirstAnswer(server: Int, seconds: Double)
        case stall(server: Int, seconds: Double)
        /// A server of a pool is away for this long. At time 0, it is one that joins later.
        case outage(server: Int, seconds: Double)
        /// Another client keeps a queue at a server.
        case outsideLoad(server: Int, seconds: Double)
        /// A site's node answers nobody, so that requests to it fail.
        case siteStall(site: Int, seconds: Double)
    }

    let study: RoutingStudy
    /// A study has one at each site, which the other policies than `best` rely on.
    private(set) var servers: [StudyServer] = []
    /// One-way seconds between sites.
    private(set) var paths: [[Double]] = []
    /// The mean length of an answer.
    private(set) var meanOutput = 0.0
    /// Requests a second that each site can serve.
    private(set) var capacities: [Double] = []
    private(set) var requests: [Request] = []
    /// When each site dies; nil: never.
    private(set) var deaths: [Double?] = []
    /// When each site's jobs end, and when the next one serves.
    private(set) var jobs: [[(end: Double, start: Double)]] = []
    var faults: [(at: Double, fault: Fault)] = []
    var serversHaveMetrics = true

    var sites: Range<Int> { paths.indices }

    /// Given inputs, whose sites are all equally far apart. Requests with an arrival time come first, in its order.
    init(_ study: RoutingStudy, servers: [StudyServer], requests: [Request]) {
        self.study = study
        self.servers = servers
        self.requests = requests
        let sites = 0...(servers.map(\.site).max() ?? 0)
        paths = sites.map { from in sites.map { $0 == from ? 0 : study.roundTripSeconds.lowerBound / 2 } }
        deaths = sites.map { _ in nil }
        jobs = sites.map { _ in [] }
    }

    init(_ study: RoutingStudy, seed: UInt64) {
        self.study = study
        // Each part has its own generator, so that changing one leaves the others unchanged.
        var random = SeededGenerator(seed: mix64(seed))
        drawSites(&random)
        random = SeededGenerator(seed: mix64(seed ^ 0xdea7))
        drawDeaths(&random)
        random = SeededGenerator(seed: mix64(seed ^ 0x4e9))
        drawRequests(&random)
        random = SeededGenerator(seed: mix64(seed ^ 0x70b5))
        drawJobs(&random)
        random = SeededGenerator(seed: mix64(seed ^ 0x9ea4))
        limitLoad(&random)
    }

    private mutating func drawSites(_ random: inout SeededGenerator) {
        for group in study.sites {
            for _ in 0..<group.count {
                // Sizes are log-uniform.
                let slots = exp(
                    log(group.slots.lowerBound) + random.unit() * log(group.slots.upperBound / group.slots.lowerBound))
                servers.append(
                    StudyServer(
                        slots: max(1, Int(slots.rounded())), tokenSeconds: random.within(group.tokenSeconds),
                        prefillTokensPerSecond: random.within(group.prefillTokensPerSecond), slowdown: group.slowdown,
                        memoryTokens: group.memoryTokens, cacheTokens: group.cacheTokens))
                servers[servers.count - 1].site = servers.count - 1
            }
        }
        paths = Array(repeating: Array(repeating: 0, count: servers.count), count: servers.count)
        for a in sites {
            for b in 0..<a {
                let path = random.within(study.roundTripSeconds) / 2
                paths[a][b] = path
                paths[b][a] = path
            }
        }
    }

    private mutating func drawDeaths(_ random: inout SeededGenerator) {
        deaths = Array(repeating: nil, count: sites.count)
        guard let model = study.deaths else { return }
        let count = Int((Double(sites.count) * model.share).rounded())
        for site in random.pick(count, of: Array(sites)) {
            deaths[site] = model.atSeconds + random.unit() * model.withinSeconds
        }
    }

    private mutating func drawJobs(_ random: inout SeededGenerator) {
        jobs = Array(repeating: [], count: sites.count)
        guard let model = study.walltimes, let last = requests.last?.arrivedAt else { return }
        for site in sites {
            // The first job is already partway through.
            var end = random.within(model.jobSeconds) * random.unit()
            while end < last {
                let start = end + random.within(model.startSeconds)
                jobs[site].append((end, start))
                end = start + random.within(model.jobSeconds)
            }
        }
    }

    private mutating func drawRequests(_ random: inout SeededGenerator) {
        let total = study.requests + study.requests / 5
        // 1. Sample the request sizes, which determine the capacities.
        var lengths: [(input: Double, output: Double)] = []
        for _ in 0..<total {
            lengths.append((study.workload.input.draw(&random), study.workload.output.draw(&random)))
        }
        let input = lengths.reduce(0) { $0 + $1.input } / Double(total)
        let output = lengths.reduce(0) { $0 + $1.output } / Double(total)
        meanOutput = output
        capacities = servers.map { $0.capacity(input: input, output: output) }
        // 2. Sample arrival times and entry sites. A site's demand is independent of its size.
        var weights = sites.map { 1 / pow(Double($0 + 1), study.skew) }
        weights.shuffle(using: &random)
        let rate = capacities.reduce(0, +) * study.load / weights.reduce(0, +)
        var arrivals = Arrivals(rates: weights.map { $0 * rate }, bursts: study.workload.bursts, &random)
        var conversations = Conversations(study.workload.prefixes)
        for index in 0..<total {
            let (at, site) = arrivals.next(&random)
            var request = Request(
                arrivedAt: at, entry: site, input: lengths[index].input, output: lengths[index].output,
                isCounted: index >= study.requests / 5)
            conversations.assign(&request, &random)
            request.entry = entry(request.entry, at, &random)
            requests.append(request)
        }
    }

    /// Thins out the arrivals while so many sites are down that the others would exceed `peakLoad`.
    private mutating func limitLoad(_ random: inout SeededGenerator) {
        guard let peakLoad = study.peakLoad else { return }
        let rate = capacities.reduce(0, +) * study.load
        // For each site, the gaps between its jobs that are not over yet.
        var gaps = jobs.map { $0[...] }
        requests = requests.filter { request in
            var availableCapacity = 0.0
            for site in sites where !isDead(site, at: request.arrivedAt) {
                gaps[site] = gaps[site].drop { $0.start <= request.arrivedAt }
                if let gap = gaps[site].first, gap.end <= request.arrivedAt { continue }
                availableCapacity += capacities[site]
            }
            return random.unit() * rate < peakLoad * availableCapacity
        }
    }

    private func isDead(_ site: Int, at time: Double) -> Bool { deaths[site].map { $0 <= time } ?? false }

    /// Users whose own node is dead enter through another site's node.
    private func entry(_ site: Int, _ at: Double, _ random: inout SeededGenerator) -> Int {
        guard isDead(site, at: at) else { return site }
        let alive = sites.filter { !isDead($0, at: at) }
        return alive.isEmpty ? site : alive[Int.random(in: alive.indices, using: &random)]
    }
}

extension SeededGenerator {
    mutating func within(_ range: ClosedRange<Double>) -> Double {
        range.lowerBound + (range.upperBound - range.lowerBound) * unit()
    }
}
