import API
import APITypes
import Base
import Configuration
import LocalModels
import Membership
import NodeCore
import OperatingSystem
import Routing
import Scaling
import Synchronization
import Transport
import Trust

/// Runs the servers of models as jobs of a scheduler: submits and follows the jobs, and lets their servers attach.
package final class JobsCapability: Capability {
    package let node: NodeContext
    private let host: any ServerHost
    private let meshAddress: Locked<HostAndPort>
    private let onNodeTime: @Sendable ([ScheduledJob]) -> Void
    /// Including removed models that still have jobs, and sorted by id.
    private let known = Locked<[JobModel]>([])
    private let store: JobStore
    private let replicationOnce = Locked<JobReplication?>(nil)
    private let wakeup = Wakeup()
    private let isRunning = Atomic(false)
    private let isStopping = Flag()
    private let hasStopped = Flag()

    /// - Parameters:
    ///   - meshURL: the advertised address of the mesh port.
    ///   - onNodeTime: records the node-hours that jobs have used.
    package init(
        _ node: NodeContext, host: any ServerHost, meshURL: String, onNodeTime: @escaping @Sendable ([ScheduledJob]) -> Void
    ) {
        (self.node, self.host, self.onNodeTime) = (node, host, onNodeTime)
        meshAddress = Locked(HostAndPort(meshURL: meshURL) ?? HostAndPort(host: "localhost", port: 0))
        store = JobStore(directory: node.environment.configuration.stateDirectory, log: node.environment.log)
        // Jobs may report as soon as the mesh port is open.
        let replication = node.api.replicas.map { replicas in
            JobReplication(replicas, node.environment, models: { self.models }, contact: { self.contact }) { [wakeup] in
                wakeup.signal()
            }
        }
        replicationOnce.withLock { $0 = replication }
        let models = store.records.map(model)
        known.withLock { $0 = models }
        configure()
    }

    var models: [JobModel] { known.withLock { $0 } }
    /// Nil unless the node is a replica.
    var replication: JobReplication? { replicationOnce.withLock { $0 } }

    /// Serves the jobs' connections to the mesh port.
    package var attachments: any HTTPHandler {
        AttachmentPort(
            models: { self.models }, issuer: { self.contact.issuer }, replication: replication, audit: audit, log: log)
    }

    var contact: NodeContact {
        let bundle = node.trust.ledger.bundle
        let issuer =
            node.trust.current.issuers.first?.pem
            ?? (bundle.roots + bundle.siteRoots[configuration.site, default: []]).flatMap(\.pem)
        return NodeContact(
            address: meshAddress.withLock { $0 },
            uri: "spiffe://\(configuration.federation)/site/\(configuration.site)/node/\(configuration.node)",
            issuer: String(decoding: issuer, as: UTF8.self))
    }

    package func register(in registry: inout Registry) {
        registerRoutes(in: &registry)
        replication?.register(in: &registry.replicas)
        registry.metrics.append(addMetrics)
        registry.problems.append(failures)
        registry.healthReports.append { health in
            for model in self.models {
                let (error, problems) = model.state.withLock { ($0.planner.schedulerError, $0.problems(now: JobClock.now)) }
                // A refused function has a finding of its own.
                if let error, !error.contains(GlobusFault.oldFunction) {
                    health.addModelWithoutScheduler(model.id, because: error)
                }
                let waiting = model.state.withLock { $0.sharing?.placement.waitingModels }
                for problem in problems {
                    health.add(
                        NodeHealth.JobProblem(
                            model: model.id, what: problem.text, advice: problem.advice, waiting: waiting))
                }
            }
        }
    }

    /// Why models have no server, with the words of their logs. The node's health, which other sites get, lacks those.
    private func failures() -> [NodeProblem] {
        let place = "\(configuration.site)/\(configuration.node)"
        return models.flatMap { model in
            let (problems, tenants) = model.state.withLock { ($0.problems(now: JobClock.now), $0.sharing?.tenants ?? []) }
            return problems.filter(\.isFailure).map { problem in
                NodeProblem(
                    "job", at: configuration.node, "\(model.id) at \(place): \(problem.textForOperators)",
                    advice: problem.advice, models: [model.id] + tenants.map(\.model.id))
            }
        }
    }

    /// A job accepts only the name and the issuer that its node had when it was submitted, so none can attach in another federation.
    package func cancelJobsOfFormerFederation() {
        for model in models {
            let names = model.state.withLock { $0.planner.memory.jobs.map(\.name) + $0.attachments.keys }
            for name in names.uniqued { model.cancel(name, reason: "the node has changed its federation") }
        }
    }

    package func start() {
        guard !models.isEmpty, !isRunning.exchange(true, ordering: .relaxed) else { return }
        if let replication { Task.detached { await replication.run() } }
        guard startThread(name: "jobs", { self.drive() }) else {
            hasStopped.raise()
            return log.error("no job can be submitted: \(TokenFailure.noThread)")
        }
    }

    package func prepareReload(_ next: NodeConfiguration) throws(CommandFailure) -> () -> Void {
        {
            if let address = next.advertise.mesh.flatMap({ HostAndPort(meshURL: $0) }) {
                self.meshAddress.withLock { $0 = address }
            }
            self.configure()
            self.start()
        }
    }

    /// Jobs outlive the node, and attach again when it is back.
    package func beginShutdown() {
        for model in models {
            model.stopWatchingServers()
            if replication?.hasFitReplica(for: model, now: JobClock.now) != true { nameRemainingJobs(of: model) }
        }
        isStopping.raise()
        wakeup.signal()
    }

    private func nameRemainingJobs(of model: JobModel) {
        let (jobs, backend) = model.state.withLock { ($0.planner.memory.jobs, $0.backend) }
        let time = backend.map { " for up to \(Lifetime.text(seconds: Int64($0.orphanSeconds)))" } ?? ""
        for job in jobs where !job.hasEnded && job.sharedJob == nil {
            let fate = job.run == nil ? "stays in the queue" : "keeps its GPUs\(time), and waits for this node"
            log.info("job \(job.id ?? job.name) of \(model.id) \(fate); meshnode stop MODEL ends jobs while the node runs")
        }
    }

    package var isIdle: Bool { hasStopped.isRaised || !isRunning.load(ordering: .relaxed) }

    private func drive() {
        var driver = JobDriver(node, store, replication: replication, contact: { self.contact }, onNodeTime: onNodeTime)
        while !isStopping.isRaised {
            driver.run(models)
            known.withLock { models in models = models.filter { !$0.isFinished(among: models) } }
            wakeup.wait(milliseconds: 500)
        }
        driver.save(models)
        hasStopped.raise()
    }

    // MARK: Models

    private func model(id: String, _ record: JobRecord) -> JobModel {
        JobModel(id: id, record, host: host, log: log) { [wakeup] in wakeup.signal() }
    }

    private func configure() {
        let entries = host.jobModels
        let sharedJobs = host.sharedJobs
        let accesses =
            entries.map { ($0.model.id, SchedulerAccess($0.backend, environment: $0.start.commandEnvironment)) }
            + sharedJobs.map {
                (JobModel.id(ofSharedJob: $0.name), SchedulerAccess($0.backend, environment: $0.commandEnvironment))
            }
        known.withLock { models in
            for (id, access) in accesses where !models.contains(where: { $0.id == id }) {
                models.append(model(id: id, JobRecord(access: access, memory: Planner.Memory(prefix: prefix(of: id)))))
            }
            models.sort { $0.id < $1.id }
            for model in models {
                if let name = model.sharedJob {
                    model.configure(sharedJobs.first { $0.name == name }, among: entries)
                } else {
                    model.configure(entries.first { $0.model.id == model.id })
                }
            }
        }
    }

    /// The beginning of the names of a model's jobs. It is the same after the loss of all state, and differs from that of any other node.
    private func prefix(of model: String) -> String {
        let name = configuration.firstName
        let owner = "\(name.federation)/\(name.id) \(configuration.stateDirectory) \(model)"
        let readable = model.utf8.suffix(32).map { Names.isLetter($0) || Names.isDigit($0) ? $0 : UInt8(ascii: "-") }
        return "meshnode-\(String(decoding: readable, as: UTF8.self))-\(Attachment.digest(owner).prefix(8))-"
    }

    // MARK: Metrics

    private func addMetrics(to page: inout MetricsPage) {
        let now = JobClock.now
        let states = models.map { model in model.state.withLock { (id: model.id, planner: $0.planner, events: $0.events) } }
        page.family(.gauge, "meshnode_jobs", "A model's jobs at its scheduler, by state.") { series in
            for (id, planner, _) in states {
                for state in Job.State.allCases where state != .ended && state != .failed {
                    series.add(["model": id, "state": state.rawValue], planner.memory.jobs.count { $0.state == state })
                }
            }
        }
        page.family(.gauge, "meshnode_jobs_wanted", "Servers that a model should have now.") {
            for (id, planner, _) in states { $0.add(["model": id], planner.wantedServers(now: now).count) }
        }
        page.family(.counter, "meshnode_job_events_total", "What has happened to a model's jobs, by event.") { series in
            for (id, _, events) in states {
                for event in Planner.Event.allCases {
                    series.add(["model": id, "event": event.rawValue], events[event] ?? 0)
                }
            }
        }
        page.family(.gauge, "meshnode_jobs_guest_node_hours", "Node-hours that jobs for other sites have taken today (UTC).")
        {
            for (id, planner, _) in states { $0.add(["model": id], planner.memory.guestHours.nodes) }
        }
        page.family(.gauge, "meshnode_jobs_guest_gpu_hours", "GPU-hours that jobs for other sites have taken today (UTC).") {
            for (id, planner, _) in states { $0.add(["model": id], planner.memory.guestHours.gpus) }
        }
        page.family(.gauge, "meshnode_jobs_gpus", "GPUs that a model's running jobs hold.") {
            for (id, planner, _) in states {
                $0.add(["model": id], planner.memory.jobs.reduce(0) { $0 + ($1.run == nil ? 0 : $1.cost.gpus) })
            }
        }
        page.family(.gauge, "meshnode_job_problems", "Problems of a model's jobs that need a person, by kind.") { series in
            for model in models {
                let (id, problems) = (model.id, model.state.withLock { $0.problems(now: now) })
                for kind in JobProblem.Kind.allCases {
                    series.add(["model": id, "kind": kind.rawValue], problems.count { $0.kind == kind })
                }
            }
        }
        page.family(.gauge, "meshnode_scheduler_up", "Whether a model's scheduler answered the last listing.") {
            for (id, planner, _) in states { $0.add(["model": id], planner.schedulerError == nil ? 1 : 0) }
        }
    }
}

extension JobModel {
    /// Whether the model or the shared job was removed, and nothing is left of it.
    fileprivate func isFinished(among models: [JobModel]) -> Bool {
        if let sharedJob, models.contains(where: { $0.uses(sharedJob: sharedJob) }) { return false }
        return state.withLock { state in
            state.backend == nil && state.attachments.isEmpty && state.leaving.isEmpty && state.directives.isEmpty
                && state.planner.memory.jobs.allSatisfy(\.hasEnded)
        }
    }
}
