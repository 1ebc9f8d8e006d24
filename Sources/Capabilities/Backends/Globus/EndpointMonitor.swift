import APITypes
import Base
import CLinux
import Globus
import Gossip
import LocalModels
import Routing
import ServerProfiles
import Transport

/// How to run the status function for the models of one endpoint.
package struct StatusRequest: Sendable {
    /// UUIDs of the endpoint that runs it and, once registered, of the function.
    package var endpoint: String
    package var function: @Sendable () -> String?
    /// The function's argument, a JSON object.
    package var requestJSON: String
    var intervalSeconds: Double
    /// Whether models also run at that endpoint, in which case its nodes are scheduler jobs.
    var isEndpointOfModels: Bool

}

/// Monitors the models behind one Globus Compute endpoint.
final class EndpointMonitor: Sendable {
    /// The backend whose client and configuration are used to query the endpoint.
    private let backend: GlobusBackend
    private let models: [(model: LocalModel, backend: GlobusBackend)]
    private let status: StatusRequest?
    private let interval: UInt64
    private let changed: @Sendable () -> Void
    private let onJobs: @Sendable ([ScheduledJob]) -> Void
    private let log: @Sendable (String) -> Void
    private struct State {
        var reports: [String: EndpointAssessment.Report] = [:]
        /// Monotonic nanoseconds.
        var reportedAt: UInt64 = 0
        var endpoint = EndpointAssessment.Endpoint.unknown
        var endpointAt: UInt64 = 0
        var serviceFault: String?
        /// Nil if the endpoint does not report them.
        var workers: Int?
        var consoleNodes: Int?
        var consoleDueAt: UInt64 = 0
    }
    private let polled = Locked(State())

    /// How long the last endpoint status stays valid while the service cannot be queried, in nanoseconds.
    private static let endpointStatusLifetime: UInt64 = 180_000_000_000
    /// How many intervals a report stays valid without a newer one.
    private static let reportIntervals = 3.0

    /// - Parameters:
    ///   - backend: One of the models' backends, whose configuration is used to query the endpoint.
    ///   - models: The models behind one Globus Compute endpoint; others are ignored.
    ///   - status: If nil, only the endpoint's status and our own requests are used.
    ///   - interval: Nanoseconds between polls. The service's response is cached for a minute regardless.
    ///   - changed: Called after the first poll and after each that changes the catalog.
    ///   - onJobs: Receives the resource usage of these models' jobs whenever it is reported.
    init(
        backend: GlobusBackend, models: [LocalModel], status: StatusRequest?, interval: UInt64,
        changed: @escaping @Sendable () -> Void, onJobs: @escaping @Sendable ([ScheduledJob]) -> Void,
        log: @escaping @Sendable (String) -> Void
    ) {
        self.backend = backend
        self.models = models.compactMap { model in
            if case .tasks(let backend as GlobusBackend) = model.backend { (model, backend) } else { nil }
        }
        self.status = status
        self.interval = interval
        self.changed = changed
        self.onJobs = onJobs
        self.log = log
    }

    /// Monitors until the process exits.
    func start(on worker: Worker) {
        for (_, backend) in models {
            backend.onChange { worker.spawn { _ in if self.updateModels() { self.changed() } } }
        }
        worker.spawn { context in await self.watch(context.loop) }
        guard let status else { return }
        worker.spawn { context in await self.runStatusLoop(status, context.loop) }
    }

    private func watch(_ loop: Loop) async {
        let alarm = Alarm(loop: loop)
        var isFirst = true
        while true {
            await pollEndpoint(now: loop.now)
            if updateModels() || isFirst { changed() }
            isFirst = false
            for (model, _) in models { model.runMaintenance() }
            await alarm.sleep(nanoseconds: interval)
        }
    }

    /// Updates each model's state from what is known; returns true if any changed.
    private func updateModels() -> Bool {
        let now = mesh_monotonic_ns()
        let (endpoint, consoleNodes, serviceFault) = polled.withLock { ($0.endpoint, $0.consoleNodes, $0.serviceFault) }
        let isBusy = backend.callbacks.hasWorked(at: backend.userEndpoint, withinSeconds: 0)
        var hasChanged = false
        for (model, backend) in models {
            let assessment = EndpointAssessment(
                endpoint: endpoint, report: report(of: model, now: now), consoleNodes: consoleNodes,
                history: backend.history,
                isBusy: isBusy, jobIdleSeconds: backend.settings.jobIdleSeconds, serviceFault: serviceFault, now: now)
            backend.lacksJob = assessment.lacksJob
            var observation = assessment.observation
            observation.slots = slots(of: model, countedWorkers: backend.history.workers)
            if model.observe(observation) { hasChanged = true }
        }
        return hasChanged
    }

