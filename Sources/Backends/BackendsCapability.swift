import API
import Base
import CLinux
import Configuration
import Glibc
import Gossip
import Host
import NodeCore
import Routing
import Synchronization
import Transport

/// The node's own models, which are opened before the router exists.
package struct LocalBackends: Sendable {
    /// This site's Globus Compute client; nil if no model runs behind Globus Compute.
    package let globus: GlobusSite?
    package let backends: ModelBackends
    /// The models that this node serves, by id; replaced by a reload.
    package let served: Snapshot<[String: LocalModel]>

    package init(_ environment: NodeEnvironment, apiURL: String, proxy: HTTPProxy?) throws(CommandFailure) {
        let (configuration, log) = (environment.configuration, environment.log)
        globus = try configuration.globusCompute.map { (compute) throws(CommandFailure) in
            try GlobusSite(configuration, compute, apiURL: apiURL, log: log)
        }
        backends = try ModelBackends(configuration, site: globus, proxy: proxy, log: log)
        served = Snapshot(backends.byID)
    }
}

/// Manages the backends of the node's own models: polls servers and endpoints, starts and stops models, and receives function callbacks.
package final class BackendsCapability: Capability {
    package let node: NodeContext
    private let isPublicationPending = Atomic(false)
    private let globus: GlobusSite?
    private let served: Snapshot<[String: LocalModel]>
    private let offered: Locked<(configured: [LocalModel], leftOut: [String: [String]])>
    private let activeConfiguration: Locked<ActiveConfiguration>
    private let starts: ModelStartStore
    private let startsForOthers: RemoteStartLimiter
    private let callbacks: CallbackRoutes
    /// Indices of the servers and endpoints that have not been polled yet.
    private let unprobed: Locked<Set<Int>>
    private let onNodeTime: @Sendable ([ScheduledJob]) -> Void

    /// - Parameter onNodeTime: records the node-hours that a model's jobs have used.
    package init(_ node: NodeContext, _ local: LocalBackends, onNodeTime: @escaping @Sendable ([ScheduledJob]) -> Void)
        throws(CommandFailure)
    {
        let configuration = node.environment.configuration
        (self.node, globus, served, self.onNodeTime) = (node, local.globus, local.served, onNodeTime)
        offered = Locked((local.backends.models, [:]))
        activeConfiguration = Locked(ActiveConfiguration(configuration: configuration, backends: local.backends))
        starts = ModelStartStore(directory: configuration.stateDirectory, log: node.environment.log)
        startsForOthers = RemoteStartLimiter(limit: configuration.limits.startsForOthers)
        unprobed = Locked(Set(0..<local.backends.servers.count + local.backends.endpoints.count))
        callbacks = CallbackRoutes(
            callbacks: local.globus?.callbacks ?? CallbackTable(), counters: node.api.callbackCounters,
            timeout: nanoseconds(Self.callbackSeconds(configuration.timeouts)),
            internalSecret: try configuration.globusCompute?.internalSecret())
    }

    /// Timeout between two chunks from a function. It exceeds all of the function's own timeouts, so that the function reports which step took
    /// too long.
    private static func callbackSeconds(_ timeouts: TimeoutConfiguration) -> Double {
        timeouts.stallSeconds + timeouts.connectSeconds + 10
    }

    package func register(in registry: inout Registry) {
        callbacks.register(in: &registry)
        registerPin(in: &registry)
        registry.metrics.append(addMetrics)
        registry.healthReports.append { health in
            health.globusQueueSeconds = self.globus?.maxQueueSeconds
            for (reason, ids) in self.offered.withLock({ $0.leftOut }).sorted(by: { $0.key < $1.key }) {
                health.addUnofferedModels(ids, because: reason)
            }
            for model in self.router.localModels {
                guard let problem = model.singleServer?.problem else { continue }
                health.add(NodeHealth.JobProblem(model: model.id, what: problem.what, advice: problem.advice))
            }
        }
        registry.readinessChecks.append {
            let remaining = self.unprobed.withLock { $0.count }
            return remaining > 0 ? "\(remaining) inference servers have not been probed yet" : nil
        }
    }

    private func addMetrics(to page: inout MetricsPage) {
        addAdmissionMetrics(router.localModels.filter { !$0.isAdapter }, to: &page)
        globus?.addMetrics(to: &page)
    }

    /// Whether every server and endpoint has been polled once.
    package var hasProbedAllBackends: Bool { unprobed.withLock { $0.isEmpty } }

    package func start() { watch(activeConfiguration.withLock { $0.backends }) }

    /// False while a server of this node runs a request, so that the node does not exit during other nodes' requests.
    package var isIdle: Bool {
        !served.current.values.contains { model in
            if case .tasks = model.backend { false } else { model.gate.isBusy }
        }
    }

    package func stop() { globus?.stop() }

    // MARK: Reloading

    package func prepareReload(_ next: NodeConfiguration) throws(CommandFailure) -> () -> Void {
        let behindGlobus =
            next.models.first(where: \.backend.needsGlobus)?.id ?? next.sharedJobs.first { $0.backend.endpoint != nil }?.name
        if globus == nil, let behindGlobus {
            throw CommandFailure(
                exitCode: 2,
                message: "\(behindGlobus) needs globusCompute, which is read only at the start: restart the node")
        }
        let old = activeConfiguration.withLock { $0 }
        let backends = try ModelBackends(next, site: globus, proxy: node.links.proxy, log: log, keeping: old)
        let authorities = try backends.renewedAuthorities(next)
        return {
            for (source, context) in authorities { source.replace(with: context) }
            self.serve(backends, next, after: old)
        }
    }

    /// Switches to the new models after their servers have been probed, so that no model is unavailable in between.
    private func serve(_ backends: ModelBackends, _ next: NodeConfiguration, after old: ActiveConfiguration) {
        let added = backends.models.filter { model in !old.backends.models.contains { $0 === model } }
        installHooks(in: added)
        let replaced = old.backends.byID
        let jobIDs = Set(next.models.filter { $0.job != nil }.map(\.id))
        for model in added {
            guard let before = replaced[model.id] else { continue }
            model.gate.succeed(before.gate)
            if jobIDs.contains(model.id) { model.inheritJobs(from: before) }
        }
        // Stop tracking the starts of models that are no longer served.
        for model in old.backends.models where backends.byID[model.id] !== model { startsForOthers.end(model.id) }
        let byID = backends.byID
        for model in old.backends.models where byID[model.id] == nil { model.stopAfterRemoval() }
        for model in next.models {
            byID[model.id]?.offerAdapters(matching: model.adapters)
            byID[model.id]?.declare(model.variant(of: next))
        }
        var flags: [Flag] = []
        let pollers = backends.servers.enumerated().map { index, server in
            let models = backends.models.filter { $0.runs(on: server) }
            if let known = old.pollers.first(where: { $0.watches(models, at: server) }) { return known }
            let flag = Flag()
            flags.append(flag)
            return poll(server, models, on: workers[index % workers.count]) { flag.raise() }
        }
        // The service manager gets no notifications during this wait.
        let deadline = mesh_monotonic_ns() + min(nanoseconds(next.health.timeoutSeconds), Readiness.settlingNanoseconds)
        while !flags.allSatisfy(\.isRaised), mesh_monotonic_ns() < deadline { usleep(5_000) }

        offered.withLock { $0.configured = backends.models }
        _ = refreshServedModels()
        Task { await publishModels() }
        for poller in old.pollers where !pollers.contains(where: { $0 === poller }) {
            if backends.servers.contains(where: poller.watches) { poller.stop() } else { poller.retire() }
        }
        activeConfiguration.withLock { $0 = ActiveConfiguration(configuration: next, backends: backends, pollers: pollers) }
    }

    /// Makes the mesh port serve the configured models and their current adapters.
    private func refreshServedModels() -> [LocalModel] {
        offered.withLock { offered in
            let current = OfferedModels(configured: offered.configured)
            offered.leftOut = current.leftOut
            served.replace(with: Dictionary(current.models.map { ($0.id, $0) }) { first, _ in first })
            return current.models
        }
    }

    private func publishModels() async {
        await mesh.serve {
            isPublicationPending.store(false, ordering: .sequentiallyConsistent)
            return refreshServedModels()
        }
    }

    /// Many models may change at once, and each publication takes time for all of them. So one that has not begun covers later changes too.
    private func modelDidChange() {
        if !isPublicationPending.exchange(true, ordering: .sequentiallyConsistent) { Task { await self.publishModels() } }
    }

    // MARK: Polling

    private func markProbed(_ server: Int) { unprobed.withLock { _ = $0.remove(server) } }

    /// Starts monitoring the backends, and publishes changes.
    private func watch(_ backends: ModelBackends) {
        let mesh = mesh
        installHooks(in: backends.models)
        let pollers = backends.servers.enumerated().map { index, server in
            poll(server, backends.models.filter { $0.runs(on: server) }, on: workers[index % workers.count]) {
                self.markProbed(index)
            }
        }
        activeConfiguration.withLock { $0.pollers = pollers }
        for (index, entry) in backends.endpoints.enumerated() {
            let log = log
            let monitor = EndpointMonitor(
                backend: entry.backend, models: entry.models, status: entry.status,
                interval: nanoseconds(configuration.health.intervalSeconds),
                changed: {
                    Task {
                        await mesh.publishCatalog()
                        self.markProbed(backends.servers.count + index)
                    }
                }, onJobs: onNodeTime, log: { log.warnThrottled("endpoint \($0.prefix(60))", $0) })
            monitor.start(on: workers[index % workers.count])
        }
        globus?.registerFunctions(
            for: backends.endpoints.flatMap(\.backends), needsStatus: backends.endpoints.contains { $0.status != nil },
            on: workers[0])
        globus?.watchCommandFiles(for: backends.endpoints.flatMap(\.backends))
    }

    /// Connects the models to this node's catalog, log, workers and start records.
    private func installHooks(in models: [LocalModel]) {
        let (worker, starts, startsForOthers) = (workers[0], starts, startsForOthers)
        for model in models {
            let (id, router, log) = (model.id, router, log)
            model.installHooks(
                changed: { self.modelDidChange() }, spawn: { worker.spawn($0) }, log: { log.info($0) },
                mayStart: { router.mayStart(id) }, others: startsForOthers, remembered: starts.state(of: id),
                saveStartState: { starts.save($0, of: id) })
        }
    }

    /// Starts polling one server.
    ///
    /// - Parameter onProbed: called after the first probe, and after each probe that changes the catalog.
    private func poll(
        _ server: InferenceServer, _ models: [LocalModel], on worker: Worker, onProbed: @escaping @Sendable () -> Void
    ) -> HealthPoller {
        let poller = HealthPoller(
            server: server, models: models, interval: nanoseconds(configuration.health.intervalSeconds),
            timeout: nanoseconds(configuration.health.timeoutSeconds), workers: workers
        ) {
            Task {
                await self.publishModels()
                // Only after publishing: clients send requests as soon as this node reports ready.
                onProbed()
            }
        }
        poller.start(on: worker)
        return poller
    }
}

