import Base
import CLinux
import Globus
import Gossip
public import Transport

/// How the status function is asked for the models of one endpoint.
public struct StatusOrder: Sendable {
    /// UUIDs of the endpoint that runs it and, once registered, of the function.
    public var endpoint: String
    public var function: @Sendable () -> String?
    /// Its order, a JSON object.
    public var orderJSON: String
    public var intervalSeconds: Double
    /// Whether models run at that endpoint too, so that its nodes are jobs of a scheduler.
    public var isEndpointOfModels: Bool

    public init(
        endpoint: String, function: @escaping @Sendable () -> String?, orderJSON: String, intervalSeconds: Double,
        isEndpointOfModels: Bool
    ) {
        self.endpoint = endpoint
        self.function = function
        self.orderJSON = orderJSON
        self.intervalSeconds = intervalSeconds
        self.isEndpointOfModels = isEndpointOfModels
    }
}

/// Watches the models behind one Globus Compute endpoint.
public final class EndpointWatch: Sendable {
    /// By whose client and configuration the endpoint is asked.
    private let backend: GlobusBackend
    private let models: [(model: LocalModel, backend: GlobusBackend)]
    private let status: StatusOrder?
    private let interval: UInt64
    private let changed: @Sendable () -> Void
    private let took: @Sendable ([ScheduledJob]) -> Void
    private let log: @Sendable (String) -> Void
    private struct Known {
        var reports: [String: EndpointJudgement.Report] = [:]
        /// Monotonic nanoseconds.
        var reportedAt: UInt64 = 0
        var endpoint = EndpointJudgement.Endpoint.unknown
        var endpointAt: UInt64 = 0
        var consoleNodes: Int?
        var consoleDueAt: UInt64 = 0
    }
    private let known = Locked(Known())

    /// Nanoseconds for which the service's last word holds while it cannot be asked.
    private static let endpointKept: UInt64 = 180_000_000_000
    /// Intervals for which a report holds while no newer one comes.
    private static let reportIntervals = 3.0

    /// - Parameters:
    ///   - backend: one of them: by its configuration the endpoint is asked.
    ///   - models: those behind one endpoint of Globus Compute; others are not watched.
    ///   - status: nil: the endpoint's own word and our requests must do.
    ///   - interval: nanoseconds between two looks; what the service told is kept for a minute whatever this is.
    ///   - changed: called after each look that changed what the catalog says, and after the first.
    ///   - took: told what jobs of these models have taken, each time that is known anew.
    public init(
        backend: GlobusBackend, models: [LocalModel], status: StatusOrder?, interval: UInt64,
        changed: @escaping @Sendable () -> Void, took: @escaping @Sendable ([ScheduledJob]) -> Void,
        log: @escaping @Sendable (String) -> Void
    ) {
        self.backend = backend
        self.models = models.compactMap { model in
            if case .globus(let backend) = model.backend { (model, backend) } else { nil }
        }
        self.status = status
        self.interval = interval
        self.changed = changed
        self.took = took
        self.log = log
    }

    /// Watches until the program ends.
    public func start(on worker: Worker) {
        for (_, backend) in models {
            backend.onChange { worker.spawn { _ in if self.judge() { self.changed() } } }
        }
        worker.spawn { context in await self.watch(context.loop) }
        guard let status else { return }
        worker.spawn { context in await self.ask(status, context.loop) }
    }

    private func watch(_ loop: Loop) async {
        let alarm = Alarm(loop: loop)
        var isFirst = true
        while true {
            await look(now: loop.now)
            if judge() || isFirst { changed() }
            isFirst = false
            for (model, _) in models { model.attendTo() }
            await alarm.sleep(nanoseconds: interval)
        }
    }

    /// Sets each model's state from what is known; true if any has changed.
    private func judge() -> Bool {
        let now = mesh_monotonic_ns()
        let (endpoint, consoleNodes) = known.withLock { ($0.endpoint, $0.consoleNodes) }
        let isBusy = backend.callbacks.hasWorked(at: backend.userEndpoint, withinSeconds: 0)
        var hasChanged = false
        for (model, backend) in models {
            let judgement = EndpointJudgement(
                endpoint: endpoint, report: report(of: model, now: now), consoleNodes: consoleNodes,
                history: backend.history,
                isBusy: isBusy, jobIdleSeconds: backend.settings.jobIdleSeconds, now: now)
            backend.lacksJob = judgement.lacksJob
            if model.observe(judgement.observation) { hasChanged = true }
        }
        return hasChanged
    }

    /// Asks the service. While that fails its last answer holds for a while: one failed question takes no model out of service.
    private func look(now: UInt64) async {
        do throws(ComputeFailure) {
            let status = try await backend.service.status(of: backend.settings.endpoint)
            let waiting = (status.pendingTasks ?? 0) + (status.outstandingTasks ?? 0)
            // An engine of threads or processes has workers and no managers.
            let managers = status.managers ?? status.totalWorkers.map { min($0, 1) }
            known.withLock {
                $0.endpoint = status.isOnline ? .online(managers: managers, waiting: waiting) : .offline
                $0.endpointAt = now
            }
            if status.isOnline, managers == nil { await readConsole(now: now) }
        } catch {
            log("the status of endpoint \(backend.settings.endpoint) cannot be had: \(error.message)")
            known.withLock { if now &- $0.endpointAt >= Self.endpointKept { $0.endpoint = .unknown } }
        }
    }

