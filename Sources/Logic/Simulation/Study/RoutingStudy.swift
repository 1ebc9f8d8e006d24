/// Compares site selection policies on the same requests and sites.
public struct RoutingStudy: Sendable, Equatable {
    public var name: String
    public var description: String
    /// The default number of seeds to run, starting from 1.
    public var seeds = 5
    public var sites: [Sites]
    public var workload: Workload
    /// The request rate as a fraction of all sites' capacity without caching.
    public var load: Double
    /// The highest request rate as a fraction of the capacity that is up. Without it, failures and job ends overload the sites of some seeds.
    public var peakLoad: Double?
    /// The Zipf exponent of the demand across sites; 0 is uniform.
    public var skew = 0.8
    public var roundTripSeconds = 0.002...0.085
    /// The load report intervals to compare, in seconds. Each gets its own run.
    public var views: [Double]
    /// The time for a load report to reach the other sites.
    public var viewDelaySeconds = 0.0
    /// Number of measured requests. They follow a warm-up of a fifth as many.
    public var requests = 20_000
    public var deaths: Deaths?
    public var walltimes: Walltimes?
    public var placements = Placement.allCases
    public var expectations: [StudyExpectation] = []

    public init(name: String, description: String, sites: [Sites], workload: Workload, load: Double, views: [Double]) {
        self.name = name
        self.description = description
        self.sites = sites
        self.workload = workload
        self.load = load
        self.views = views
    }
}

extension RoutingStudy {
    /// A group of similar sites. Each samples its parameters from the ranges.
    public struct Sites: Sendable, Equatable {
        public var count: Int
        /// Maximum concurrent requests.
        public var slots = 4.0...64.0
        /// Seconds per token when nothing else is running.
        public var tokenSeconds = 0.015...0.04
        public var prefillTokensPerSecond = 4000.0...16_000.0
        /// The relative increase in time per token when all slots are busy: 0.5 means 50 % longer.
        public var slowdown = 0.5
        /// The KV memory that running requests share.
        public var memoryTokens = 400_000
        /// The capacity of a site's prefix cache.
        public var cacheTokens = 0.0

        public init(count: Int) { self.count = count }
    }

    /// Permanent site failures, which take down the site's node and its running requests.
    public struct Deaths: Sendable, Equatable {
        /// The fraction of all sites that fail.
        public var share: Double
        public var atSeconds: Double
        /// The interval after `atSeconds` over which the failures are spread.
        public var withinSeconds: Double
        /// Time until a request at, or sent to, a failed site is detected as lost. 0 means that connections are refused immediately.
        public var noticedAfterSeconds: Double
        /// Time until gossip has reported a failure to all nodes.
        public var knownAfterSeconds: Double

        public init(
            share: Double, atSeconds: Double, withinSeconds: Double = 60, noticedAfterSeconds: Double = 0,
            knownAfterSeconds: Double = 20
        ) {
            self.share = share
            self.atSeconds = atSeconds
            self.withinSeconds = withinSeconds
            self.noticedAfterSeconds = noticedAfterSeconds
            self.knownAfterSeconds = knownAfterSeconds
        }
    }

    /// Sites run in time-limited jobs. Requests still running at the end are aborted, and the next job starts cold.
    public struct Walltimes: Sendable, Equatable {
        /// How long a job runs.
        public var jobSeconds: ClosedRange<Double>
        /// Time from the end of a job until the next one serves requests.
        public var startSeconds: ClosedRange<Double>
        /// How long before a job ends its site announces that it is draining.
        public var drainSeconds: Double

        public init(jobSeconds: ClosedRange<Double>, startSeconds: ClosedRange<Double>, drainSeconds: Double) {
            self.jobSeconds = jobSeconds
            self.startSeconds = startSeconds
            self.drainSeconds = drainSeconds
        }
    }

