import Dispatching
import Gossip
import Selection

/// One run of a study: sites and requests generated from a seed, and one selection policy.
struct StudyWorld {
    /// The progress of one request.
    struct RequestProgress {
        var attempts = AttemptPlan()
        var startedAt = 0.0
        var firstTokenAt = 0.0
        var cachedTokens = 0.0
        /// Set while the nodes' own policy places the request: its prompt, and that as the entry node and the serving node track it.
        var prompt: PromptPrefixes?
        var atEntry: TrackedPrompt?
        var atSite: TrackedPrompt?
        var ticket: Dispatcher.Ticket = -1
        /// Whether it has found all slots taken.
        var awaitsSlot = false
        /// The first byte has reached the entry.
        var isAnswered = false
        var isFinished = false
    }

    let study: RoutingStudy
    let placement: RoutingStudy.Placement
    /// Seconds between two reports of a site.
    let view: Double
    let inputs: StudyInputs
    var sites: [InferenceSite]
    /// Each site's dispatcher, and the requests of its tickets. Other policies send requests straight to the servers.
    var dispatchers: [(dispatcher: Dispatcher, requests: [Dispatcher.Ticket: Int])] = []
    var requestProgress: [RequestProgress]
    var eventQueue = Heap<StudyEvent>()
    var eventCount = 0
    var now = 0.0
    /// Used only for site selection.
    var random: SeededGenerator
    /// For each site, the serial number of its latest scheduled step.
    var stepSerials: [Int]
    /// Number of requests in transit to each site, and their prompt tokens.
    var inTransit: [Int]
    var tokensInTransit: [Double]
    var unfinishedCount: Int
    /// Each site's current weight for `roundRobin`.
    var roundRobinWeights: [Double]
    /// The site statuses known to all nodes.
    var statuses: [StudySiteStatus]
    /// Each entry node's view of each site's load.
    var views: [[LiveLoad]] = []
    var candidates: [[Candidate]] = []
    /// The nodes share one table, in which each sees only its own entries.
    let prefixes: PrefixIndex
    let choice = Choice()
    var outcome = StudyOutcome()

    init(_ study: RoutingStudy, _ placement: RoutingStudy.Placement, view: Double, seed: UInt64) {
        self.study = study
        self.placement = placement
        self.view = view
        inputs = StudyInputs(study, seed: seed)
        sites = inputs.sites
        requestProgress = Array(repeating: RequestProgress(), count: inputs.requests.count)
        stepSerials = Array(repeating: 0, count: sites.count)
        inTransit = Array(repeating: 0, count: sites.count)
        tokensInTransit = Array(repeating: 0, count: sites.count)
        prefixes = PrefixIndex(secret: mix64(seed ^ 0x1de8))
        unfinishedCount = requestProgress.count
        roundRobinWeights = Array(repeating: 0, count: sites.count)
        statuses = Array(repeating: .running, count: sites.count)
        random = SeededGenerator(seed: mix64(seed ^ 0x5157))
        prepareViews()
        prepareEventQueue(seed)
    }

    private mutating func prepareViews() {
        for entry in sites.indices {
            views.append(sites.map { _ in LiveLoad() })
            candidates.append([])
            for site in sites.indices {
                if site != entry { views[entry][site].setRoundTrip(seconds: 2 * inputs.paths[entry][site]) }
                candidates[entry].append(candidate(site, for: entry))
            }
            if placement == .best { addDispatcher(at: entry) }
            updateOwnLoad(entry)
        }
        for site in sites.indices { publishJobEnd(of: site) }
    }

    private mutating func prepareEventQueue(_ seed: UInt64) {
        var random = SeededGenerator(seed: mix64(seed ^ 0x71e3))
        for site in sites.indices {
            schedule(.report(site: site), at: random.unit() * view)
            if let at = inputs.deaths[site] { schedule(.death(site: site), at: at) }
            for job in inputs.jobs[site] {
                if let drain = study.walltimes?.drainSeconds, drain > 0 {
                    schedule(.statusKnown(site: site, .draining), at: max(job.end - drain, 0))
                }
                schedule(.jobEnd(site: site), at: job.end)
                schedule(.jobStart(site: site), at: job.start)
            }
        }
        if let first = inputs.requests.first { schedule(.arrival, at: first.arrivedAt, request: 0) }
    }

