import Dispatching
import Gossip
import Selection

/// One run of some requests through some sites, by one policy. With `best`, each site runs a node's `Choice` and `Dispatcher`.
struct StudyWorld {
    /// The progress of one request.
    struct RequestProgress {
        var arrivedAt = 0.0
        var lane = Lane.light
        var attempts = AttemptPlan()
        var moves = 0
        /// When its current attempt began, and when that got its slot.
        var sentAt = 0.0
        var startedAt = 0.0
        /// How long it had a slot at sites that it has left. That is no wait for one.
        var earlierSlotSeconds = 0.0
        var firstTokenAt = 0.0
        var cachedTokens = 0.0
        /// Set while the nodes' own policy places the request: its prompt, and that as the entry node and the serving node track it.
        var prompt: PromptPrefixes?
        var atEntry: TrackedPrompt?
        var atServer: TrackedPrompt?
        var ticket: Dispatcher.Ticket = -1
        /// Whether it has found all slots taken.
        var awaitsSlot = false
        /// The first byte has reached the entry.
        var isAnswered = false
        var isFinished = false
    }

    /// A site's node.
    struct Site {
        /// Its state as all nodes know it.
        var status = StudySiteStatus.running
        var servers: [Int]
        var dispatcher: Dispatcher
        var requests: [Dispatcher.Ticket: Int] = [:]
        var heavyUsers = HeavyUsers()
        var isTicking = false
        /// It answers nobody until this time.
        var stalledUntil = 0.0
    }

    let placement: RoutingStudy.Placement
    /// Seconds between two reports of a site.
    let view: Double
    let inputs: StudyInputs
    var sites: [Site]
    var servers: [StudyServer]
    /// What each server's node knows of its cache.
    let caches: [CacheTracker]
    var requestProgress: [RequestProgress]
    var eventQueue = Heap<StudyEvent>()
    var eventCount = 0
    var now = 0.0
    /// Used only for site selection.
    var random: SeededGenerator
    /// Number of requests in transit to each site, and their prompt tokens.
    var inTransit: [Int]
    var tokensInTransit: [Double]
    var unfinishedCount: Int
    /// Each site's current weight for `roundRobin`.
    var roundRobinWeights: [Double]
    /// Each entry node's view of each site's load.
    var views: [[LiveLoad]] = []
    var candidates: [[Candidate]] = []
    /// The nodes share one table, in which each sees only its own entries.
    let prefixes: PrefixIndex
    let choice = Choice()
    var policy = RoutingPolicy.best
    var outcome = StudyOutcome()
    /// Nil unless somebody reads them.
    var notes: [StudyNote]?

    var study: RoutingStudy { inputs.study }

    init(_ inputs: StudyInputs, _ placement: RoutingStudy.Placement, view: Double, seed: UInt64) {
        self.inputs = inputs
        self.placement = placement
        self.view = view
        var settings = Dispatcher.Settings()
        settings.queueLimit = inputs.requests.count
        sites = inputs.sites.map { site in
            let servers = inputs.servers.indices.filter { inputs.servers[$0].site == site }
            return Site(servers: servers, dispatcher: Dispatcher(slots: 0, settings: settings))
        }
        servers = inputs.servers
        caches = servers.map { _ in CacheTracker() }
        requestProgress = Array(repeating: RequestProgress(), count: inputs.requests.count)
        inTransit = Array(repeating: 0, count: sites.count)
        tokensInTransit = Array(repeating: 0, count: sites.count)
        prefixes = PrefixIndex(secret: mix64(seed ^ 0x1de8))
        unfinishedCount = requestProgress.count
        roundRobinWeights = Array(repeating: 0, count: sites.count)
        random = SeededGenerator(seed: mix64(seed ^ 0x5157))
        prepareViews()
        prepareEventQueue(seed)
    }

    private mutating func prepareViews() {
        for server in servers.indices { offer(server) }
        for entry in sites.indices {
            views.append(sites.map { _ in LiveLoad() })
            candidates.append([])
            for site in sites.indices {
                if site != entry { views[entry][site].setRoundTrip(seconds: 2 * inputs.paths[entry][site]) }
                candidates[entry].append(candidate(site, for: entry))
            }
            updateOwnLoad(entry)
        }
        for site in sites.indices { publishJobEnd(of: site) }
    }

    private mutating func prepareEventQueue(_ seed: UInt64) {
        var random = SeededGenerator(seed: mix64(seed ^ 0x71e3))
        for site in sites.indices {
            schedule(.report(site: site), at: random.unit() * view)
            if placement == .best { schedule(.check(site: site), at: 0) }
            if let at = inputs.deaths[site] { schedule(.death(site: site), at: at) }
            for job in inputs.jobs[site] {
                if let drain = study.walltimes?.drainSeconds, drain > 0 {
                    schedule(.statusKnown(site: site, .draining), at: max(job.end - drain, 0))
                }
                schedule(.jobEnd(site: site), at: job.end)
                schedule(.jobStart(site: site), at: job.start)
            }
        }
        for index in inputs.faults.indices { schedule(.fault(index), at: inputs.faults[index].at) }
        if let first = inputs.requests.first { schedule(.arrival, at: first.arrivedAt, request: 0) }
    }

    mutating func schedule(_ kind: StudyEvent.Kind, at: Double, request: Int = -1) {
        eventQueue.push(StudyEvent(at: at, order: eventCount, kind: kind, request: request))
        eventCount += 1
    }

    mutating func run() -> StudyOutcome {
        while advance() {}
        outcome.waits.sort()
        outcome.firstTokens.sort()
        outcome.completions.sort()
        return outcome
    }

    /// Handles one event.
    ///
    /// - Returns: false if all requests have ended.
    mutating func advance() -> Bool {
        guard unfinishedCount > 0, let next = eventQueue.pop() else { return false }
        now = next.at
        switch next.kind {
        case .arrival: arrive(next.request)
        case .reach(let site, let queues): reach(next.request, site, queues: queues)
        case .refusal(let site, let load, let hasMoved): refused(next.request, by: site, load, hasMoved: hasMoved)
        case .head(let site, let load): receivedHead(next.request, from: site, load)
        case .step(let server, let serial): step(server, serial: serial)
        case .end(let site): ended(next.request, at: site)
        case .requestLost(let site, let isUnreached): handleLoss(next.request, at: site, isUnreached: isUnreached)
        case .check(let site): check(site)
        case .tick(let site): tick(site)
        case .fault(let index): begin(inputs.faults[index].fault)
        case .serverStart(let server): restart(server)
        case .report(let site): report(site)
        case .loadReceived(let site, let load): for entry in sites.indices where entry != site { apply(load, entry, site) }
        case .probe(let site, let entry): answerProbe(of: entry, at: site)
        case .probeAnswer(let site, let entry, let load):
            views[entry][site].probeAnswered(
                slots: load.slots, running: load.running, waiting: load.waiting, now: routerTime(load.at))
            apply(load, entry, site)
        case .death(let site): die(site)
        case .jobEnd(let site): endJob(site)
        case .jobStart(let site): startJob(site)
        case .statusKnown(let site, let status): publishStatus(site, status)
        }
        return true
    }

    /// Converts seconds to the router's clock. Avoids 0, which means "never" there.
    func routerTime(_ seconds: Double) -> UInt64 { 1_000_000_000 + UInt64(seconds * 1e9) }
}
