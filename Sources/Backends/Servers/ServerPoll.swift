import Base
import FoundationEssentials
import Gossip
import Routing
import Synchronization
import Transport

/// One poll of an inference server: its health, its models and its load.
struct ServerPoll {
    /// What the server reported about itself and its models, keyed by its model names.
    struct Report {
        var models: [String: Observation] = [:]
        /// The state of models that the server does not list.
        var unlistedState: ModelState
        var load = ServerLoad()
        /// The load of each model that has its own server behind this one.
        var loads: [String: ServerLoad] = [:]

        func load(of model: String) -> ServerLoad { loads[model] ?? load }
    }

    let pool: ConnectionPool
    let loop: Loop
    let server: InferenceServer
    /// The server's names of the models to report on; a router may list hundreds.
    let wanted: Set<String>
    /// Timeout of each request, in nanoseconds.
    let timeout: UInt64

    var deadline: UInt64 { loop.now &+ timeout }

    func run() async -> Report {
        do throws(TransportError) {
            let list = try await get("/v1/models")
            let cards = list.status == 200 ? ModelCard.list(list.body) : nil
            let engine = cards?.first?.engine
            // SGLang's health check generates a token, which takes seconds, so rely on the model list instead.
            let health = engine == .sglang ? nil : try await getUnlessTimedOut("/health")
            if let health, health.status >= 500 {
                server.forget()
                return Report(unlistedState: health.status == 503 ? reportedState(health) ?? .starting : .failed)
            }
            if list.status == 503 { return Report(unlistedState: .starting) }
            if list.status == 401 { server.report("the server refuses this site's key") }
            guard let cards else { return Report(unlistedState: .failed) }
            var report = Report(unlistedState: health.flatMap { reportedState($0) } ?? .stopped)
            for card in cards {
                let observation = card.observation
                for name in [card.id] + card.aliases where report.models[name] == nil { report.models[name] = observation }
            }
            var isAwake = true
            var isRouter = false
            switch engine {
            case .llamaCpp, .simulated:
                let properties = ServerProperties(try await get("/props").body)
                isRouter = properties?.isRouter == true
                if let properties, isRouter {
                    try await addRouted(cards, loadsOnRequest: properties.loadsOnRequest, &report)
                } else if let properties {
                    for (name, var observation) in report.models {
                        properties.add(to: &observation)
                        report.models[name] = observation
                    }
                    isAwake = !server.setSleeping(properties.isSleeping)
                }
            case .vLLM: try await addVersion(&report)
            case .sglang, nil: break
            }
            try await detectRoutes(engine: engine?.name)
            if let engine {
                for name in wanted where report.models[name]?.state == .running {
                    report.models[name]?.abilities.add(try await detectAbilities(of: name, engine))
                }
            }
            if isAwake, !isRouter, let metrics = try await getUnlessTimedOut("/metrics"), metrics.status == 200 {
                report.load = ServerLoad(metrics.body)
            }
            return report
        } catch {
            server.forget()
            // Log only what needs an operator.
            if error.isRefusal { server.report("the server cannot be reached: \(error.message)") }
            return Report(unlistedState: .offline)
        }
    }

    /// The state in a server's health response, if it is one of our states other than running.
    private func reportedState(_ health: BufferedHTTPResponse) -> ModelState? {
        let status = try? JSONDecoder().decode(Health.self, from: Data(health.body)).status
        let state = status.flatMap { ModelState(rawValue: $0) }
        return state == .running ? nil : state
    }

    func get(_ path: String) async throws(TransportError) -> BufferedHTTPResponse {
        try await server.withCredential { () throws(TransportError) in
            try await pool.request(
                server.upstream, target: server.basePath + path, fields: server.authorizedFields("Accept", "*/*"),
                limit: InferenceServer.maxResponseBytes, deadline: deadline)
        }
    }

    /// Sends a GET that a busy server may answer late. Returns nil on timeout, which does not mean that the server is down.
    private func getUnlessTimedOut(_ path: String) async throws(TransportError) -> BufferedHTTPResponse? {
        do throws(TransportError) { return try await get(path) } catch {
            guard error.code == .timedOut else { throw error }
            return nil
        }
    }

    /// Queries the servers behind a llama.cpp router for what the router does not report, without loading any model.
    private func addRouted(
        _ cards: [ModelCard], loadsOnRequest: Bool, _ report: inout Report
    ) async throws(TransportError) {
        for card in cards {
            for name in [card.id] + card.aliases where wanted.contains(name) {
                report.models[name]?.loadsOnRequest = loadsOnRequest
                guard card.loadState == .loaded, var observation = report.models[name] else { continue }
                let query = "?model=\(percentEncoded(card.id))&autoload=false"
                let response = try await get("/props" + query)
                guard response.status == 200, let properties = ServerProperties(response.body) else { continue }
                properties.add(to: &observation)
                report.models[name] = observation
                guard !server.setSleeping(properties.isSleeping),
                    let metrics = try await getUnlessTimedOut("/metrics" + query),
                    metrics.status == 200
                else { continue }
                report.loads[name] = ServerLoad(metrics.body)
            }
        }
    }

    private func addVersion(_ report: inout Report) async throws(TransportError) {
        let response = try await get("/version")
        guard response.status == 200, let version = try? JSONDecoder().decode(Version.self, from: Data(response.body)) else {
            return
        }
        for name in report.models.keys { report.models[name]?.engineVersion = version.version }
    }