    mutating func schedule(_ kind: StudyEvent.Kind, at: Double, request: Int = -1) {
        eventQueue.push(StudyEvent(at: at, order: eventCount, kind: kind, request: request))
        eventCount += 1
    }

    mutating func run() -> StudyOutcome {
        while unfinishedCount > 0, let next = eventQueue.pop() {
            now = next.at
            switch next.kind {
            case .arrival: arrive(next.request)
            case .reach(let site, let queues): reach(next.request, site, queues: queues)
            case .refusal(let site, let load): refused(next.request, by: site, load)
            case .head(let site, let load): receivedHead(next.request, from: site, load)
            case .step(let site, let serial): step(site, serial: serial)
            case .end(let site): ended(next.request, at: site)
            case .requestLost(let site, let isUnreached): handleLoss(next.request, at: site, isUnreached: isUnreached)
            case .report(let site): report(site)
            case .loadReceived(let site, let load): loadReceived(site, load)
            case .probe(let site, let entry): answerProbe(of: entry, at: site)
            case .probeAnswer(let site, let entry, let load):
                views[entry][site].probeAnswered(
                    slots: load.slots, running: load.running, waiting: load.waiting, now: routerTime(load.at))
                if let work = load.work { views[entry][site].update(work, now: routerTime(now)) }
            case .death(let site): die(site)
            case .jobEnd(let site): endJob(site)
            case .jobStart(let site): startJob(site)
            case .statusKnown(let site, let status): publishStatus(site, status)
            }
        }
        outcome.waits.sort()
        outcome.firstTokens.sort()
        outcome.completions.sort()
        return outcome
    }

    /// Converts seconds to the router's clock. Avoids 0, which means "never" there.
    func routerTime(_ seconds: Double) -> UInt64 { 1_000_000_000 + UInt64(seconds * 1e9) }
}

/// Event handling at a request's entry node.
extension StudyWorld {
    mutating func arrive(_ request: Int) {
        if request + 1 < requestProgress.count {
            schedule(.arrival, at: inputs.requests[request + 1].arrivedAt, request: request + 1)
        }
        if placement == .best { requestProgress[request].prompt = prompt(of: request) }
        choose(request)
    }

    /// Sends a request to a site, which may be the entry itself.
    mutating func send(_ request: Int, to site: Int, queues: Bool) {
        let entry = inputs.requests[request].entry
        if site != entry {
            views[entry][site].recordStart(now: routerTime(now))
            let prompt = requestProgress[request].prompt.map(views[entry][site].cache.begin)
            views[entry][site].addPrompt(newTokens: prompt?.newTokens ?? 0)
            requestProgress[request].atEntry = prompt
        }
        inTransit[site] += 1
        tokensInTransit[site] += inputs.requests[request].input
        schedule(.reach(site: site, queues: queues), at: now + inputs.paths[entry][site], request: request)
    }

    /// Fails a request that has no site left to try.
    mutating func fail(_ request: Int) {
        finish(request)
        if inputs.requests[request].isCounted { outcome.failures += 1 }
    }

    mutating func finish(_ request: Int) {
        requestProgress[request].isFinished = true
        requestProgress[request].prompt = nil
        unfinishedCount -= 1
    }

    mutating func refused(_ request: Int, by site: Int, _ load: StudyLoad) {
        guard !requestProgress[request].isFinished else { return }
        let entry = inputs.requests[request].entry
        if inputs.requests[request].isCounted { outcome.refusals += 1 }
        if site != entry {
            applyAttachedLoad(entry, site, load)
            requestProgress[request].atEntry.take()?.end()
            views[entry][site].ended(reported: false)
            views[entry][site].refused(now: routerTime(now))
        }
        requestProgress[request].attempts.refused(site)
        choose(request)
    }

