import Dispatching
import Selection

/// Event handling at a serving site. Other policies than `best` send requests straight to its server.
extension StudyWorld {
    private static let checkSeconds = 1.0
    /// A step that only writes is shorter than this.
    private static let writingStepSeconds = 0.1
    /// The requests that another client keeps waiting at a server.
    private static let outsideQueue = 24
    static let outsideRequest = SteppingServer.Sequence(request: -1, promptTokens: 2000, answerTokens: 30)

    // MARK: Load

    func isDown(_ site: Int) -> Bool { sites[site].servers.allSatisfy { servers[$0].isDown } }

    func isSilent(_ site: Int) -> Bool { isDown(site) || sites[site].stalledUntil > now }

    private func counts(at site: Int) -> (slots: Int, running: Int, waiting: Int) {
        guard placement == .best else {
            return (servers[site].slots, servers[site].runningCount, servers[site].waitingCount)
        }
        return (sites[site].dispatcher.slots, sites[site].dispatcher.running, sites[site].dispatcher.queued)
    }

    private func load(of site: Int) -> StudyLoad {
        let (slots, running, waiting) = counts(at: site)
        let work = placement == .best ? sites[site].dispatcher.workReport : nil
        return StudyLoad(slots: slots, running: running, waiting: waiting, work: work, at: now)
    }

    /// A site's view of its own load is always current.
    func updateOwnLoad(_ site: Int) {
        let (slots, running, waiting) = counts(at: site)
        views[site][site].set(slots: slots, running: running, waiting: waiting)
    }

    mutating func report(_ site: Int) {
        if !isSilent(site) { schedule(.loadReceived(site: site, load(of: site)), at: now + study.viewDelaySeconds) }
        schedule(.report(site: site), at: now + view)
    }

    mutating func answerProbe(of entry: Int, at site: Int) {
        guard !isSilent(site) else { return }
        schedule(.probeAnswer(site: site, entry: entry, load(of: site)), at: now + inputs.paths[entry][site])
    }

    // MARK: The queue

    /// Sends an event to a request's entry node.
    mutating func tell(_ event: StudyEvent.Kind, about request: Int, from site: Int, after seconds: Double = 0) {
        schedule(event, at: now + inputs.paths[inputs.requests[request].entry][site] + seconds, request: request)
    }

    mutating func reach(_ request: Int, _ site: Int, queues: Bool) {
        inTransit[site] -= 1
        tokensInTransit[site] -= inputs.requests[request].input
        guard !isSilent(site) else { return lose(request, at: site, onArrival: true) }
        let counts = counts(at: site)
        let hasSlot = counts.running + counts.waiting < counts.slots
        guard hasSlot || queues else { return tell(.refusal(site: site, load(of: site)), about: request, from: site) }
        requestProgress[request].awaitsSlot = !hasSlot
        requestProgress[request].startedAt = now
        if placement == .best { enqueue(request, at: site) } else { servers[site].enqueue(request) }
        dispatch(at: site)
    }

    func dispatchRequest(_ request: Int) -> DispatchRequest {
        let details = inputs.requests[request]
        var result = DispatchRequest(lane: requestProgress[request].lane, turn: Turn(user: details.user ?? 0))
        result.prompt = requestProgress[request].prompt
        result.promptTokens = Int(details.input)
        result.totalTokens = Int(details.input + details.output)
        result.isStream = details.isStream
        result.arrivedAt = now
        return result
    }

    private mutating func enqueue(_ request: Int, at site: Int) {
        let wanted = dispatchRequest(request)
        let needs = needs(of: request)
        var move: Move?
        if wanted.lane != .row, needs.mayMove(after: requestProgress[request].moves) {
            let known = candidates[inputs.requests[request].entry]
            move = Move(barredSites: choice.barredSites(among: known, for: needs, now: routerTime(now)), since: now)
        }
        guard let ticket = sites[site].dispatcher.enqueue(wanted, move: move)?.ticket else {
            preconditionFailure("the queue has a place for each request")
        }
        requestProgress[request].ticket = ticket
        sites[site].requests[ticket] = request
        notes?.append(.queued(site: site, ticket, wanted))
    }

    mutating func release(_ request: Int, at site: Int) {
        guard placement == .best else { return }
        let ticket = requestProgress[request].ticket
        sites[site].dispatcher.onEnd(of: ticket)
        sites[site].requests[ticket] = nil
        notes?.append(.left(site: site, ticket))
    }

    /// Starts the requests that can run now. Call this after each event.
    mutating func dispatch(at site: Int) {
        defer { updateOwnLoad(site) }
        guard placement == .best else {
            while let next = servers[site].dequeue() { start(next, at: site) }
            return
        }
        for ticket in sites[site].dispatcher.dispatch(now: now) {
            guard let request = sites[site].requests[ticket], let server = sites[site].dispatcher.grant(of: ticket)?.server
            else { preconditionFailure("a site that takes requests has a server") }
            notes?.append(.sent(site: site, ticket))
            start(request, at: server)
        }
        notes?.append(.dispatched(site: site))
        guard !sites[site].isTicking, sites[site].dispatcher.isAwaited || sites[site].dispatcher.mayNeedPolls else { return }
        sites[site].isTicking = true
        schedule(.tick(site: site), at: now + Rules.Window.pollSeconds)
    }

