/// Which hosts a model's jobs stay off. A failed start alone says nothing about its host: most are a mistake in the job.
extension Planner {
    package struct AvoidedHost: Sendable {
        package let hosts: String
        package let reason: String?
        package let secondsLeft: Double
    }

    /// The hosts that a job which has yet to run cannot get.
    package func avoidedHosts(of job: Job, now: Double) -> [AvoidedHost] {
        guard job.isLive, job.wait != nil else { return [] }
        return memory.avoidedHosts.entries(of: job, now: now).map {
            AvoidedHost(hosts: $0.hosts, reason: $0.reason, secondsLeft: $0.until - now)
        }
    }

    /// The log of a job whose start has failed was read.
    package mutating func onErrorLine(_ line: String, of name: String, now: Double) {
        for index in indices(where: { $0.name == name }) {
            memory.jobs[index].errorLine = line
            guard ErrorLine.blamesHost(line), let hosts = memory.jobs[index].failedHosts else { continue }
            memory.avoidedHosts.add(hosts, because: "the log of a start there shows a fault of the host", now: now)
        }
    }

    /// Hosts are suspected once a job that has worked before fails on them twice in a row.
    mutating func noteFailedStart(_ index: Int, on hosts: String, now: Double) {
        let job = memory.jobs[index]
        guard job.sharedJob == nil, !hosts.isEmpty else { return }
        memory.jobs[index].failedHosts = hosts
        let alike = memory.jobs.filter { $0.recipe == job.recipe && $0.name != job.name }
        let hasWorked = alike.contains { $0.hasAttached } || situation.jobDemand != nil && memory.loadSeconds.typical != nil
        let previous = alike.last { $0.hasFailed || $0.hasAttached }
        guard hasWorked, previous?.failedHosts == hosts, !memory.avoidedHosts.current(now: now).contains(hosts) else {
            return
        }
        memory.avoidedHosts.add(hosts, because: "two starts in a row have failed there", isGuess: true, now: now)
    }

    /// A scheduler cannot be told to forget an exclusion, so such a job makes way for another.
    func avoidsHostsForNoReason(_ job: Job, now: Double) -> Bool {
        job.wait != nil && !job.isBlocked && !job.constraints.avoidedHosts.isEmpty
            && memory.avoidedHosts.entries(of: job, now: now).isEmpty
    }

    /// A host that is only suspected is better than no job at all. So is one with a faulty GPU, which still serves most models.
    func waitsInVainForOtherHosts(_ job: Job, now: Double) -> Bool {
        guard !job.constraints.avoidedHosts.isEmpty, let wait = job.wait, wait.cause == .ordinary,
            !memory.jobs.contains(where: { $0.isLive && $0.run != nil })
        else { return false }
        let isSuspicion = memory.avoidedHosts.entries(of: job, now: now).contains { $0.isGuess == true }
        guard isSuspicion || situation.jobDemand != nil else { return false }
        return max(now, wait.startsAt ?? now) - wait.ordinarySince
            >= Thresholds.overdueSeconds(startSeconds: assumedStartSeconds)
    }
}
