import Base
import Gossip
import Scaling

/// `GET /mesh/jobs`: the jobs of a node's models, and its shared jobs. Times `now` are by the planner's clock.
package struct JobsResponse: Codable {
    package struct Model: Codable, Sendable {
        package var id: String
        package var sharedJob: String?
        @OneOfOrNull<ModelState> package var state: String?
        package var stateReason: String?
        var otherSitesNodeHours: Double
        var otherSitesGpuHours: Double
    }

    package struct SharedJob: Codable, Sendable {
        package var name: String
        package var gpus: Int
        /// Who has and has had its GPUs.
        package var turns: [Turn]
        package var waiting: [Waiter]
    }

    /// What a model and a shared job have in common.
    package struct Plan: Codable, Sendable {
        package var scheduler: String
        package var schedulerError: String?
        package var wanted: Int
        var wantedReason: String?
        package var max: Int
        package var pausedSeconds: Int
        package var problems: [Problem]
        package var jobs: [Row]
    }

    package struct Problem: Codable, Sendable {
        @OneOf<JobProblem.Kind> var kind: String
        var job: String?
        package var what: String
        package var advice: String
    }

    /// A job, or a server that is attached by hand.
    package struct Row: Codable, Sendable {
        package var id: String?
        package var name: String
        @OneOf<Job.State> package var state: String
        package var reason: String
        package var purpose: String?
        package var detail: String?
        package var hosts: String?
        var nodes = 1
        @Time var submitted: String?
        package var startsInSeconds: Int?
        package var secondsLeft: Int?
        package var running: Int?
        package var slots: Int?
        package var nodeHours = 0.0
        package var gpus: Int?
        /// How many GPUs a shared job has found on its first host, and the positions of those that it leaves out.
        package var foundGpus: Int?
        package var faultyGpus: [Int] = []
        package var avoidedHosts: [AvoidedHost] = []
        package var gpuHours = 0.0
        var forOtherSites = false
    }

    package struct AvoidedHost: Codable, Sendable {
        package var hosts: String
        package var reason: String?
        package var secondsLeft: Int
    }

    package struct Turn: Codable, Sendable {
        package var model: String
        var server: String
        package var job: String
        package var gpus: [Int]
        package var share: Double
        @OneOf<Job.State> package var state: String
        @Time var from: String
        @Time package var to: String?
    }

    package struct Waiter: Codable, Sendable {
        package var model: String
        package var waitedSeconds: Int
        var startsInSeconds: Int?
        package var reason: String?
    }

    package var models: [Merged<Model, Plan>] = []
    package var sharedJobs: [Merged<SharedJob, Plan>] = []

    package init() {}
}

private func seconds(from now: Double, until moment: Double?) -> Int? { moment.map { Int(max($0 - now, 0)) } }

extension JobsResponse.Model {
    package init(id: String, sharedJob: String?, variant: Variant?, planner: Planner) {
        self.init(
            id: id, sharedJob: sharedJob, state: variant?.state.rawValue, stateReason: variant?.stateReason,
            otherSitesNodeHours: planner.memory.guestHours.nodes, otherSitesGpuHours: planner.memory.guestHours.gpus)
    }
}

extension JobsResponse.SharedJob {
    /// - Parameter servers: those of its models, including the latest that have ended.
    package init(
        name: String, gpus: Int, servers: [(model: String, server: Job)], now: Double, timestamp: (Double) -> String
    ) {
        let assigned = servers.compactMap { model, server in server.assignment.map { (model, server, assignment: $0) } }
        let turns = assigned.sorted { $0.assignment.since < $1.assignment.since }.map { model, server, assignment in
            JobsResponse.Turn(
                model: model, server: server.id ?? server.name, job: assignment.job, gpus: assignment.gpus,
                share: Double(assignment.share) / Double(GPUNeed.whole), state: server.state.rawValue,
                from: timestamp(assignment.since), to: server.endedAt.map(timestamp))
        }
        let queued = servers.filter { $0.server.wait != nil }.sorted { $0.server.submittedAt < $1.server.submittedAt }
        let waiting = queued.map { model, server in
            JobsResponse.Waiter(
                model: model, waitedSeconds: Int(now - server.submittedAt),
                startsInSeconds: seconds(from: now, until: server.wait?.startsAt), reason: server.detail)
        }
        self.init(name: name, gpus: gpus, turns: turns, waiting: waiting)
    }
}

extension JobsResponse.Plan {
    package init(_ planner: Planner, scheduler: String, problems: [JobProblem], jobs: [JobsResponse.Row], now: Double) {
        let wanted = planner.wantedServers(now: now)
        let problems = problems.map {
            JobsResponse.Problem(kind: $0.kind.rawValue, job: $0.job, what: $0.textForOperators, advice: $0.advice)
        }
        self.init(
            scheduler: scheduler, schedulerError: planner.schedulerError, wanted: wanted.count,
            wantedReason: wanted.count > 0 ? wanted.reason.text : nil, max: planner.settings.servers.max,
            pausedSeconds: Int(Swift.max(planner.memory.backoff.until - now, 0).rounded(.up)), problems: problems, jobs: jobs
        )
    }
}

extension JobsResponse.Row {
    package init(attachedBy actor: String, name: String, state: Job.State, host: String?) {
        self.init(name: name, state: state.rawValue, reason: "\(actor) attaches it by hand", hosts: host)
    }

    package init(_ job: Job, of planner: Planner, now: Double, timestamp: (Double) -> String) {
        let avoidedHosts = planner.avoidedHosts(of: job, now: now).map {
            JobsResponse.AvoidedHost(hosts: $0.hosts, reason: $0.reason, secondsLeft: Int($0.secondsLeft))
        }
        self.init(
            id: job.id, name: job.name, state: job.state.rawValue, reason: job.reason,
            purpose: planner.purpose(of: job, now: now), detail: job.release?.reason ?? job.detail, hosts: job.run?.hosts,
            nodes: job.nodes, submitted: timestamp(job.submittedAt),
            startsInSeconds: seconds(from: now, until: job.wait?.startsAt),
            secondsLeft: seconds(from: now, until: job.run?.endsAt), nodeHours: job.hours.nodes,
            gpus: job.assignment?.gpus.count ?? job.gpus, avoidedHosts: avoidedHosts, gpuHours: job.hours.gpus,
            forOtherSites: job.isForGuests)
    }
}