    mutating func tick(_ site: Int) {
        sites[site].isTicking = false
        for server in sites[site].servers where sites[site].dispatcher.needsPoll(of: server, now: now) { poll(server) }
        if sites[site].dispatcher.awaitsOtherSites(now: now) {
            let free = candidates[site].compactMap { FreeSite($0, now: routerTime(now)) }
            for ticket in sites[site].dispatcher.move(to: free, now: now) {
                guard let request = sites[site].requests[ticket] else { continue }
                let progress = requestProgress[request]
                if !progress.awaitsSlot { requestProgress[request].earlierSlotSeconds += now - progress.startedAt }
                release(request, at: site)
                tell(.refusal(site: site, load(of: site), hasMoved: true), about: request, from: site)
            }
        }
        dispatch(at: site)
    }

    // MARK: The servers

    /// Tells a server's dispatcher whether it takes requests.
    mutating func offer(_ server: Int) {
        let site = servers[server].site
        var offer = ServerOffer(isOpen: !servers[server].isDown)
        offer.slots = servers[server].slots
        sites[site].dispatcher.offer(offer, at: server, cache: caches[server])
        let slots = sites[site].servers.reduce(0) { servers[$1].isDown ? $0 : $0 + servers[$1].slots }
        sites[site].dispatcher.slots = slots
    }

    mutating func check(_ site: Int) {
        schedule(.check(site: site), at: now + Self.checkSeconds)
        for server in sites[site].servers where inputs.serversHaveMetrics && !servers[server].isDown {
            let engine = servers[server].server
            let own = (engine.running + engine.waiting).count { $0.request != Self.outsideRequest.request }
            let metrics = poll(server)
            sites[site].dispatcher.onCheck(of: server, isUp: true, size: 1, metrics, ownRequests: own)
        }
        dispatch(at: site)
    }

    @discardableResult
    private mutating func poll(_ server: Int) -> ServerMetrics {
        let engine = servers[server].server
        // Steps that only write are simulated together. A server that reads a chunk writes nothing until its end.
        let isWriting = engine.readingSeconds(tokens: 0, now: now) < Self.writingStepSeconds
        if isWriting, servers[server].stalledUntil <= now { servers[server].progress += 1 }
        var metrics = ServerMetrics(
            running: engine.running.count, waiting: engine.waiting.count, memoryShare: engine.memoryShare)
        metrics.memoryTokens = Double(engine.hardware.memoryTokens)
        metrics.tokenCount = servers[server].progress
        let (site, now) = (servers[server].site, now)
        sites[site].dispatcher.onPoll(metrics, of: server, now: now)
        return metrics
    }

    private mutating func start(_ request: Int, at server: Int) {
        let details = inputs.requests[request]
        var cached = 0.0
        if details.conversation >= 0 {
            cached = servers[server].cache.use(details.conversation, prefix: details.prefix)
            servers[server].cache.insert(details.conversation, tokens: details.input)
        }
        if details.isCounted {
            outcome.inputTokens += details.input
            outcome.cachedTokens += cached
        }
        let sequence = SteppingServer.Sequence(
            request: request, promptTokens: Int(details.input), cachedTokens: Int(cached), answerTokens: Int(details.output))
        servers[server].start(sequence, now: now)
        if requestProgress[request].awaitsSlot { requestProgress[request].startedAt = now }
        requestProgress[request].cachedTokens = cached
        requestProgress[request].atServer = requestProgress[request].prompt.map(caches[server].begin)
        scheduleStep(server)
    }

    /// Replaces the server's scheduled step, whose time may have changed.
    mutating func scheduleStep(_ server: Int) {
        while servers[server].outsideLoad.contains(now), servers[server].server.waiting.count < Self.outsideQueue {
            servers[server].start(Self.outsideRequest, now: now)
        }
        servers[server].stepSerial += 1
        guard let dueAt = servers[server].server.dueAt else { return }
        let step = StudyEvent.Kind.step(server: server, serial: servers[server].stepSerial)
        schedule(step, at: max(dueAt, servers[server].stalledUntil, now))
    }

    mutating func step(_ server: Int, serial: Int) {
        guard serial == servers[server].stepSerial else { return }
        servers[server].progress += 1
        for event in servers[server].advance(to: now) {
            switch event {
            case .began(Self.outsideRequest.request), .firstToken(Self.outsideRequest.request),
                .ended(Self.outsideRequest.request):
                break
            case .began(let request): notes?.append(.began(request: request, server: server))
            case .firstToken(let request): if inputs.requests[request].isStream { sendHead(request, from: server) }
            case .ended(let request): complete(request, at: server)
            }
        }
        scheduleStep(server)
        dispatch(at: servers[server].site)
    }

    private mutating func sendHead(_ request: Int, from server: Int) {
        let site = servers[server].site
        requestProgress[request].firstTokenAt = now
        requestProgress[request].atServer?.wasRead = true
        if placement == .best { sites[site].dispatcher.onAnswer(to: requestProgress[request].ticket, now: now) }
        tell(.head(site: site, load(of: site)), about: request, from: site)
    }

    private mutating func complete(_ request: Int, at server: Int) {
        let (details, site) = (inputs.requests[request], servers[server].site)
        if !details.isStream { sendHead(request, from: server) }
        if details.conversation >= 0 {
            servers[server].cache.insert(details.conversation, tokens: details.input + details.output)
        }
        if let prompt = requestProgress[request].atServer.take() { end(prompt, of: request) }
        release(request, at: site)
        tell(.end(site: site), about: request, from: site)
    }
}