extension BackendsCapability: ServerHost {
    package var jobModels: [JobModelEntry] {
        let active = activeConfiguration.withLock { $0 }
        let models = active.backends.byID
        return active.configuration.models.compactMap { settings in
            guard let job = settings.job, let model = models[settings.id], let pool = model.pool else { return nil }
            return JobModelEntry(
                model: model, pool: pool, backend: job, servers: settings.servers,
                start: settings.start ?? StartSettings())
        }
    }

    package var sharedJobs: [SharedJobSettings] { activeConfiguration.withLock { $0.configuration }.sharedJobs }

    package var endpointClient: (any JobEndpointClient)? { globus }

    package func watch(_ server: InferenceServer, of model: LocalModel) -> @Sendable () -> Void {
        let poller = poll(server, [model], on: workers.randomElement() ?? workers[0]) {}
        return { poller.stop() }
    }
}

/// A running node's active configuration, with its backends and health pollers.
package struct ActiveConfiguration: Sendable {
    var configuration: NodeConfiguration
    var backends: ModelBackends
    var pollers: [HealthPoller] = []

    /// Returns the running model that can be reused for `model`, or nil if a new one must be created.
    func model(like model: ModelConfiguration) -> LocalModel? {
        guard let before = configuration.models.first(where: { $0.id == model.id }), before.hasSameBackend(as: model)
        else {
            return nil
        }
        return backends.models.first { $0.id == model.id }
    }
}