    /// A site selection policy.
    ///
    /// All policies except `best` send a request once and let it queue there. All except `home` retry a request that fails before its first byte,
    /// as often as `best` does.
    public enum Placement: String, Sendable, CaseIterable {
        /// Sees all queues and caches instantly, and minimizes the sum that nodes estimate.
        case oracle
        /// The nodes' real policy: `Routing.Choice` and `Routing.AttemptPlan`, with admission control at the serving site.
        case best
        /// Sends fresh probes before each request and picks the least loaded site (Prequal, Wydrowski et al. 2024).
        case probing
        /// Weights sites by load and by the age of the load information (Dahlin 2000).
        case loadInterpretation
        /// Random, weighted by capacity.
        case random
        /// Round robin, weighted by capacity.
        case roundRobin
        /// The less loaded of two random sites (Mitzenmacher 2001), by the last gossiped load.
        case powerOfTwo
        /// The least loaded site, by the last gossiped load.
        case leastLoaded
        /// Always the entry site.
        case home
        /// The first configured site whose model is running, as FIRST chose among its clusters.
        case first

        /// Whether the policy's results depend on the load report interval.
        public var dependsOnViews: Bool {
            switch self {
            case .best, .loadInterpretation, .powerOfTwo, .leastLoaded: true
            case .oracle, .probing, .random, .roundRobin, .home, .first: false
            }
        }
    }
}

/// A metric of a site selection policy.
public enum StudyMeasure: String, Sendable, CaseIterable {
    /// Seconds until the request started running, including queueing, round trips and refusals.
    case waitMean = "wait.mean"
    case waitMedian = "wait.p50"
    case waitP99 = "wait.p99"
    /// Seconds until the first token, which also waits for prompts to be read.
    case firstTokenMean = "firstToken.mean"
    case firstTokenP99 = "firstToken.p99"
    /// Seconds until the response was complete.
    case completionMean = "completion.mean"
    case completionP99 = "completion.p99"
    /// Refusals per request.
    case refusals
    /// The fraction of responses served by another site.
    case away
    /// The fraction of prompt tokens found in the site's cache.
    case cacheHits
    /// Requests per run that failed before the first byte.
    case failures
    /// Responses per run that were interrupted.
    case interrupted

    var isPercentile: Bool {
        switch self {
        case .waitMedian, .waitP99, .firstTokenP99, .completionP99: true
        default: false
        }
    }

    public var unit: String {
        switch self {
        case .waitMean, .waitMedian, .waitP99, .firstTokenMean, .firstTokenP99, .completionMean, .completionP99: "s"
        case .refusals, .away, .cacheHits, .failures, .interrupted: ""
        }
    }
}

/// A study's expectation of a policy: a bound on a metric, or on its ratio to another policy's.
public struct StudyExpectation: Sendable, Equatable {
    public enum Bound: Sendable, Equatable {
        case atMost(Double)
        case atLeast(Double)

        func holds(_ value: Double) -> Bool {
            switch self {
            case .atMost(let maximum): value <= maximum
            case .atLeast(let minimum): value >= minimum
            }
        }
    }

    /// One row of the table.
    public struct Subject: Sendable, Hashable {
        public var placement: RoutingStudy.Placement
        public var view: Double

        public init(_ placement: RoutingStudy.Placement, view: Double) {
            self.placement = placement
            self.view = view
        }
    }

    public var of: Subject
    public var measure: StudyMeasure
    /// The baseline of the ratio; nil bounds the metric itself.
    public var against: Subject?
    public var bound: Bound

    public init(_ measure: StudyMeasure, of: Subject, against: Subject? = nil, _ bound: Bound) {
        self.of = of
        self.measure = measure
        self.against = against
        self.bound = bound
    }
}

/// One policy's results over all measured requests.
public struct StudyOutcome: Sendable, Equatable {
    /// Seconds until each answered request started running, including round trips and refusals. Ascending.
    public var waits: [Double] = []
    /// Seconds until each first token. Ascending.
    public var firstTokens: [Double] = []
    /// Seconds until each response was complete. Ascending.
    public var completions: [Double] = []
    public var refusals = 0
    /// Prompt tokens found in the site's cache, and total prompt tokens.
    public var cachedTokens = 0.0
    public var inputTokens = 0.0
    public var awayFromHome = 0
    /// Requests that failed before the first byte.
    public var failures = 0
    /// Responses that were interrupted.
    public var interrupted = 0
    /// Requests that were in flight when their entry node died, so that no node could respond.
    public var orphaned = 0

    public var answered: Int { waits.count }
    /// Every request ends in one of these ways.
    public var requests: Int { answered + failures + interrupted + orphaned }

