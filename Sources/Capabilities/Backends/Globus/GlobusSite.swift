import APITypes
import BackendsSettings
import Base
import Configuration
import Globus
import Gossip
import LocalModels
import Logins
import OperatingSystem
import Transport
import Trust

/// The shared state of a node's models behind Globus Compute: one client, one request budget and one table of callbacks.
package final class GlobusSite: Sendable {
    package let service: ComputeService
    /// The Globus Compute token of this site's client.
    package let token: ClientToken
    let callbacks = CallbackTable()
    package let store: FunctionStore
    /// Our function as this site registers it.
    package let inference: FunctionStore.Function
    package let configuration: NodeConfiguration
    private let compute: GlobusComputeConfiguration
    private let callbackURL: String
    private let callbackCA: String?
    private let log: Logger
    /// Held while the function for jobs is being registered, so that it gets one id.
    let jobsRegistration = Locked(())

    /// - Parameter apiURL: the URL of this node's API, used for callbacks unless the configuration names another.
    package init(_ configuration: NodeConfiguration, _ compute: GlobusComputeConfiguration, apiURL: String, log: Logger)
        throws(CommandFailure)
    {
        self.configuration = configuration
        self.compute = compute
        self.log = log
        callbackURL = (compute.callbackURL ?? apiURL).withoutTrailingSlashes
        callbackCA = try compute.callbackCAFile.map { (path) throws(CommandFailure) in
            try orFail { try PublicFile.readText(path) }
        }
        inference = configuration.models.contains(where: \.isOffered) ? .inference.opened : .inference
        store = FunctionStore(stateDirectory: configuration.stateDirectory)
        let web = WebClient(compute.services.webSettings(try configuration.proxy?.httpProxy()))
        let services = compute.services.services
        token = ClientToken(
            client: ConfidentialClient(
                clientID: compute.clientID,
                secret: SecretSource(file: compute.secretFile, environment: compute.secretEnvironment).read),
            scope: ClientToken.computeScope, resourceServer: ClientToken.computeServer, services: services, web: web,
            jitter: RetryJitter(seed: .random(in: 0 ... .max)))
        var settings = ComputeSettings()
        settings.requestsPerWindow = compute.requestsPerTenSeconds
        settings.statusSeconds = compute.statusSeconds
        service = ComputeService(
            settings: settings, services: services, token: token, web: web,
            log: { log.warnThrottled("globus \($0.prefix(40))", $0) })
        service.run()
    }

    /// Cancels the tasks that are not submitted yet. Submitted ones keep running unobserved.
    package func stop() { service.stop() }

    /// The backend of one model.
    package func backend(_ model: ModelConfiguration, _ globus: GlobusComputeBackend) -> GlobusBackend {
        var settings = settings(endpoint: globus.endpoint, style: globus.style == .first ? .first : .meshnode)
        settings.serverJSON = Self.serverJSON(globus)
        settings.apiPort = globus.apiPort ?? 0
        settings.endpointConfig = globus.endpointConfig
        settings.resourceSpecification = globus.resourceSpecification
        settings.userRuntime = globus.userRuntime
        settings.deadlineSeconds = globus.deadlineSeconds
        settings.startSeconds = globus.startSeconds
        settings.jobIdleSeconds = globus.jobIdleSeconds
        settings.model = model.id
        settings.upstreamModel = globus.upstreamModel ?? model.id
        settings.embedsOnly = model.description.capabilities.map { $0.contains(.embeddings) && !$0.contains(.chat) } ?? false
        let log = log
        return GlobusBackend(
            settings: settings, function: globus.function ?? store.identifier(of: inference), service: service,
            callbacks: callbacks,
            log: {
                log.warnThrottled(
                    "task \(model.id) \($0.prefix(14)) \($0.split(separator: " reason=").dropFirst().joined().prefix(60))",
                    $0)
            }, logEvent: { log.info($0) })
    }

    /// The offer that lets other sites use the endpoint directly while this site's nodes are down.
    func offer(_ model: ModelConfiguration, _ globus: GlobusComputeBackend) -> DirectOffer? {
        guard let direct = globus.direct else { return nil }
        var offer = DirectOffer(
            entrySites: direct.entrySites, maxAgeSeconds: direct.maxAgeSeconds, endpoint: globus.endpoint, function: "",
            style: globus.style.rawValue, server: Self.serverJSON(globus), upstreamModel: globus.upstreamModel ?? model.id,
            endpointConfig: globus.endpointConfig, resourceSpecification: globus.resourceSpecification,
            userRuntime: globus.userRuntime, deadlineSeconds: globus.deadlineSeconds,
            slots: globus.slots ?? Self.directSlots)
        if globus.startSeconds != GlobusComputeBackend.initial.startSeconds { offer.startSeconds = globus.startSeconds }
        return offer
    }

    private static let directSlots = 8

    /// A model that runs requests at another site's endpoint, with our client and our callbacks.
    ///
    /// - Parameter site: the site whose node made the offer.
    /// - Returns: nil if the offer is invalid or this site has not approved that site's endpoint. Without the approval, a peer could name any
    ///   endpoint that is open to us, with its own function and rules.
    package func direct(_ variant: Variant, _ offer: DirectOffer, of site: String) -> LocalModel? {
        guard compute.direct.contains(where: { $0.site == site && $0.endpoints.contains(offer.endpoint) }),
            offer.style == FunctionStyle.meshnode.rawValue, Names.isModel(offer.upstreamModel),
            (1...512).contains(offer.upstreamModel.utf8.count), let server = try? WireJSON.parse(offer.server),
            server.pairs != nil
        else { return nil }
        var settings = settings(endpoint: offer.endpoint, style: .meshnode)
        settings.serverJSON = WireJSON.write(server, style: .compact)
        settings.model = variant.id
        settings.upstreamModel = offer.upstreamModel
        settings.endpointConfig = offer.endpointConfig
        settings.resourceSpecification = offer.resourceSpecification
        settings.userRuntime = offer.userRuntime
        settings.deadlineSeconds = min(max(offer.deadlineSeconds, 1), 86_400)
        if let seconds = offer.startSeconds {
            let range = GlobusComputeBackend.startSecondsRange
            settings.startSeconds = min(max(seconds, range.lowerBound), range.upperBound)
        }
        let log = log
        let backend = GlobusBackend(
            settings: settings, function: offer.function, service: service, callbacks: callbacks,
            log: { log.warnThrottled("direct \($0.prefix(40))", $0) }, logEvent: { log.info($0) })
        let slots = min(max(offer.slots, 1), 1000)
        return LocalModel(
            declared: variant, upstreamModel: offer.upstreamModel, backend: .tasks(backend),
            gate: Gate(slots: slots, settings: Gate.Settings(AdmissionConfiguration.initial, configuration.limits)),
            declaredSlots: slots)
    }

    package func settings(endpoint: String, style: FunctionStyle) -> GlobusBackendSettings {
        GlobusBackendSettings(
            endpoint: endpoint, style: style, callbackURL: callbackURL, callbackCA: callbackCA,
            callbackProxy: compute.callbackProxy,
            connectSeconds: configuration.timeouts.connectSeconds,
            stallSeconds: configuration.timeouts.stallSeconds)
    }

    package static func serverJSON(_ globus: GlobusComputeBackend) -> String {
        let url = (globus.serverURL ?? "").withoutTrailingSlashes.withoutRoute
        func text(_ value: String?) -> String { value.map(Quoting.json) ?? "null" }
        return #"{"url":\#(text(url)),"keyEnvironment":\#(text(globus.serverKeyEnvironment)),"#
            + #""caFile":\#(text(globus.serverCAFile)),"ca":null,"verify":true}"#
    }

    // MARK: Functions

    /// Registers the functions that models need and that are not registered yet, retrying until it succeeds.
    func registerFunctions(for backends: [GlobusBackend], needsStatus: Bool, on worker: Worker) {
        let waiting = backends.filter { $0.function == nil }
        var others = needsStatus ? [FunctionStore.Function.status] : []
        if configuration.models.contains(where: \.needsBatchFunction) { others.append(.batch) }
        others.removeAll { store.identifier(of: $0) != nil }
        guard !waiting.isEmpty || !others.isEmpty else { return }
        let wanted = others
        worker.spawn { context in
            let alarm = Alarm(loop: context.loop)
            var backoffSeconds = Backoff<UInt64>(first: 1, limit: 60)
            while await !self.register(waiting, wanted) {
                await alarm.sleep(nanoseconds: backoffSeconds.next() * 1_000_000_000)
            }
        }
    }

    /// Watches the files that `meshnode globus register` and `meshnode globus check` write to the state directory.
    func watchCommandFiles(for backends: [GlobusBackend]) {
        let usingOurFunction = backends.filter { backend in
            let model = configuration.models.first { $0.id == backend.settings.model }
            return if case .globusCompute(let globus) = model?.backend { globus.function == nil } else { false }
        }
        Task.detached { [self] in
            var stamp: FileStamp?
            var check = CallbackCheck.Receiver(directory: configuration.stateDirectory, callbacks: callbacks)
            while (try? await Task.sleep(for: .seconds(1))) != nil {
                check.poll()
                let current = FileStamp(store.path)
                guard current != stamp else { continue }
                stamp = current
                guard let identifier = store.identifier(of: inference) else { continue }
                for backend in usingOurFunction { backend.useFunction(identifier) }
            }
        }
    }

    private func register(_ backends: [GlobusBackend], _ others: [FunctionStore.Function]) async -> Bool {
        do {
            if !backends.isEmpty {
                let identifier = try await registered(inference)
                for backend in backends { backend.useFunction(identifier) }
            }
            for function in others { _ = try await registered(function) }
            return true
        } catch {
            log.warnThrottled("register", "our functions are not registered with Globus Compute yet: \(error)")
            return false
        }
    }

    func registered(_ function: FunctionStore.Function) async throws -> String {
        if let known = store.identifier(of: function) { return known }
        guard !store.isRefused(function) else {
            throw CommandFailure(
                exitCode: 1, message: "\(GlobusFault.oldFunction) \(function.name): \(FunctionStore.renewalAdvice)")
        }
        let identifier = try await service.register(function.registration())
        try store.save(identifier, for: function)
        log.info("registered \(function.name) with Globus Compute as \(identifier)")
        return identifier
    }

    /// The input and schedule of one endpoint's status function, or nil if status is off.
    ///
    /// - Parameter models: the models with the same `status` at the same endpoint. One task reports on all of them.
    package func status(_ models: [(id: String, name: String, globus: GlobusComputeBackend)]) -> StatusRequest? {
        guard let globus = models.first?.globus, globus.status.isOn else { return nil }
        let store = store
        let configuredFunction = globus.status.function
        let endpoint = globus.status.endpoint ?? globus.endpoint
        // A login node does not reach a server on a compute node's loopback.
        let reachable = models.filter {
            endpoint == globus.endpoint || $0.globus.serverURL.flatMap { WebAddress($0) }?.isLoopback == false
        }
        let servers = reachable.map { model in
            #"\#(Self.serverJSON(model.globus).dropLast()),"models":[\#(Quoting.json(model.name))]}"#
        }
        let labels = models.map { EndpointTemplates.label(of: $0.id).replacing(".", with: "[.]") }.joined(separator: "|")
        let names = models.map { Quoting.json($0.name) }.joined(separator: ",")
        let jobs = #"{"match":"^parsl[.](\#(labels))-HighThroughputExecutor[.]","models":[\#(names)]}"#
        return StatusRequest(
            endpoint: endpoint,
            function: { configuredFunction ?? store.identifier(of: .status) },
            requestJSON: globus.status.order
                ?? #"{"version":1,"scheduler":"auto","ownJobs":true,"jobs":[\#(jobs)],"servers":[\#(servers.joined(separator: ","))]}"#,
            intervalSeconds: globus.status.intervalSeconds,
            isEndpointOfModels: configuration.models.contains { $0.runs(at: endpoint) })
    }
}