extension LocalModel {
    /// Keeps the model available until its jobs have learnt of the reload.
    fileprivate func inheritJobs(from old: LocalModel) {
        guard let oldPool = old.pool, oldPool.supplier != nil, old.upstreamModel == upstreamModel else { return }
        pool?.inheritServers(from: oldPool)
        poolDidChange()
    }
}

extension ModelConfiguration {
    /// Whether both run in the same way. A model's other settings can change while it serves requests.
    func hasSameBackend(as other: ModelConfiguration) -> Bool {
        // Jobs follow their new settings one after another, in the same pool.
        if job != nil, other.job != nil {
            return (backend.upstreamModel, backend.slots, admission) == (
                other.backend.upstreamModel, other.backend.slots, other.admission
            )
        }
        return backend == other.backend && admission == other.admission && start == other.start
    }
}

extension BackendsCapability {
    /// Adds the admission metrics of this node's own models.
    private func addAdmissionMetrics(_ models: [LocalModel], to page: inout MetricsPage) {
        let gates = models.map { (id: $0.id, state: $0.gate.snapshot) }
        func gauge(_ name: String, _ help: String, _ value: (AdmissionState) -> Int) {
            page.family(.gauge, name, help) { series in
                for gate in gates { series.add(["model": gate.id], value(gate.state)) }
            }
        }
        gauge("meshnode_admission_slots", "Requests that may run at once, from configuration and measurement.") { $0.slots }
        gauge("meshnode_admission_configured_slots", "Requests that may run at once, as configured or reported.") {
            $0.configuredSlots
        }
        gauge("meshnode_admission_running", "Requests that have a slot.") { $0.running }
        page.family(.gauge, "meshnode_admission_waiting", "Queued requests, by priority.") { series in
            for gate in gates {
                series.add(["model": gate.id, "priority": "interactive"], gate.state.interactive)
                series.add(["model": gate.id, "priority": "batch"], gate.state.batch)
            }
        }
        page.family(.gauge, "meshnode_admission_expected_wait_seconds", "Expected queue time for a new user's request.") {
            for gate in gates {
                if let seconds = gate.state.expectedSeconds { $0.add(["model": gate.id], seconds) }
            }
        }
        page.family(.histogram, "meshnode_admission_wait_seconds", "Queue time of requests that got a slot.") {
            for gate in gates { $0.add(["model": gate.id], gate.state.statistics.waits) }
        }
        page.family(.counter, "meshnode_admission_refused_total", "Requests that got no slot, by cause.") { series in
            for gate in gates {
                for cause in Gate.Refusal.allCases {
                    series.add(["model": gate.id, "cause": cause.rawValue], gate.state.statistics.refused[cause] ?? 0)
                }
            }
        }
        let members = models.flatMap { model in (model.pool?.members ?? []).map { (model: model, member: $0) } }
        func perServer(_ name: String, _ help: String, _ value: (LocalModel, ServerPool.Member) -> Int) {
            page.family(.gauge, name, help) { series in
                for (model, member) in members {
                    series.add(["model": model.id, "server": member.name], value(model, member))
                }
            }
        }
        perServer("meshnode_pool_server_up", "Whether a server of a model's pool answers.") { $1.state == .running ? 1 : 0 }
        perServer(
            "meshnode_pool_server_ejected", "Whether a server of a pool is left out because it hangs or keeps failing."
        ) {
            $1.isEjected ? 1 : 0
        }
        perServer("meshnode_pool_server_running", "Requests that a server of a pool runs for this node.") { $1.running }
        perServer("meshnode_pool_server_slots", "Requests that a server of a pool may run at once.") {
            $0.pool?.slots(of: $1) ?? 0
        }
        page.family(.counter, "meshnode_starts_total", "Starts of models that were not running, including failed starts.") {
            for model in models { if let counts = model.singleServer?.counts { $0.add(["model": model.id], counts.starts) } }
        }
        page.family(.counter, "meshnode_releases_total", "Models stopped because they were idle.") {
            for model in models {
                if let counts = model.singleServer?.counts { $0.add(["model": model.id], counts.releases) }
            }
        }
    }
}