    public subscript(measure: StudyMeasure) -> Double {
        switch measure {
        case .waitMean: mean(waits)
        case .waitMedian: value(waits, 0.5)
        case .waitP99: value(waits, 0.99)
        case .firstTokenMean: mean(firstTokens)
        case .firstTokenP99: value(firstTokens, 0.99)
        case .completionMean: mean(completions)
        case .completionP99: value(completions, 0.99)
        case .refusals: share(Double(refusals), of: Double(requests))
        case .away: share(Double(awayFromHome), of: Double(answered))
        case .cacheHits: share(cachedTokens, of: inputTokens)
        case .failures: Double(failures)
        case .interrupted: Double(interrupted)
        }
    }

    private func share(_ part: Double, of all: Double) -> Double { all > 0 ? part / all : 0 }

    private func mean(_ values: [Double]) -> Double { share(values.reduce(0, +), of: Double(values.count)) }

    private func value(_ values: [Double], _ part: Double) -> Double {
        values.isEmpty ? 0 : values[min(values.count - 1, Int(Double(values.count) * part))]
    }
}

extension RoutingStudy {
    /// Runs one policy on the sites and requests generated from a seed.
    public func run(_ placement: Placement, view: Double, seed: UInt64) -> StudyOutcome {
        var world = StudyWorld(StudyInputs(self, seed: seed), placement, view: view, seed: seed)
        return world.run()
    }
}

/// The results of all of a study's policies across seeds: means, and percentiles over the pooled requests.
public struct StudyTable: Sendable, Equatable {
    public struct Row: Sendable, Equatable {
        public var placement: RoutingStudy.Placement
        /// nil where it is the same for all views.
        public var view: Double?
        public var figures: [StudyMeasure: Double]

        public subscript(measure: StudyMeasure) -> Double { figures[measure] ?? 0 }
    }

    /// An expectation and its result.
    public struct Verdict: Sendable, Equatable {
        public var expectation: StudyExpectation
        public var measured: Double
        public var isHeld: Bool
    }

    public let study: RoutingStudy
    public let rows: [Row]

    /// - Parameter outcomes: for each of the study's runs, the outcome of each seed.
    public init(_ study: RoutingStudy, _ outcomes: [[StudyOutcome]]) {
        self.study = study
        rows = zip(study.runs, outcomes).map { run, outcomes in
            // Pool the requests. A mean of per-seed percentiles would be dominated by a seed in which just over 1 % of requests queue.
            var all = StudyOutcome()
            all.waits = outcomes.flatMap(\.waits).sorted()
            all.firstTokens = outcomes.flatMap(\.firstTokens).sorted()
            all.completions = outcomes.flatMap(\.completions).sorted()
            var figures: [StudyMeasure: Double] = [:]
            for measure in StudyMeasure.allCases {
                figures[measure] =
                    measure.isPercentile
                    ? all[measure] : outcomes.reduce(0) { $0 + $1[measure] } / Double(max(outcomes.count, 1))
            }
            return Row(placement: run.placement, view: run.view, figures: figures)
        }
    }

    public func row(_ subject: StudyExpectation.Subject) -> Row? {
        rows.first { $0.placement == subject.placement && ($0.view == nil || $0.view == subject.view) }
    }

    public var verdicts: [Verdict] {
        study.expectations.map { expectation in
            guard let of = row(expectation.of)?[expectation.measure] else {
                return Verdict(expectation: expectation, measured: .nan, isHeld: false)
            }
            var measured = of
            if let against = expectation.against {
                measured = row(against).map { Self.ratio(of, $0[expectation.measure]) } ?? .nan
            }
            return Verdict(expectation: expectation, measured: measured, isHeld: expectation.bound.holds(measured))
        }
    }

    /// The ratio of two values, with 0 / 0 defined as 1.
    public static func ratio(_ value: Double, _ base: Double) -> Double { value == base ? 1 : value / base }
}

extension RoutingStudy {
    /// A row of the table: a policy and, if it depends on one, a load report interval.
    public struct Run: Sendable, Equatable {
        public var placement: Placement
        public var view: Double?
    }

    public var runs: [Run] {
        placements.flatMap { placement in
            placement.dependsOnViews
                ? views.map { Run(placement: placement, view: $0) } : [Run(placement: placement, view: nil)]
        }
    }

    public func run(_ run: Run, seed: UInt64) -> StudyOutcome {
        self.run(run.placement, view: run.view ?? views[0], seed: seed)
    }
}
