extension Planner {
    /// What must survive a restart of the node. Any change but a new optional field needs a new version of `jobs.json`.
    package struct Memory: Codable, Sendable, Equatable {
        /// The beginning of the names of this model's jobs, and of no others.
        package internal(set) var prefix: String
        /// Oldest first, including the latest that have ended.
        package internal(set) var jobs: [Job] = []
        /// The operator's override of `isKept`.
        package var isPinned: Bool?
        var serial = 0
        /// The number of servers that requests call for.
        var demanded = 0
        /// True once a server has answered since the last request that found none.
        var isDemandMet: Bool?
        /// The queued job's estimated start time, as reported to such a request.
        var announcedStartAt: Double?
        /// When the model was last used: by anyone, by this site's users, and by guests.
        var usedAt = 0.0
        var ownUseAt = 0.0
        var guestUseAt = 0.0
        /// When it was last used by someone who may use no other site's.
        var exclusiveUseAt: Double?
        var promise: Promise?
        /// Times in the queue, and from there to the first answer.
        var queueSeconds = Samples()
        var loadSeconds = Samples()
        /// How long the last load had taken when it made room for another model, until one finishes.
        var abandonedLoadSeconds: Double?
        /// A day of the calendar, counted from 1970, and what jobs for guests have used on it.
        var day = 0
        package internal(set) var guestHours = Hours()
        package internal(set) var backoff = JobFailures()
        var avoidedHosts = AvoidedHosts()
        /// Nil unless the model has had servers in a shared job.
        var gpuHistory: GPUHistory?

        package init(prefix: String) { self.prefix = prefix }

        /// A time that had passed when the memory was stored.
        var latestTime: Double {
            jobs.reduce(usedAt) { max($0, $1.submittedAt, $1.run?.clock.listedAt ?? 0, $1.release?.cancelledAt ?? 0) }
        }

        /// The same with all of the planner's times moved. It is stored with the calendar's, which is how the next process will count.
        package func shifted(by offset: Double) -> Memory {
            var memory = self
            guard offset != 0 else { return memory }
            memory.usedAt += offset
            memory.ownUseAt += offset
            memory.guestUseAt += offset
            memory.exclusiveUseAt? += offset
            memory.announcedStartAt? += offset
            memory.backoff.until += offset
            memory.backoff.failure?.at += offset
            memory.gpuHistory?.shiftTimes(by: offset)
            for index in avoidedHosts.entries.indices { memory.avoidedHosts.entries[index].until += offset }
            for index in jobs.indices { memory.jobs[index].shiftTimes(by: offset) }
            return memory
        }
    }
}

extension Job {
    fileprivate mutating func shiftTimes(by offset: Double) {
        submittedAt += offset
        visibleAt += offset
        absence?.since += offset
        assignment?.since += offset
        release?.firstCancelledAt? += offset
        release?.cancelledAt? += offset
        switch phase {
        case .submitting: break
        case .queued(var wait):
            wait.since += offset
            wait.ordinarySince += offset
            wait.startsAt? += offset
            phase = .queued(wait)
        case .running(var run):
            run.startedAt += offset
            run.endsAt? += offset
            run.readyAt? += offset
            run.clock.listedAt += offset
            phase = .running(run)
        case .ended(let at): phase = .ended(at: at + offset)
        }
    }
}