    mutating func receivedHead(_ request: Int, from site: Int, _ load: StudyLoad) {
        guard !requestProgress[request].isFinished else { return }
        let entry = inputs.requests[request].entry
        requestProgress[request].isAnswered = true
        requestProgress[request].atEntry?.wasRead = true
        guard site != entry else { return }
        applyAttachedLoad(entry, site, load)
        views[entry][site].succeeded(now: routerTime(now))
    }

    mutating func ended(_ request: Int, at site: Int) {
        guard !requestProgress[request].isFinished else { return }
        let details = inputs.requests[request]
        if site != details.entry { views[details.entry][site].ended(reported: requestProgress[request].isAnswered) }
        if let prompt = requestProgress[request].atEntry.take() { end(prompt, of: request) }
        finish(request)
        guard details.isCounted else { return }
        outcome.waits.append(requestProgress[request].startedAt + inputs.paths[details.entry][site] - details.arrivedAt)
        outcome.firstTokens.append(
            requestProgress[request].firstTokenAt + inputs.paths[details.entry][site] - details.arrivedAt)
        outcome.completions.append(now - details.arrivedAt)
        if site != details.entry { outcome.awayFromHome += 1 }
    }

    /// Before the first byte, retries at another site. After it, the response counts as interrupted.
    mutating func handleLoss(_ request: Int, at site: Int, isUnreached: Bool) {
        guard !requestProgress[request].isFinished else { return }
        let entry = inputs.requests[request].entry
        if site != entry {
            requestProgress[request].atEntry.take()?.end()
            views[entry][site].ended(reported: requestProgress[request].isAnswered)
            views[entry][site].failed(now: routerTime(now))
        }
        if requestProgress[request].isAnswered {
            finish(request)
            if inputs.requests[request].isCounted { outcome.interrupted += 1 }
        } else {
            requestProgress[request].attempts.failed(site, isUnreached: isUnreached)
            choose(request)
        }
    }

    // MARK: - Views

    mutating func report(_ site: Int) {
        if !sites[site].isDown { schedule(.loadReceived(site: site, load(of: site)), at: now + study.viewDelaySeconds) }
        schedule(.report(site: site), at: now + view)
    }

    mutating func loadReceived(_ site: Int, _ load: StudyLoad) {
        for entry in sites.indices where entry != site {
            if let work = load.work { views[entry][site].update(work, now: routerTime(now)) }
            views[entry][site].update(
                slots: load.slots, running: load.running, waiting: load.waiting, now: routerTime(load.at))
        }
    }

    /// Responses and refusals carry the site's load. Only the nodes' real policy uses it.
    private func applyAttachedLoad(_ entry: Int, _ site: Int, _ load: StudyLoad) {
        guard placement == .best else { return }
        if let work = load.work { views[entry][site].update(work, now: routerTime(now)) }
        views[entry][site].update(slots: load.slots, running: load.running, waiting: load.waiting, now: routerTime(load.at))
    }

    /// Makes a site's status known to all nodes.
    mutating func publishStatus(_ site: Int, _ status: StudySiteStatus) {
        guard statuses[site] != .dead else { return }
        if status == .draining, sites[site].isDown { return }
        statuses[site] = status
        for entry in sites.indices {
            candidates[entry][site] = candidate(site, for: entry)
            if status == .starting { views[entry][site].cache.forget() }
        }
        publishJobEnd(of: site)
    }

    /// Publishes the end time of a site's job, which is known from its start.
    func publishJobEnd(of site: Int) {
        let end = inputs.jobs[site].first { $0.end > now }?.end
        let speed = 1 / sites[site].tokenSeconds(running: sites[site].slots)
        for entry in sites.indices {
            views[entry][site].learn(walltimeEnds: end.map { routerTime($0) }, tokensPerSecond: speed)
        }
    }

    /// What a node knows of a request from its head and body.
    func needs(of request: Int) -> RequestNeeds {
        var needs = RequestNeeds(model: Self.model)
        needs.promptTokens = Int(inputs.requests[request].input)
        needs.answerTokens = Self.defaultOutputTokens
        return needs
    }