    /// A model's part of the endpoint's workers, less one for the node's own tasks. Nil if they are unknown.
    ///
    /// - Parameter countedWorkers: as the function has found them.
    private func slots(of model: LocalModel, countedWorkers: Int?) -> Int? {
        guard let workers = polled.withLock({ $0.workers }) ?? countedWorkers else { return nil }
        let settings = model.gate.settings
        // An endpoint with few workers may start more for the tasks that wait.
        return min(max((workers - 1) / models.count, settings.assumedSlots), settings.mostSlots)
    }

    /// Queries the service. On failure the last status stays valid for a while, so that one failed query takes no model out of service.
    private func pollEndpoint(now: UInt64) async {
        do throws(ComputeFailure) {
            let status = try await backend.service.status(of: backend.settings.endpoint)
            let waiting = (status.pendingTasks ?? 0) + (status.outstandingTasks ?? 0)
            // An engine of threads or processes has workers and no managers.
            let managers = status.managers ?? status.totalWorkers.map { min($0, 1) }
            polled.withLock {
                $0.endpoint = status.isOnline ? .online(managers: managers, waiting: waiting) : .offline
                $0.endpointAt = now
                $0.workers = status.totalWorkers
            }
            if status.isOnline, managers == nil { await readConsole(now: now) }
        } catch {
            log("the status of endpoint \(backend.settings.endpoint) is unavailable: \(error)")
            let isOutage = [.unavailable, .protocolViolation, .rateLimited].contains(error.code)
            polled.withLock { state in
                state.serviceFault = isOutage ? GlobusFault.outage : GlobusFault.refusal
                if now &- state.endpointAt >= Self.endpointStatusLifetime { state.endpoint = .unknown }
            }
        }
    }

    /// Reads the console. Only an owner with a subscription may do so; after a refusal it is retried once an hour.
    private func readConsole(now: UInt64) async {
        guard polled.withLock({ now >= $0.consoleDueAt }) else { return }
        var nodes: Int?
        var seconds = backend.service.statusSeconds
        do throws(ComputeFailure) {
            let all = try await backend.service.nodesOfUserEndpoints(of: backend.settings.endpoint)
            // The console does not show who owns each user endpoint.
            if all.allSatisfy({ $0 == 0 }) { nodes = 0 }
            if all.count == 1, backend.settings.endpointConfig == nil { nodes = all[0] }
        } catch {
            if error.status != 503 { seconds = 3600 }
        }
        polled.withLock { ($0.consoleNodes, $0.consoleDueAt) = (nodes, now + UInt64(seconds * 1e9)) }
    }

    /// The status function's last report on a model, unless it is too old, with its times adjusted for its age.
    private func report(of model: LocalModel, now: UInt64) -> EndpointAssessment.Report? {
        guard let status else { return nil }
        let (found, at) = polled.withLock { ($0.reports[model.upstreamModel] ?? $0.reports[model.id], $0.reportedAt) }
        let age = Double(now &- min(at, now)) / 1e9
        guard var report = found, age <= status.intervalSeconds * Self.reportIntervals + 120 else { return nil }
        report.walltimeRemainingSeconds = report.walltimeRemainingSeconds.map { max(0, $0 - age) }
        report.etaSeconds = report.etaSeconds.map { max(0, $0 - age) }
        report.elapsedSeconds = report.elapsedSeconds.map { $0 + age }
        return report
    }

    /// Whether the status function's task could make the endpoint start a job. A status query must never spend node-hours, so an unknown endpoint
    /// status counts as true.
    private func wouldStartJob(_ status: StatusRequest) async -> Bool {
        guard status.isEndpointOfModels else { return false }
        do throws(ComputeFailure) {
            let found = try await backend.service.status(of: status.endpoint)
            if found.isOnline, found.managers == nil {
                log(
                    "the status function is not run at endpoint \(status.endpoint), which does not report its nodes: the task could start a job. "
                        + "Name an endpoint on a login node in `status.endpoint`")
            }
            return found.mayStartJobForTask
        } catch { return true }
    }

    // MARK: The status function

    private func runStatusLoop(_ status: StatusRequest, _ loop: Loop) async {
        let alarm = Alarm(loop: loop)
        while true {
            guard let function = status.function(), await !wouldStartJob(status) else {
                await alarm.sleep(nanoseconds: 5_000_000_000)
                continue
            }
            if let found = await reports(from: function, status) {
                let now = loop.now
                recordFailedJobs(in: found, now: now)
                polled.withLock {
                    $0.reports = found
                    $0.reportedAt = now
                }
            }
            await alarm.sleep(nanoseconds: UInt64(status.intervalSeconds * 1e9))
        }
    }

