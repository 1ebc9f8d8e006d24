import BackendsSettings
import Base
import Configuration
import Gossip
import LocalModels
import OperatingSystem
import Scaling
import ServerProfiles
import Transport

/// The backends of a configuration's models. Models on the same server share its connections and health checks.
package struct ModelBackends: Sendable {
    package let servers: [InferenceServer]
    package let models: [LocalModel]
    /// Globus Compute models, grouped by endpoint. Each group shares one health check.
    package let endpoints: [WatchedEndpoint]

    /// The servers that `discover` entries follow, each with the URL that an entry gives for it.
    package let followed: [(url: String, server: InferenceServer)]

    /// The servers, by a key that is equal for equivalent configurations.
    private let serversByKey: [String: Connected]

    /// The URLs under which `discover` entries follow a server.
    func followedURLs(of server: InferenceServer) -> [String] { followed.filter { $0.server === server }.map(\.url) }

    var byID: [String: LocalModel] { Dictionary(models.map { ($0.id, $0) }) { first, _ in first } }

    private typealias GlobusModel = (model: LocalModel, backend: GlobusBackend, configured: GlobusComputeBackend)

    package struct WatchedEndpoint: Sendable {
        /// The member of `backends` whose configuration is used to query the endpoint.
        var backend: GlobusBackend
        var models: [LocalModel]
        var backends: [GlobusBackend]
        var status: StatusRequest?
    }

    /// - Parameters:
    ///   - site: the connection to Globus Compute, or nil if no model needs it.
    ///   - proxy: the proxy for outbound connections.
    ///   - running: the active configuration. Models that run unchanged are reused from it, with their requests and queues.
    package init(
        _ configuration: NodeConfiguration, site: GlobusSite?, proxy: HTTPProxy?, log: Logger,
        keeping running: ActiveConfiguration? = nil
    ) throws(CommandFailure) {
        var servers = running?.backends.serversByKey ?? [:]
        var order: [InferenceServer] = []
        var models: [LocalModel] = []
        var globus: [GlobusModel] = []
        var followed: [(url: String, server: InferenceServer)] = []
        func list(_ server: InferenceServer) { if !order.contains(where: { $0 === server }) { order.append(server) } }
        for model in configuration.models {
            if let existing = running?.model(like: model) {
                models.append(existing)
                if model.job == nil { existing.backend.servers.forEach(list) }
                continue
            }
            if case .globusCompute(let compute) = model.backend, let site {
                let backend = site.backend(model, compute)
                let created = Self.model(model, .tasks(backend), configuration, direct: site.offer(model, compute))
                models.append(created)
                globus.append((created, backend, compute))
                continue
            }
            var own: [InferenceServer] = []
            for backend in model.backend.eachServer {
                guard let (key, make) = Self.serverFactory(backend, configuration, proxy, log) else { continue }
                let connected = if let known = servers[key] { known } else { try make() }
                servers[key] = connected
                list(connected.server)
                own.append(connected.server)
            }
            if model.discover != nil {
                followed += zip(model.backend.listURLs, own).map { ($0, $1) }
            } else if own.count == 1 {
                models.append(Self.model(model, .server(own[0]), configuration))
            } else if model.job != nil || !own.isEmpty {
                let pool = ServerPool(slots: model.backend.slots, settings: model.gateSettings(configuration))
                for server in own { pool.add(server, name: "\(server.upstream.target)\(server.basePath)") }
                models.append(Self.model(model, .pool(pool), configuration))
            }
        }
        self.servers = order
        self.models = models
        self.followed = followed
        serversByKey = servers.filter { entry in order.contains { $0 === entry.value.server } }
        endpoints = running?.backends.endpoints ?? site.map { Self.endpoints(globus, $0) } ?? []
    }

    /// Groups models that query the same endpoint in the same way, so that it is queried only once.
    private static func endpoints(_ models: [GlobusModel], _ site: GlobusSite) -> [WatchedEndpoint] {
        var order: [String] = []
        var groups: [String: [GlobusModel]] = [:]
        for entry in models {
            let configured = entry.configured
            let key =
                "\(configured.endpoint) \(configured.endpointConfig ?? "") \(configured.userRuntime ?? "") \(configured.status)"
            if groups[key] == nil { order.append(key) }
            groups[key, default: []].append(entry)
        }
        return order.compactMap { key in
            guard let group = groups[key], let first = group.first else { return nil }
            return WatchedEndpoint(
                backend: first.backend, models: group.map(\.model), backends: group.map(\.backend),
                status: site.status(group.map { ($0.model.id, $0.model.upstreamModel, $0.configured) }))
        }
    }

    /// A server, and the TLS context that it alone uses.
    private struct Connected: Sendable {
        let server: InferenceServer
        let tls: RenewableTLS?
    }

    /// The TLS contexts of all `https` servers.
    var tlsContexts: [RenewableTLS] { serversByKey.values.compactMap(\.tls) }

    /// Returns a server's deduplication key and a closure that creates it, or nil if the backend is not a server.
    private static func serverFactory(
        _ backend: BackendConfiguration, _ configuration: NodeConfiguration, _ proxy: HTTPProxy?, _ log: Logger
    ) -> (String, () throws(CommandFailure) -> Connected)? {
        switch backend {
        case .openAI(let server):
            let token = "\(server.tokenFile ?? "") \(server.tokenCommand.map { "\($0)" } ?? "")"
            let key = "openai \(server.url) \(server.keyFile ?? "") \(server.keyEnvironment ?? "") \(token) \(server.tls)"
            return (
                "\(key) \(server.isExact) \(server.isHosted) \(server.headers) \(server.queries[server.url]?.text ?? "")",
                { () throws(CommandFailure) in
                    try makeServer(
                        server.url, credential: ServerCredential(log: log, proxy: proxy).of(server), tls: server.tls,
                        proxy: proxy, openAI: server, configuration, log)
                }
            )
        case .first(let server):
            var shared = server
            // These settings belong to the model, not to the gateway.
            shared.upstreamModel = nil
            shared.slots = nil
            return (
                "first \(shared)",
                { () throws(CommandFailure) in
                    try makeServer(
                        server.url, credential: ServerCredential(log: log, proxy: proxy).of(server), tls: server.tls,
                        proxy: proxy, gateway: server, configuration, log)
                }
            )
        case .simulated(let url):
            return (
                "simulated \(url)",
                { () throws(CommandFailure) in
                    try makeServer(url, credential: nil, tls: ServerTLS(), proxy: proxy, configuration, log)
                }
            )
        case .globusCompute, .job: return nil
        }
    }

    private static let chatRoute = "/chat/completions"

    private static func makeServer(
        _ url: String, credential: Credential?, tls files: ServerTLS, proxy: HTTPProxy?, openAI: OpenAIBackend? = nil,
        gateway: FirstBackend? = nil,
        _ configuration: NodeConfiguration, _ log: Logger
    ) throws(CommandFailure) -> Connected {
        guard let address = WebAddress(url) else { throw CommandFailure(exitCode: 2, message: "\(url) is not a valid URL") }
        let tls = address.scheme == "https" ? try RenewableTLS(files) : nil
        var settings = Upstream.Settings()
        settings.connectTimeout = nanoseconds(configuration.timeouts.connectSeconds)
        let dialPath = proxy?.dialPath(to: address.host) ?? .direct
        // Proxies drop idle connections, and a silent drop would be noticed only by the next request.
        if case .proxy = dialPath {
            settings.idleLifetime = min(settings.idleLifetime, 2 * nanoseconds(configuration.timeouts.linkKeepAliveSeconds))
        }
        let upstream = Upstream(
            target: HostAndPort(host: address.host, port: address.port), securedBy: tls?.source ?? TLSSource(nil),
            settings: settings,
            dialPath: dialPath)
        // Request paths include their own /v1.
        var path = address.path.withoutTrailingSlashes
        let firstGateway = gateway.map {
            FirstGateway(path: path, version: $0.gatewayVersion)
        }
        let query = openAI?.queries[url]
        // Azure's portal gives the whole address of this route, with a query and without /v1.
        let isWholeAddress = query != nil && path.hasSuffix(chatRoute)
        let isExact = openAI?.isExact == true || isWholeAddress
        let isHosted = openAI?.isHosted == true
        if firstGateway == nil, !isExact { path = path.withoutRoute }
        if isExact, path.hasSuffix(chatRoute) { path.removeLast(chatRoute.count) }
        let server = InferenceServer(
            upstream: upstream, basePath: firstGateway?.basePath ?? path, isExact: isExact, query: query,
            headers: (openAI?.headers ?? gateway?.headers)?.fixed(isHosted: isHosted), isHosted: isHosted,
            credential: credential,
            gateway: firstGateway
        ) { message in
            log.warnThrottled("server \(url) \(message.prefix(80))", "\(url): \(message)")
        }
        return Connected(server: server, tls: tls)
    }

    private static func model(
        _ model: ModelConfiguration, _ backend: Backend, _ configuration: NodeConfiguration, direct: DirectOffer? = nil
    ) -> LocalModel {
        var variant = model.variant(of: configuration)
        variant.direct = direct
        let slots = model.backend.slots
        let gate =
            if case .pool(let pool) = backend { pool.gate } else {
                Gate(slots: slots, settings: model.gateSettings(configuration))
            }
        let created = LocalModel(
            declared: variant, upstreamModel: model.backend.upstreamModel ?? model.id, backend: backend, gate: gate,
            declaredSlots: slots)
        created.offerAdapters(matching: model.adapters)
        return created
    }
}

