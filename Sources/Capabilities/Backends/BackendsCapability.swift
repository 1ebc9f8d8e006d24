import API
import APITypes
import BackendsSettings
import Base
import CLinux
import Configuration
import Glibc
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Scaling
import Synchronization
import Transport

/// The node's own models, which are opened before the router exists.
package struct LocalBackends: Sendable {
    /// This site's Globus Compute client; nil if no model runs behind Globus Compute.
    package let globus: GlobusSite?
    package var backends: ModelBackends { active.backends }
    /// The models that this node serves, by id; replaced by a reload.
    package let served: Snapshot<[String: LocalModel]>
    let lists: ServerLists
    let active: ActiveConfiguration

    package init(_ environment: NodeEnvironment, apiURL: String, proxy: HTTPProxy?) throws(CommandFailure) {
        let (configuration, log) = (environment.configuration, environment.log)
        globus = try configuration.globusCompute.map { (compute) throws(CommandFailure) in
            try GlobusSite(configuration, compute, apiURL: apiURL, log: log)
        }
        lists = ServerLists(directory: configuration.stateDirectory)
        active = try ActiveConfiguration(configuration, lists: lists, site: globus, proxy: proxy, log: log)
        served = Snapshot(active.backends.byID)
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
    private let lists: ServerLists
    private let starts: ModelStartStore
    private let startsForOthers: RemoteStartLimiter
    private let callbacks: CallbackRoutes
    /// Indices of the servers and endpoints that have not been polled yet.
    private let unprobed: Locked<Set<Int>>
    /// Those among them that have been polled, and whose lists the main thread has yet to apply.
    private let awaitingRefresh = Locked<Set<Int>>([])
    private let onNodeTime: @Sendable ([ScheduledJob]) -> Void
    private let jobsSource: @Sendable () -> String

    /// - Parameters:
    ///   - jobsSource: the source of the Globus Compute function for jobs.
    ///   - onNodeTime: records the node-hours that a model's jobs have used.
    package init(
        _ node: NodeContext, _ local: LocalBackends, jobsSource: @escaping @Sendable () -> String,
        onNodeTime: @escaping @Sendable ([ScheduledJob]) -> Void
    ) throws(CommandFailure) {
        self.jobsSource = jobsSource
        let configuration = node.environment.configuration
        (self.node, globus, served, self.onNodeTime) = (node, local.globus, local.served, onNodeTime)
        offered = Locked((local.backends.models, [:]))
        activeConfiguration = Locked(local.active)
        lists = local.lists
        starts = ModelStartStore(directory: configuration.stateDirectory, log: node.environment.log)
        startsForOthers = RemoteStartLimiter(limit: configuration.limits.startsForOthers)
        unprobed = Locked(Set(0..<local.backends.servers.count + local.backends.endpoints.count))
        callbacks = CallbackRoutes(
            callbacks: local.globus?.callbacks ?? CallbackTable(), counters: node.api.callbackCounters,
            timeout: nanoseconds(Self.callbackSeconds(configuration.timeouts)),
            internalSecret: try configuration.globusCompute?.internalSecret(), replicas: node.api.replicas)
    }

    /// Timeout between two chunks from a function. It exceeds all of the function's own timeouts, so that the function reports which step took
    /// too long.
    private static func callbackSeconds(_ timeouts: TimeoutConfiguration) -> Double {
        timeouts.stallSeconds + timeouts.connectSeconds + 10
    }

    package func register(in registry: inout Registry) {
        callbacks.register(in: &registry)
        registerPin(in: &registry)
        registerStop(in: &registry)
        registerProbe(in: &registry)
        registry.replicas.stores.append(ReplicatedPins(models: served))
        registry.replicas.sharedLimits.append {
            let configuration = self.activeConfiguration.withLock { $0.configuration }
            return SharedBackends(configuration, models: self.served.current, globus: self.globus).limits
        }
        registry.metrics.append(addMetrics)
        registry.healthReports.append { health in
            health.globusQueueSeconds = self.globus?.maxQueueSeconds
            let leftOut = self.offered.withLock { $0.leftOut }
                .merging(self.activeConfiguration.withLock { $0.leftOut }, uniquingKeysWith: +)
            for (reason, ids) in leftOut.sorted(by: { $0.key < $1.key }) {
                health.addUnofferedModels(ids, because: reason)
            }
            for model in self.meshState.localModels {
                guard let problem = model.driver?.server.problem(of: model.id) else { continue }
                health.add(NodeHealth.JobProblem(model: model.id, what: problem.what, advice: problem.advice))
            }
            for model in self.meshState.localModels {
                guard case .tasks(let backend as GlobusBackend) = model.backend, let problem = backend.callbackProblem else {
                    continue
                }
                health.add(NodeHealth.JobProblem(model: model.id, what: problem.what, advice: problem.advice))
            }
            if let problem = self.refusedFunctions { health.add(problem) }
        }
        registry.problems.append {
            let entries = self.activeConfiguration.withLock { $0.configuration }.models
            return ServerProblems(
                models: self.meshState.localModels.filter { !$0.isAdapter }, node: self.meshState.me.node,
                demandingPrivateCaches: Set(entries.filter(\.demandsPrivateCache).map(\.id))
            ).all
        }
        registry.readinessChecks.append {
            let remaining = self.unprobed.withLock { $0.count }
            return remaining > 0 ? "\(remaining) inference servers have not been probed yet" : nil
        }
    }

    private var refusedFunctions: NodeHealth.JobProblem? {
        globus?.store.refusal(for: activeConfiguration.withLock { $0.configuration }, jobsSource: jobsSource)
    }

    private func addMetrics(to page: inout MetricsPage) {
        addAdmissionMetrics(meshState.localModels.filter { !$0.isAdapter }, to: &page)
        globus?.addMetrics(to: &page)
    }

    /// Whether every server and endpoint has been polled once.
    package var hasProbedAllBackends: Bool { unprobed.withLock { $0.isEmpty } }

    package func start() {
        watch(activeConfiguration.withLock { $0 })
        watchCertificatesAndNames()
    }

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
        recordNames(for: next)
        let old = activeConfiguration.withLock { $0 }
        let new = try ActiveConfiguration(next, lists: lists, site: globus, proxy: node.links.proxy, log: log, keeping: old)
        let renewals = try new.backends.tlsContexts.map { (tls) throws(CommandFailure) in try tls.prepareRenewal() }
        return {
            for renew in renewals { renew() }
            self.serve(new, after: old)
            for server in new.backends.servers where server.isHosted { _ = server.checks.request() }
            self.refresh()
        }
    }

    /// Renews client certificates, and offers what the servers of `discover` entries list now.
    package func refresh() {
        renewClientCertificates()
        // Read first: a poll that is noted later may have a list that this call does not see.
        let polled = awaitingRefresh.withLock { servers in
            defer { servers.removeAll() }
            return servers
        }
        if lists.takeChange() { serveListedModels() }
        do { try lists.holders.saveChanges() } catch {
            log.warnThrottled("names", "cannot store the models' names: reason=\(error)")
        }
        guard !polled.isEmpty else { return }
        Task {
            await publishModels()
            unprobed.withLock { $0.subtract(polled) }
        }
    }

    private func serveListedModels() {
        let old = activeConfiguration.withLock { $0 }
        do {
            let new = try ActiveConfiguration(
                old.declared, lists: lists, site: globus, proxy: node.links.proxy, log: log, keeping: old)
            serve(new, after: old)
            let (before, after) = (Set(old.backends.byID.keys), Set(new.backends.byID.keys))
            for id in after.subtracting(before).sorted() { log.info("a model was discovered: model=\(id)") }
            for id in before.subtracting(after).sorted() { log.info("its server no longer lists a model: model=\(id)") }
            try lists.save(keeping: Set(new.backends.followed.map(\.url)))
        } catch { log.warnThrottled("discover", "cannot follow the servers' lists of models: reason=\(error)") }
    }

    /// Switches to the new models after their servers have been probed, so that no model is unavailable in between.
    private func serve(_ new: ActiveConfiguration, after old: ActiveConfiguration) {
        let (backends, next) = (new.backends, new.configuration)
        let added = backends.models.filter { model in !old.backends.models.contains { $0 === model } }
        connect(added, of: next)
        let replaced = old.backends.byID
        let jobIDs = Set(next.models.filter { $0.job != nil }.map(\.id))
        for model in added {
            guard let before = replaced[model.id] else { continue }
            let sharesServers = backends.servers.contains { model.runs(on: $0) && before.runs(on: $0) }
            model.gate.succeed(before.gate, sharesServers: sharesServers || jobIDs.contains(model.id))
            if jobIDs.contains(model.id) { model.inheritJobs(from: before) }
        }
        // Stop tracking the starts of models that are no longer served.
        for model in old.backends.models where backends.byID[model.id] !== model { startsForOthers.end(model.id) }
        let byID = backends.byID
        for model in old.backends.models where byID[model.id] == nil { model.driver?.stopAfterRemoval(of: model) }
        for model in next.models {
            byID[model.id]?.offerAdapters(matching: model.adapters)
            byID[model.id]?.declare(model.variant(of: next))
        }
        var flags: [Flag] = []
        let pollers = backends.servers.enumerated().map { index, server in
            let models = backends.models.filter { $0.runs(on: server) }
            let urls = backends.followedURLs(of: server)
            if let known = old.pollers.first(where: { $0.watches(models, at: server, following: urls) }) { return known }
            let flag = Flag()
            flags.append(flag)
            return poll(server, models, on: workers[index % workers.count], follower(of: server, in: new)) { flag.raise() }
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
        activeConfiguration.withLock {
            $0 = new
            $0.pollers = pollers
        }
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

    /// Returns once the routing view has the models as they are now.
    package func publishModels() async {
        await mesh.serve {
            isPublicationPending.store(false, ordering: .sequentiallyConsistent)
            return refreshServedModels()
        }
    }

    /// Many models may change at once, and each publication takes time for all of them. So one that has not begun covers later changes too.
    private func modelDidChange() {
        if !isPublicationPending.exchange(true, ordering: .sequentiallyConsistent) { Task { await self.publishModels() } }
    }

    // MARK: Client certificates, and others' names

    private static let checkNanoseconds: UInt64 = 2_000_000_000
    /// For a node without a paid service, where no name is at stake yet.
    private static let checksPerRecordOfNames = 5

    private var outdatedCertificates: [RenewableTLS] {
        activeConfiguration.withLock { $0.backends }.tlsContexts.filter(\.isOutdated)
    }

    private func watchCertificatesAndNames() {
        workers[0].spawn { context in
            let alarm = Alarm(loop: context.loop)
            for round in 1... {
                await alarm.sleep(nanoseconds: Self.checkNanoseconds)
                let declared = self.activeConfiguration.withLock { $0.declared }
                if round % Self.checksPerRecordOfNames == 0 || declared.models.contains(where: { $0.paidPrefix != nil }) {
                    self.recordNames(for: declared)
                }
                let hasNews = self.lists.hasChanged || self.lists.holders.isUnsaved
                if !self.outdatedCertificates.isEmpty || hasNews { Signals.requestRefresh() }
            }
        }
    }

    /// Notes the names that the paid services of a configuration must leave alone, and those that are added later.
    private func recordNames(for configuration: NodeConfiguration) {
        let prefixes = Set(configuration.models.compactMap(\.paidPrefix))
        // The view may still have the models of an entry that has just been removed.
        let served = activeConfiguration.withLock { $0.declared }.models.compactMap(\.paidPrefix)
        let offers = meshState.view.nameOffers(prefixes: prefixes.union(served), site: meshState.me.siteName)
        let lasting = offers.filter { $0.holder == NameHolders.otherPlace || prefixes.contains($0.holder) }
        if lists.holders.record(lasting, prefixes: prefixes), !prefixes.isEmpty { lists.markChanged() }
    }

    private func renewClientCertificates() {
        for tls in outdatedCertificates {
            let file = tls.settings.clientCertificate?.certificateFile ?? ""
            do throws(CommandFailure) {
                try tls.prepareRenewal()()
                log.info("a client certificate was renewed: file=\(file)")
            } catch {
                // The certificate and the key may not be replaced at the same moment.
                log.warnThrottled("certificate \(file)", "a new client certificate is not used yet: reason=\(error.message)")
            }
        }
    }

    // MARK: Polling

    private func markProbed(_ server: Int) { unprobed.withLock { _ = $0.remove(server) } }

    /// A node is not ready before it offers what the first poll has listed.
    private func markProbedAfterRefresh(_ server: Int) {
        guard unprobed.withLock({ $0.contains(server) }) else { return }
        awaitingRefresh.withLock { _ = $0.insert(server) }
        Signals.requestRefresh()
    }

    /// Nil if no `discover` entry follows the server.
    private func follower(of server: InferenceServer, in active: ActiveConfiguration) -> HealthPoller.Follower? {
        let urls = active.backends.followedURLs(of: server)
        guard !urls.isEmpty else { return nil }
        return HealthPoller.Follower(urls: urls, discovered: active.discoveredNames) { [lists] listed, now in
            for url in urls { lists.onPoll(of: url, listed: listed, now: now) }
            if lists.hasChanged { Signals.requestRefresh() }
        }
    }

    /// Starts monitoring the backends, and publishes changes.
    private func watch(_ active: ActiveConfiguration) {
        let (mesh, backends) = (mesh, active.backends)
        connect(backends.models, of: active.configuration)
        let pollers = backends.servers.enumerated().map { index, server in
            let follower = follower(of: server, in: active)
            return poll(server, backends.models.filter { $0.runs(on: server) }, on: workers[index % workers.count], follower)
            {
                if follower == nil { self.markProbed(index) } else { self.markProbedAfterRefresh(index) }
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
                },
                onJobs: { [onNodeTime] jobs in onNodeTime(jobs.map { $0.ownPart(among: entry.models) }) },
                log: { log.warnThrottled("endpoint \($0.prefix(60))", $0) })
            monitor.start(on: workers[index % workers.count])
        }
        globus?.registerFunctions(
            for: backends.endpoints.flatMap(\.backends), needsStatus: backends.endpoints.contains { $0.status != nil },
            on: workers[0])
        globus?.watchCommandFiles(for: backends.endpoints.flatMap(\.backends))
    }

    /// Connects new models to this node's catalog and log, and gives each its driver unless it runs as jobs.
    private func connect(_ models: [LocalModel], of configuration: NodeConfiguration) {
        let entries = Dictionary(configuration.models.map { ($0.id, $0) }) { first, _ in first }
        for model in models {
            model.installHooks(changed: { self.modelDidChange() }, log: { self.log.info($0) }, others: startsForOthers)
            if let entry = entries[model.id], entry.job == nil { model.setLifecycle(driver(for: entry)) }
        }
    }

    private func driver(for entry: ModelConfiguration) -> ServerDriver {
        let server = entry.singleServer ?? SingleServer(.loadedByServer, launcher: .load)
        if let record = starts.state(of: entry.id) { server.restore(record) }
        return ServerDriver(
            server: server, store: starts, worker: workers[0], log: log,
            mayStart: { [meshState, id = entry.id] in meshState.mayStart(id) })
    }

    /// Starts polling one server.
    ///
    /// - Parameter onProbed: called after the first probe, and after each probe that changes the catalog.
    private func poll(
        _ server: InferenceServer, _ models: [LocalModel], on worker: Worker, _ follower: HealthPoller.Follower? = nil,
        onProbed: @escaping @Sendable () -> Void
    ) -> HealthPoller {
        let probes = ServerProber.Policy(isAutomatic: configuration.health.probes) { [meshState] in
            meshState.isBlocked(model: $0)
        }
        let poller = HealthPoller(
            server: server, models: models, interval: nanoseconds(configuration.health.intervalSeconds),
            timeout: nanoseconds(configuration.health.timeoutSeconds), workers: workers, probes: probes,
            follower: follower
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

extension LocalModel {
    /// Keeps the model available until its jobs have learnt of the reload.
    fileprivate func inheritJobs(from old: LocalModel) {
        guard let oldPool = old.pool, oldPool.supplier != nil, old.upstreamModel == upstreamModel else { return }
        pool?.inheritServers(from: oldPool)
        poolDidChange()
    }
}
