import Dispatching
import Selection

/// Failures, and jobs that end and start.
extension StudyWorld {
    /// How long an entry node takes to give up on a node that does not answer.
    private static let silenceSeconds = 1.0

    mutating func begin(_ fault: StudyInputs.Fault) {
        switch fault {
        case .slowFirstAnswer(let server, let seconds): servers[server].firstStallSeconds = seconds
        case .stall(let server, let seconds):
            servers[server].stalledUntil = max(servers[server].stalledUntil, now + seconds)
            scheduleStep(server)
        case .outsideLoad(let server, let seconds):
            guard !servers[server].isDown else { return }
            servers[server].outsideLoad = now..<now + seconds
            scheduleStep(server)
        case .siteStall(let site, let seconds): sites[site].stalledUntil = now + seconds
        case .outage(let server, let seconds):
            let site = servers[server].site
            // A site without servers is one whose job has ended.
            guard !servers[server].isDown, sites[site].servers.count(where: { !servers[$0].isDown }) > 1 else { return }
            for request in stop(server) { retry(request, at: site) }
            schedule(.serverStart(server: server), at: now + seconds)
            dispatch(at: site)
        }
    }

    /// A pool retries only a request whose answer has not begun.
    private mutating func retry(_ request: Int, at site: Int) {
        guard requestProgress[request].firstTokenAt == 0 else {
            release(request, at: site)
            return lose(request, at: site)
        }
        requestProgress[request].sentAt = now
        let wanted = dispatchRequest(request)
        sites[site].dispatcher.requeue(requestProgress[request].ticket, as: wanted)
    }

    /// - Returns: the requests that it had.
    private mutating func stop(_ server: Int) -> [Int] {
        let lost = servers[server].stop().filter { $0 != Self.outsideRequest.request }
        servers[server].outsideLoad = 0..<0
        for request in lost { requestProgress[request].atServer.take()?.end() }
        caches[server].forget()
        offer(server)
        return lost
    }

    mutating func restart(_ server: Int) {
        servers[server].restart()
        offer(server)
        dispatch(at: servers[server].site)
    }

    /// Notifies the entry node that a request found the site down or was lost there.
    mutating func lose(_ request: Int, at site: Int, onArrival: Bool = false) {
        let isGone = inputs.deaths[site].map { $0 <= now } ?? false
        let isStalled = sites[site].stalledUntil > now
        var seconds = isStalled ? Self.silenceSeconds : 0
        if isGone { seconds = study.deaths?.noticedAfterSeconds ?? 0 }
        let isUnreached = onArrival && (isGone || isStalled)
        tell(.requestLost(site: site, isUnreached: isUnreached), about: request, from: site, after: seconds)
    }

    /// Stops a site's servers, losing its running and queued requests.
    private mutating func stopServers(of site: Int) {
        var lost: [Int] = []
        for server in sites[site].servers { lost += stop(server) }
        if placement == .best { lost = sites[site].requests.values.sorted() }
        for request in lost {
            release(request, at: site)
            lose(request, at: site)
        }
        updateOwnLoad(site)
    }

    /// Kills a site and its node. Requests that entered there get no response at all.
    mutating func die(_ site: Int) {
        stopServers(of: site)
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
        guard sites[site].status != .dead else { return }
        stopServers(of: site)
        publishStatus(site, .starting)
    }

    mutating func startJob(_ site: Int) {
        guard sites[site].status != .dead, inputs.deaths[site].map({ $0 > now }) ?? true else { return }
        for server in sites[site].servers { restart(server) }
        publishStatus(site, .running)
    }

    /// Makes a site's status known to all nodes.
    mutating func publishStatus(_ site: Int, _ status: StudySiteStatus) {
        guard sites[site].status != .dead else { return }
        if status == .draining, isDown(site) { return }
        sites[site].status = status
        for entry in sites.indices {
            candidates[entry][site] = candidate(site, for: entry)
            if status == .starting { views[entry][site].cache.forget() }
        }
        publishJobEnd(of: site)
    }

    /// Publishes the end time of a site's job, which is known from its start.
    func publishJobEnd(of site: Int) {
        let end = inputs.jobs[site].first { $0.end > now }?.end
        let server = servers[sites[site].servers[0]]
        let speed = 1 / server.tokenSeconds(running: server.slots)
        for entry in sites.indices {
            views[entry][site].learn(walltimeEnds: end.map { routerTime($0) }, tokensPerSecond: speed)
        }
    }
}