    /// Parsl tells its tasks of a failed job only while none has ever succeeded. Otherwise it submits the next in silence.
    private func recordFailedJobs(in reports: [String: EndpointAssessment.Report], now: UInt64) {
        for (model, backend) in models {
            guard let new = reports[model.upstreamModel] ?? reports[model.id], new.hasCrashed,
                let old = report(of: model, now: now)
            else { continue }
            // Another job than last time is an earlier one that is still listed, unless a task waits for one.
            guard old.job == new.job ? old.state != .failed : backend.history.isStalled else { continue }
            let message =
                "its job ended\(backend.history.isStalled ? " before it took a task" : "") (\(new.reason ?? "failed"))"
            log("a job failed: model=\(model.id) job=\(new.job ?? "unknown") reason=\(message)")
            let failure = TaskFailure(status: 503, code: "globus_job_failed", message: message, fault: .setup)
            backend.changeHistory { $0.on(.failed(failure), now: now) }
        }
    }

    private func reports(from function: String, _ status: StatusRequest) async -> [String: EndpointAssessment.Report]? {
        let request = ComputeTaskRequest(
            endpoint: status.endpoint, function: function,
            arguments: TaskArguments.encode(rawArgumentsJSON: "[" + status.requestJSON + "]"),
            endpointConfig: status.endpoint == backend.settings.endpoint ? backend.settings.endpointConfig : nil,
            resourceSpecification: nil, userRuntime: backend.settings.userRuntime, deadlineSeconds: 120)
        do throws(ComputeFailure) {
            let outcome = await (try backend.service.submit(request)).outcome()
            if case .result(let serialized, _) = outcome, let value = try? TaskResult.decode(serialized) {
                let jobs = ScheduledJob.read(value) { name in
                    models.first { $0.model.upstreamModel == name || $0.model.id == name }?.model.id
                }
                if !jobs.isEmpty { onJobs(jobs) }
                var reports = Self.read(value)
                if Self.listsAllJobs(value) {
                    for (model, _) in models where reports[model.upstreamModel] == nil && reports[model.id] == nil {
                        reports[model.id] = .noJob
                    }
                }
                return reports
            }
            var reason = "its result is invalid"
            if case .failed(let text, _) = outcome { reason = RemoteFailure(exceptionText: text).summary }
            if case .deadline = outcome { reason = "it did not end in time" }
            if case .refused(let refusal) = outcome { reason = refusal.message }
            log("the status function of endpoint \(status.endpoint) returned no report: \(reason)")
            return nil
        } catch {
            log("the status function of endpoint \(status.endpoint) could not be submitted: \(error)")
            return nil
        }
    }

    /// Whether `status.py` could read the scheduler's jobs. It has a fallback when the JSON form fails, and errors about free nodes do not
    /// matter.
    static func listsAllJobs(_ value: WireValue) -> Bool {
        guard ["slurm", "pbs"].contains(value["scheduler"]?.text) else { return false }
        let harmless = ["squeue --json", "qstat -f -F json", "sinfo", "pbsnodes"]
        return (value["errors"]?.items ?? []).allSatisfy { error in harmless.contains { error.text?.hasPrefix($0) == true } }
    }

    /// Parses the result of `status.py`, by model; at most 256 models.
    static func read(_ value: WireValue) -> [String: EndpointAssessment.Report] {
        var found: [String: EndpointAssessment.Report] = [:]
        for item in value["models"]?.items?.prefix(256) ?? [] {
            guard let id = item["id"]?.text, let state = item["state"]?.text.flatMap({ ModelState(rawValue: $0) }) else {
                continue
            }
            let job = item["job"]?.text
            let listed = value["jobs"]?.items?.first { job != nil && $0["id"]?.text == job }
            found[id] = EndpointAssessment.Report(
                state: state, etaSeconds: item["etaSeconds"]?.number.map { max(0, $0) },
                walltimeRemainingSeconds: item["walltimeRemainingSeconds"]?.number.map { max(0, $0) },
                reason: item["reason"]?.text.map { String($0.prefix(200)) }, job: job.map { printable($0.utf8) },
                elapsedSeconds: listed?["elapsedSeconds"]?.number.map { max(0, $0) })
        }
        return found
    }
}

extension ScheduledJob {
    private static let maxJobs = 200
    private static let maxNodes = 100_000.0
    private static let maxSeconds = 10_000_000.0

    /// Parses the jobs that `status.py` reports; at most 200.
    ///
    /// - Parameter model: Maps a model name in a job to this node's model id; nil if there is no such model.
    static func read(_ value: WireValue, model: (String) -> String?) -> [ScheduledJob] {
        var found: [ScheduledJob] = []
        for item in value["jobs"]?.items?.prefix(maxJobs) ?? [] {
            guard let id = item["id"]?.text, id.utf8.count <= 256, let nodes = item["nodes"]?.number, nodes > 0,
                let elapsed = item["elapsedSeconds"]?.number, elapsed > 0
            else { continue }
            let names = item["models"]?.items?.prefix(256).compactMap(\.text) ?? []
            for name in names {
                guard let model = model(name) else { continue }
                found.append(
                    ScheduledJob(
                        id: id, model: model, nodes: min(nodes, maxNodes) / Double(names.count),
                        elapsedSeconds: Int(min(elapsed, maxSeconds))))
            }
        }
        return found
    }
}