    /// Only an owner with a subscription may read the console: after a refusal it is asked once an hour.
    private func readConsole(now: UInt64) async {
        guard known.withLock({ now >= $0.consoleDueAt }) else { return }
        var nodes: Int?
        var seconds = backend.service.statusSeconds
        do throws(ComputeFailure) {
            let all = try await backend.service.nodesOfUserEndpoints(of: backend.settings.endpoint)
            // The console does not say whose each user endpoint is.
            if all.allSatisfy({ $0 == 0 }) { nodes = 0 }
            if all.count == 1, backend.settings.endpointConfig == nil { nodes = all[0] }
        } catch {
            if error.status != 503 { seconds = 3600 }
        }
        known.withLock { ($0.consoleNodes, $0.consoleDueAt) = (nodes, now + UInt64(seconds * 1e9)) }
    }

    /// What the status function last said of a model, as long as that is not too old; its times count on.
    private func report(of model: LocalModel, now: UInt64) -> EndpointJudgement.Report? {
        guard let status else { return nil }
        let (found, at) = known.withLock { ($0.reports[model.upstreamModel] ?? $0.reports[model.id], $0.reportedAt) }
        let age = Double(now &- min(at, now)) / 1e9
        guard var report = found, age <= status.intervalSeconds * Self.reportIntervals + 120 else { return nil }
        report.walltimeRemainingSeconds = report.walltimeRemainingSeconds.map { max(0, $0 - age) }
        report.etaSeconds = report.etaSeconds.map { max(0, $0 - age) }
        return report
    }

    /// Whether the status function's task could make the endpoint start a job. Nobody's node-hours are spent on a question, so an endpoint
    /// whose status is unknown counts as one that would.
    private func wouldStartJob(_ status: StatusOrder) async -> Bool {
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

    private func ask(_ status: StatusOrder, _ loop: Loop) async {
        let alarm = Alarm(loop: loop)
        while true {
            guard let function = status.function(), await !wouldStartJob(status) else {
                await alarm.sleep(nanoseconds: 5_000_000_000)
                continue
            }
            if let found = await reports(from: function, status) {
                let now = loop.now
                known.withLock {
                    $0.reports = found
                    $0.reportedAt = now
                }
            }
            await alarm.sleep(nanoseconds: UInt64(status.intervalSeconds * 1e9))
        }
    }

    private func reports(from function: String, _ status: StatusOrder) async -> [String: EndpointJudgement.Report]? {
        let order = ComputeOrder(
            endpoint: status.endpoint, function: function,
            arguments: TaskArguments.encode(rawArgumentsJSON: "[" + status.orderJSON + "]"),
            endpointConfig: status.endpoint == backend.settings.endpoint ? backend.settings.endpointConfig : nil,
            resourceSpecification: nil, userRuntime: backend.settings.userRuntime, deadlineSeconds: 120)
        do throws(ComputeFailure) {
            let outcome = await (try backend.service.submit(order)).outcome()
            if case .result(let serialized, _) = outcome, let value = try? TaskResult.decode(serialized) {
                let jobs = ScheduledJob.read(value) { name in
                    models.first { $0.model.upstreamModel == name || $0.model.id == name }?.model.id
                }
                if !jobs.isEmpty { took(jobs) }
                var reports = Self.read(value)
                if Self.listsAllJobs(value) {
                    for (model, _) in models where reports[model.upstreamModel] == nil && reports[model.id] == nil {
                        reports[model.id] = .noJob
                    }
                }
                return reports
            }
            var why = "its result is none that it returns"
            if case .failed(let text, _) = outcome { why = RemoteFailure(exceptionText: text).summary }
            if case .deadline = outcome { why = "it did not end in time" }
            if case .refused(let refusal) = outcome { why = refusal.message }
            log("the status function of endpoint \(status.endpoint) brought no report: \(why)")
            return nil
        } catch {
            log("the status function of endpoint \(status.endpoint) could not be submitted: \(error.message)")
            return nil
        }
    }

    /// Whether `status.py` could read the scheduler's jobs. It has a second way where the JSON form fails, and free nodes do not matter.
    static func listsAllJobs(_ value: WireValue) -> Bool {
        guard ["slurm", "pbs"].contains(value["scheduler"]?.text) else { return false }
        let harmless = ["squeue --json", "qstat -f -F json", "sinfo", "pbsnodes"]
        return (value["errors"]?.items ?? []).allSatisfy { error in harmless.contains { error.text?.hasPrefix($0) == true } }
    }

    /// What `status.py` returns, by model; at most 256.
    static func read(_ value: WireValue) -> [String: EndpointJudgement.Report] {
        var found: [String: EndpointJudgement.Report] = [:]
        for item in value["models"]?.items?.prefix(256) ?? [] {
            guard let id = item["id"]?.text, let state = item["state"]?.text.flatMap({ ModelState(rawValue: $0) }) else {
                continue
            }
            found[id] = EndpointJudgement.Report(
                state: state, etaSeconds: item["etaSeconds"]?.number.map { max(0, $0) },
                walltimeRemainingSeconds: item["walltimeRemainingSeconds"]?.number.map { max(0, $0) },
                reason: item["reason"]?.text.map { String($0.prefix(200)) })
        }
        return found
    }
}
