/// The planner's memory as release 0.2.0 stores it.
package struct MemoryVersion1: Decodable {
    private struct StoredRun: Decodable {
        var id: String
        var startedAt: Double
        var endsAt: Double?
        var hosts: String
        var readyAt: Double?
        var isEnding: Bool
        var needsSuccessor: Bool
        var countedUntil: Double
    }

    private enum StoredPhase: Decodable {
        case submitting
        case queued(since: Double, startsAt: Double?)
        case running(StoredRun)
        case ended(at: Double)
    }

    private struct StoredRelease: Decodable {
        var reason: String
        var cancelledAt: Double?
    }

    private struct StoredJob: Decodable {
        var name: String
        var submittedAt: Double
        var reason: String
        var recipe: String
        var id: String?
        var phase: StoredPhase
        var detail: String?
        var nodes: Int
        var nodeHours: Double
        var isForGuests: Bool
        var isSurplus: Bool
        var release: StoredRelease?
        var hasFailed: Bool
        var expectedSeconds: Double?
        var visibleAt: Double
    }

    private var prefix: String
    private var jobs: [StoredJob]
    private var isPinned: Bool?
    private var serial: Int
    private var demanded: Int
    private var usedAt: Double
    private var ownUseAt: Double
    private var guestUseAt: Double
    private var boundUseAt: Double?
    private var promise: Promise?
    private var queueSeconds: [Double]
    private var loadSeconds: [Double]
    private var day: Int
    private var guestNodeHours: Double
    private var failures: Int
    private var failure: String?
    private var pausedUntil: Double

    package var migrated: Planner.Memory {
        var memory = Planner.Memory(prefix: prefix)
        memory.jobs = jobs.map(Self.migrate)
        memory.isPinned = isPinned
        memory.serial = serial
        memory.demanded = demanded
        memory.usedAt = usedAt
        memory.ownUseAt = ownUseAt
        memory.guestUseAt = guestUseAt
        memory.exclusiveUseAt = boundUseAt
        memory.promise = promise
        for seconds in queueSeconds { memory.queueSeconds.add(seconds) }
        for seconds in loadSeconds { memory.loadSeconds.add(seconds) }
        memory.day = day
        memory.guestHours.nodes = guestNodeHours
        memory.backoff.count = failures
        memory.backoff.until = pausedUntil
        memory.backoff.failure = failure.map {
            JobFailures.Failure(stage: .start, cause: String($0.trimmingPrefix("its last job ")), at: pausedUntil)
        }
        return memory
    }

    private static func migrate(_ stored: StoredJob) -> Job {
        var job = Job(
            name: stored.name, submittedAt: stored.submittedAt, reason: stored.reason, recipe: stored.recipe,
            visibleAt: stored.visibleAt)
        job.id = stored.id
        job.detail = stored.detail
        job.nodes = stored.nodes
        job.hours.nodes = stored.nodeHours
        job.isForGuests = stored.isForGuests
        job.isSurplus = stored.isSurplus
        job.release = stored.release.map { Job.Release(reason: $0.reason, cancelledAt: $0.cancelledAt) }
        job.hasFailed = stored.hasFailed
        job.hasAttached = stored.nodeHours > 0
        job.expectedSeconds = stored.expectedSeconds
        switch stored.phase {
        case .submitting: job.phase = .submitting
        case .queued(let since, let startsAt):
            job.phase = .queued(Job.Wait(since: since, ordinarySince: since, startsAt: startsAt))
        case .ended(let at): job.phase = .ended(at: at)
        case .running(let old):
            let clock = RunClock(counter: old.countedUntil - old.startedAt, listedAt: old.countedUntil)
            var run = Job.Run(number: UInt64(old.id) ?? 0, startedAt: old.startedAt, hosts: old.hosts, clock: clock)
            run.endsAt = old.endsAt
            run.readyAt = old.readyAt
            run.activity = old.isEnding ? .ending : .running
            run.needsSuccessor = old.needsSuccessor
            job.phase = .running(run)
            job.charge = Job.Charge(run: run.number, seconds: clock.seconds)
        }
        return job
    }
}