extension GlobusComputeConfiguration {
    /// The secret with which FIRST's functions authenticate, or nil if none run here.
    package func internalSecret() throws(CommandFailure) -> [UInt8]? {
        guard internalSecretFile != nil || internalSecretEnvironment != nil else { return nil }
        let secret = try orFail(SecretSource(file: internalSecretFile, environment: internalSecretEnvironment).read)
        // FIRST's documented default is known to everyone.
        guard secret.utf8.count >= 16, secret != "default-secret-change-me" else {
            throw CommandFailure(
                exitCode: 2, message: "the internal secret of FIRST's functions must have 16 characters or more")
        }
        return Array(secret.utf8)
    }
}

extension ModelConfiguration {
    /// Whether the model's batches use our function, which this node must register.
    package var needsBatchFunction: Bool {
        guard case .globusCompute(let globus) = backend, let batch = globus.batch else { return false }
        return batch.style == .meshnode && batch.function == nil
    }

    /// Whether its requests or batches run at that endpoint of Globus Compute.
    package func runs(at endpoint: String) -> Bool {
        guard case .globusCompute(let globus) = backend else { return false }
        return globus.endpoint == endpoint || globus.batch?.endpoint == endpoint
    }
}

extension GlobusSite {
    /// How long a new Globus task would wait for submission at the slowest endpoint.
    var maxQueueSeconds: Double { service.figures.endpoints.values.map(\.queueDelaySeconds).max() ?? 0 }