    /// A stand-in for the prompt's text: a block for each 256 tokens. All turns of a conversation have the same, so nodes overestimate their hits.
    private func prompt(of request: Int) -> PromptPrefixes {
        let details = inputs.requests[request]
        var builder = PromptPrefixes.Builder(for: prefixes)
        for _ in 0..<(details.conversation < 0 ? 0 : Int(details.input / Self.blockTokens)) {
            withUnsafeBytes(of: details.conversation) { builder.append($0) }
        }
        return PromptPrefixes(builder, tokens: Int(details.input))
    }

    private static let blockTokens = 256.0

    private func end(_ prompt: TrackedPrompt, of request: Int) {
        prompt.end(
            promptTokens: Int(inputs.requests[request].input), cachedTokens: Int(requestProgress[request].cachedTokens))
    }

    /// The response length that nodes assume if a request sets no limit.
    private static let defaultOutputTokens = 512

    func candidate(_ site: Int, for entry: Int) -> Candidate {
        let status = statuses[site]
        return Candidate(
            node: NodeID(site: "s\(site)", node: "n1"), isLocal: site == entry,
            nodeState: status == .dead ? .dead : .alive, isDraining: status == .draining,
            variant: Variant(id: Self.model, state: status == .starting ? .starting : .running, backend: "simulated"),
            load: views[entry][site])
    }

    static let model = "model"

    // MARK: Event handling at a serving site

    func load(of site: Int) -> StudyLoad {
        let counts = counts(at: site)
        let work = placement == .best ? dispatchers[site].dispatcher.workReport : nil
        return StudyLoad(slots: sites[site].slots, running: counts.running, waiting: counts.waiting, work: work, at: now)
    }

    private func counts(at site: Int) -> (running: Int, waiting: Int) {
        guard placement == .best else { return (sites[site].runningCount, sites[site].waitingCount) }
        return (dispatchers[site].dispatcher.running, dispatchers[site].dispatcher.queued)
    }

    mutating func answerProbe(of entry: Int, at site: Int) {
        guard !sites[site].isDown else { return }
        schedule(.probeAnswer(site: site, entry: entry, load(of: site)), at: now + inputs.paths[entry][site])
    }

    mutating func reach(_ request: Int, _ site: Int, queues: Bool) {
        let path = inputs.paths[inputs.requests[request].entry][site]
        inTransit[site] -= 1
        tokensInTransit[site] -= inputs.requests[request].input
        let counts = counts(at: site)
        let hasSlot = counts.running + counts.waiting < sites[site].slots
        guard !sites[site].isDown else { return lose(request, at: site, onArrival: true) }
        guard hasSlot || queues else {
            return schedule(.refusal(site: site, load(of: site)), at: now + path, request: request)
        }
        requestProgress[request].awaitsSlot = !hasSlot
        requestProgress[request].startedAt = now
        if placement == .best { enqueue(request, at: site) } else { sites[site].enqueue(request) }
        if startRequests(at: site) { scheduleStep(site) }
        updateOwnLoad(site)
    }

    /// - Returns: whether any has started.
    @discardableResult
    private mutating func startRequests(at site: Int) -> Bool {
        let before = sites[site].runningCount
        if placement == .best { for request in dispatch(at: site) { start(request, site) } }
        while let next = sites[site].dequeue() { start(next, site) }
        return sites[site].runningCount > before
    }

    private mutating func start(_ request: Int, _ site: Int) {
        let details = inputs.requests[request]
        var cached = 0.0
        if details.conversation >= 0 {
            cached = sites[site].cache.use(details.conversation, prefix: details.prefix)
            sites[site].cache.insert(details.conversation, tokens: details.input)
        }
        if details.isCounted {
            outcome.inputTokens += details.input
            outcome.cachedTokens += cached
        }
        let sequence = SteppingServer.Sequence(
            request: request, promptTokens: Int(details.input), cachedTokens: Int(cached), answerTokens: Int(details.output))
        sites[site].start(sequence, now: now)
        if requestProgress[request].awaitsSlot { requestProgress[request].startedAt = now }
        requestProgress[request].cachedTokens = cached
        requestProgress[request].atSite = requestProgress[request].prompt.map(views[site][site].cache.begin)
    }

