/// What follows when a person ends a job: another comes only for a new reason. Requests that wait ask again by themselves.
extension Planner {
    /// Why the model cannot be stopped; nil if it can.
    package func refusalToStop(_ model: String, now: Double) -> String? {
        if isKept { return "it is kept running: run meshnode pin \(model) --off first" }
        if minimumServers(now: now) > 0 { return "its servers.min or servers.schedule keeps it running: change that first" }
        return settings.direct?.canStop == false ? "nothing here could stop it: its configuration has no start.stop" : nil
    }

    /// The operator wants all jobs to end, until the next request.
    package mutating func onStop(reason: String, now: Double) -> [Directive] {
        let directives = indices(where: \.isLive).map { release($0, reason) }
        memory.promise = nil
        memory.avoidedHosts = AvoidedHosts()
        forgetDemand(reason, now: now)
        return directives
    }

    /// The operator wants one job to end.
    package mutating func onCancel(_ name: String, reason: String, now: Double) -> [Directive] {
        let directives = indices { $0.name == name && $0.isLive }.map { release($0, reason) }
        if !directives.isEmpty { forgetDemand(reason, now: now) }
        return directives
    }

    /// A job was cancelled at the scheduler.
    mutating func noteCancellation(of job: Job, now: Double) {
        guard usage.askedAt < endingSince[job.name] ?? now else { return }
        forgetDemand("its job was cancelled", now: now)
    }

    /// Lowers the demand to the jobs that are left.
    private mutating func forgetDemand(_ reason: String, now: Double) {
        let left = memory.jobs.count(where: \.isPlanned)
        if left < memory.demanded { setDemand(left, reason) }
        memory.promise = memory.promise.flatMap {
            left == 0 ? nil : Promise(servers: min($0.servers, left), until: $0.until, site: $0.site)
        }
        demandForgottenAt = now
    }

    /// The servers in a shared job may have gone before that job's cancellation shows.
    mutating func noteCancellations(ofSharedJobs names: Set<String>, now: Double) {
        for server in memory.jobs where endingSince[server.name] != nil && names.contains(server.assignment?.job ?? "") {
            noteCancellation(of: server, now: now)
            endingSince[server.name] = nil
        }
    }

    mutating func noteEndings(now: Double) {
        let ending = memory.jobs.filter { job in
            job.isLive ? job.isEnding : job.sharedJob != nil && awaitsCause(ofEnd: job, now: now)
        }
        endingSince = Dictionary(ending.map { ($0.name, endingSince[$0.name] ?? now) }, uniquingKeysWith: min)
        guard ending.contains(where: { awaitsCause(ofEnd: $0, now: now) }) else { return }
        requireListing(since: listing.beganAt + Thresholds.freshListingSeconds)
    }

    /// A cancellation looks like a preemption until the job has gone. Unless a request comes, its successor waits a moment for that.
    func awaitsCause(ofEnd job: Job, now: Double) -> Bool {
        guard let since = endingSince[job.name] else { return false }
        return now - since < Thresholds.causeOfEndSeconds && situation.jobDemand?.askedAt ?? usage.askedAt < since
    }
}