    /// Adds the metrics of this site's Globus Compute client.
    func addMetrics(to page: inout MetricsPage) {
        let figures = service.figures
        let counters = figures.counters
        page.counter("meshnode_globus_orders_total", "Requests sent as Globus tasks.", counters.orders)
        page.counter("meshnode_globus_submits_total", "Submissions, each with one or more Globus tasks.", counters.submits)
        page.counter("meshnode_globus_polls_total", "Polls for results.", counters.polls)
        page.counter("meshnode_globus_questions_total", "Status and registration requests.", counters.questions)
        page.counter("meshnode_globus_results_total", "Results fetched.", counters.results)
        page.counter("meshnode_globus_failed_total", "Globus tasks that failed.", counters.failed)
        page.counter("meshnode_globus_lost_total", "Globus tasks that the service lost.", counters.lost)
        page.counter("meshnode_globus_past_deadline_total", "Globus tasks past their deadline.", counters.pastDeadline)
        page.counter("meshnode_globus_resubmissions_total", "Globus tasks submitted a second time.", counters.resubmissions)
        page.counter("meshnode_globus_throttled_total", "Responses of Globus Compute with status 429.", counters.throttled)
        page.gauge("meshnode_globus_window_used", "Calls to Globus Compute in the last ten seconds.", figures.windowUsed)
        page.gauge("meshnode_globus_window_allowed", "Calls to Globus Compute allowed in ten seconds.", figures.windowLimit)
        page.gauge("meshnode_globus_callbacks", "Globus tasks whose function may call back.", callbacks.count)
        let rows: [(String, String, (EndpointStatistics) -> Double?)] = [
            ("queued", "Globus tasks not yet submitted", { Double($0.queued) }),
            ("outstanding", "Submitted Globus tasks whose outcome is unknown", { Double($0.outstanding) }),
            ("submission_wait_seconds", "Median wait for submission in the last minute", { $0.medianWaitSeconds }),
            ("queue_delay_seconds", "How long a new Globus task would wait for submission", { $0.queueDelaySeconds }),
        ]
        for (name, help, value) in rows {
            page.family(.gauge, "meshnode_globus_endpoint_\(name)", "\(help), by endpoint.") { series in
                for (endpoint, figures) in figures.endpoints.sorted(by: { $0.key < $1.key }) {
                    if let value = value(figures) { series.add(["endpoint": "\(endpoint)"], value) }
                }
            }
        }
    }
}