extension ModelConfiguration {
    fileprivate func gateSettings(_ configuration: NodeConfiguration) -> Gate.Settings {
        var settings = Gate.Settings(
            admission, configuration.limits, measures: backend.kind == .openai || backend.kind == .job)
        // Somebody else's service reads the prompts of all its customers side by side.
        if case .openAI(let server) = backend, server.isHosted { settings.paces = false }
        settings.isLending = start?.sites.isEmpty == false
        return settings
    }
}

extension BackendConfiguration {
    /// The same settings once for each of its URLs.
    fileprivate var eachServer: [BackendConfiguration] {
        guard case .openAI(let server) = self else { return [self] }
        return server.urls.map { url in
            var one = server
            (one.url, one.otherURLs) = (url, [])
            return .openAI(one)
        }
    }

    var slots: Int? {
        switch self {
        case .openAI(let server): server.slots
        case .job(let job): job.slots
        case .globusCompute(let globus): globus.slots
        case .first(let gateway): gateway.slots
        case .simulated: nil
        }
    }
}

extension Gate.Settings {
    /// - Parameter measures: whether responses come directly from a server, so that the time to first token reflects its load.
    package init(_ admission: AdmissionConfiguration, _ limits: LimitConfiguration, measures: Bool = false) {
        self.init()
        queueLimit = admission.queueRequests ?? limits.queueCapacity
        queueNanoseconds = (admission.queueSeconds ?? limits.queueSeconds).map { nanoseconds($0) }
        batchShare = admission.batchShare ?? batchShare
        (reserve, weights) = (admission.reserve, admission.weights)
        mostSlots = admission.mostSlots ?? mostSlots
        mostSlotsByMemory = admission.mostSlots ?? mostSlotsByMemory
        mostSlotsOfCluster = admission.mostSlots ?? mostSlotsOfCluster
        let allowsQueue = queueLimit > 0 && queueNanoseconds != 0
        paces = measures && allowsQueue && admission.feedback != false
        switch admission.feedback {
        case true?: feedback = .on
        case false?: feedback = .off
        case nil: feedback = measures ? .whereUnknown : .off
        }
    }
}