    /// Replaces the site's scheduled step, whose time may have changed.
    private mutating func scheduleStep(_ site: Int) {
        stepSerials[site] += 1
        guard let dueAt = sites[site].server.dueAt else { return }
        schedule(.step(site: site, serial: stepSerials[site]), at: max(dueAt, now))
    }

    mutating func step(_ site: Int, serial: Int) {
        guard serial == stepSerials[site] else { return }
        for event in sites[site].advance(to: now) {
            switch event {
            case .began: break
            case .firstToken(let request): sendHead(request, at: site)
            case .ended(let request): complete(request, at: site)
            }
        }
        startRequests(at: site)
        scheduleStep(site)
        updateOwnLoad(site)
    }

    private mutating func sendHead(_ request: Int, at site: Int) {
        requestProgress[request].firstTokenAt = now
        requestProgress[request].atSite?.wasRead = true
        if placement == .best { dispatchers[site].dispatcher.onAnswer(to: requestProgress[request].ticket, now: now) }
        let path = inputs.paths[inputs.requests[request].entry][site]
        schedule(.head(site: site, load(of: site)), at: now + path, request: request)
    }

    private mutating func complete(_ request: Int, at site: Int) {
        let details = inputs.requests[request]
        if details.conversation >= 0 {
            sites[site].cache.insert(details.conversation, tokens: details.input + details.output)
        }
        if let prompt = requestProgress[request].atSite.take() { end(prompt, of: request) }
        release(request, at: site)
        schedule(.end(site: site), at: now + inputs.paths[details.entry][site], request: request)
    }

    /// Updates a site's view of its own load, which is always current.
    mutating func updateOwnLoad(_ site: Int) {
        let counts = counts(at: site)
        views[site][site].set(slots: sites[site].slots, running: counts.running, waiting: counts.waiting)
    }

    // MARK: - Failures and job changes

    /// Notifies the entry node that a request found the site down or was lost there.
    private mutating func lose(_ request: Int, at site: Int, onArrival: Bool = false) {
        let path = inputs.paths[inputs.requests[request].entry][site]
        let isGone = inputs.deaths[site].map { $0 <= now } ?? false
        let notice = isGone ? study.deaths?.noticedAfterSeconds ?? 0 : 0
        schedule(.requestLost(site: site, isUnreached: isGone && onArrival), at: now + path + notice, request: request)
    }

    /// Stops a site, losing its running and queued requests.
    private mutating func stop(_ site: Int) {
        let atServer = sites[site].stop()
        for request in placement == .best ? dispatchers[site].requests.values.sorted() : atServer {
            release(request, at: site)
            requestProgress[request].atSite.take()?.end()
            lose(request, at: site)
        }
        stepSerials[site] += 1
        updateOwnLoad(site)
    }

    /// Kills a site and its node. Requests that entered there get no response at all.
    mutating func die(_ site: Int) {
        stop(site)
        for request in requestProgress.indices
        where inputs.requests[request].entry == site && !requestProgress[request].isFinished {
            if inputs.requests[request].arrivedAt > now { break }
            finish(request)
            if inputs.requests[request].isCounted { outcome.orphaned += 1 }
        }
        schedule(.statusKnown(site: site, .dead), at: now + (study.deaths?.knownAfterSeconds ?? 0))
    }

    /// Ends a site's job. State changes are announced immediately.
    mutating func endJob(_ site: Int) {
        guard statuses[site] != .dead else { return }
        stop(site)
        publishStatus(site, .starting)
    }

    mutating func startJob(_ site: Int) {
        guard statuses[site] != .dead, inputs.deaths[site].map({ $0 > now }) ?? true else { return }
        sites[site].restart()
        publishStatus(site, .running)
    }
}