    private struct Health: Decodable { var status: String }
    private struct Version: Decodable { var version: String }
}

/// Polls one inference server at an interval, and immediately when its idle connection closes, which is the first sign that a local server has
/// died.
final class HealthPoller: Sendable {
    private let server: InferenceServer
    private let models: [LocalModel]
    private let interval: UInt64
    private let timeout: UInt64
    private let changed: @Sendable () -> Void
    private let isStopped = Atomic<Bool>(false)

    /// - Parameters:
    ///   - interval: Nanoseconds between polls.
    ///   - timeout: Timeout of each request of a poll, in nanoseconds.
    ///   - changed: Called after the first poll and after each that changes the catalog.
    init(
        server: InferenceServer, models: [LocalModel], interval: UInt64, timeout: UInt64,
        changed: @escaping @Sendable () -> Void
    ) {
        self.server = server
        self.models = models
        self.interval = interval
        self.timeout = timeout
        self.changed = changed
    }

    /// Polls until `stop`.
    func start(on worker: Worker) {
        worker.spawn { context in await self.watch(context) }
    }

    /// Whether it polls exactly these models at this server.
    func watches(_ models: [LocalModel], at server: InferenceServer) -> Bool {
        server === self.server && models.elementsEqual(self.models, by: ===)
    }

    /// Stops before the next poll; returns immediately.
    func stop() { isStopped.store(true, ordering: .relaxed) }

    private func pollServer(_ context: WorkerContext) async -> ServerPoll.Report {
        if let credential = server.credential, credential.authorization == nil {
            await credential.prepare()
            if credential.authorization == nil {
                let failed = Observation(state: .failed, reason: "the key of its server cannot be read: see the node's log")
                return ServerPoll.Report(
                    models: Dictionary(models.map { ($0.upstreamModel, failed) }) { $1 }, unlistedState: .failed)
            }
        }
        let wanted = Set(models.map(\.upstreamModel))
        guard let gateway = server.gateway else {
            return await ServerPoll(
                pool: context.pool, loop: context.loop, server: server, wanted: wanted, timeout: timeout
            ).run()
        }
        let poll = FirstPoll(
            pool: context.pool, server: server, gateway: gateway, wanted: wanted, deadline: context.loop.now &+ timeout)
        return await poll.run()
    }

    private func watch(_ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        var isFirst = true
        while !isStopped.load(ordering: .relaxed) {
            let report = await pollServer(context)
            var hasChanged = isFirst
            isFirst = false
            for model in models {
                let observation = report.models[model.upstreamModel] ?? Observation(state: report.unlistedState)
                if model.observe(observation) { hasChanged = true }
                let load = report.load(of: model.upstreamModel)
                model.observeLoad(running: load.running ?? 0, waiting: load.waiting ?? 0)
                model.runMaintenance()
            }
            if hasChanged { changed() }
            context.pool.onceIdleCloses(server.upstream) { alarm.ring() }
            await alarm.sleep(nanoseconds: interval)
        }
    }
}

/// The result of one probe of an inference server, for the operator who sets it up.
package enum ServerProbe: Sendable, Equatable {
    /// The server accepts the key and has these models; nil if its list has another format.
    case lists(models: [String]?)
    /// The server rejects the key or requires one; the status is 401 or 403.
    case refusesKey(Int)
    /// The server responds with another status.
    case answers(Int)
    case unreachable(String)
}

extension InferenceServer {
    /// Maximum size of the response to a poll.
    static let maxResponseBytes = 4 << 20

    /// The given header field, followed by `Authorization` if there is a key.
    func authorizedFields(_ name: StaticString, _ value: String) -> [(StaticString, String)] {
        guard let authorization else { return [(name, value)] }
        return [(name, value), ("Authorization", authorization)]
    }

    /// Sends a request once the credential is ready, and retries once with a new key after a 401.
    func withCredential(
        _ send: () async throws(TransportError) -> BufferedHTTPResponse
    ) async throws(TransportError) -> BufferedHTTPResponse {
        await credential?.prepare()
        let sentAuthorization = authorization
        let response = try await send()
        guard response.status == 401, let credential, await credential.renew(refused: sentAuthorization) else {
            return response
        }
        return try await send()
    }

    /// Whether a key is sent to the server.
    package var hasKey: Bool { credential != nil }

    /// Requests the server's model list once, with its key.
    ///
    /// - Parameter deadline: Monotonic nanoseconds.
    package func probe(_ pool: ConnectionPool, deadline: UInt64) async -> ServerProbe {
        // A FIRST gateway has no model list at this path, so request the cluster's jobs, as the node's polls do.
        let path = gateway.map { "\($0.path)/\($0.cluster)/jobs" } ?? "\(basePath)/v1/models"
        await credential?.prepare()
        let fields = authorizedFields("Accept", "application/json")
        do throws(TransportError) {
            let response = try await pool.request(
                upstream, target: path, fields: fields, limit: Self.maxResponseBytes, deadline: deadline)
            switch response.status {
            case 200:
                guard gateway == nil else { return .lists(models: nil) }
                let list = try? JSONDecoder().decode(Models.self, from: Data(response.body))
                return .lists(models: list?.data.map(\.id))
            case 401, 403: return .refusesKey(response.status)
            default: return .answers(response.status)
            }
        } catch { return .unreachable(error.message) }
    }

    private struct Models: Decodable {
        struct Card: Decodable { var id: String }
        var data: [Card]
    }
}
