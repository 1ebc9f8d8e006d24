import Base
import FoundationEssentials
import Gossip
import LocalModels
import Transport

/// One poll of an inference server: its health, its models and its load.
struct ServerPoll {
    /// What the server reported about itself and its models, keyed by its model names.
    struct Report {
        var models: [String: Observation] = [:]
        /// The state of models that the server does not list, and why.
        var unlistedState: ModelState
        var reason: String?
        /// Why the server did not answer.
        var error: TransportError?
        var load = ServerLoad()
        /// The load of each model that has its own server behind this one.
        var loads: [String: ServerLoad] = [:]
        /// Set if the server loads its models by itself.
        var contents: ServerTurns.Contents?
        /// The server's list of models; nil if it gave none.
        var listed: [ListedModel]?

        func load(of model: String) -> ServerLoad { loads[model] ?? load }

        func observation(of model: String) -> Observation {
            models[model] ?? Observation(state: unlistedState, reason: reason)
        }

        /// Whether the server lists any model.
        var isUp: Bool { !models.isEmpty }

        /// Whether new connections are refused or closed at once.
        var hasStoppedListening: Bool { error?.code == .connectionLost || error?.code == .endOfStream }
    }

    let pool: ConnectionPool
    let loop: Loop
    let server: InferenceServer
    let profile: ServerProfile
    /// The server's names of the models to report on; a router may list hundreds.
    let wanted: Set<String>
    /// Timeout of each request, in nanoseconds.
    let timeout: UInt64
    /// The wanted models that `discover` entries have found; nil if no entry follows the server's list.
    var discovered: Set<String>?
    /// The models that take only tasks. The server need not list them.
    var taskModels: Set<String> = []

    var deadline: UInt64 { loop.now &+ timeout }

    func run() async -> Report {
        if wanted.isEmpty, discovered == nil, !taskModels.isEmpty { return await reportOnTaskServer() }
        var report = await reportOnListedModels()
        guard report.isUp else { return report }
        for name in taskModels where report.models[name] == nil { report.models[name] = Observation(state: .running) }
        return report
    }

    /// A server of tasks runs if it answers, unless its `/health` says otherwise. It need not have that route.
    private func reportOnTaskServer() async -> Report {
        let health: BufferedHTTPResponse
        do throws(TransportError) { health = try await get("/health") } catch { return report(after: error) }
        if let report = server.report(ofCertificateRefusal: health) { return report }
        switch health.status {
        case 401:
            server.report("the server refuses this site's key")
            return Report(unlistedState: .failed)
        case 503: return Report(unlistedState: reportedState(health) ?? .starting)
        // Python's own server answers 501 to a method that it lacks.
        case 500, 502, 504...: return Report(unlistedState: .failed)
        default:
            var report = Report(unlistedState: .stopped)
            for name in taskModels { report.models[name] = Observation(state: .running) }
            return report
        }
    }

    private func report(after error: TransportError) -> Report {
        // Log only what needs an operator.
        if error.isRefusal { server.report("the server cannot be reached: \(error.message)") }
        return Report(
            unlistedState: .offline, reason: CertificateRefusal(error).map { "its server \($0.description)" }, error: error)
    }

    private func reportOnListedModels() async -> Report {
        do throws(TransportError) {
            let list = try await get("/v1/models")
            if let report = server.report(ofCertificateRefusal: list) { return report }
            if list.status == 401 { server.report("the server refuses this site's key") }
            let listed = list.status == 200 ? await offLoop(.parsing(list.body.count)) { ModelCard.list(list.body) } : nil
            guard let cards = list.status == 503 ? [] : listed else {
                return Report(unlistedState: .failed)
            }
            guard let first = cards.first else {
                var report = try await reportWithoutModels(isStarting: list.status == 503)
                if report.unlistedState == .stopped { report.listed = [] }
                return report
            }
            try await identify(by: first)
            if let report = try await reportUnlessReady() { return report }
            return try await report(on: cards)
        } catch { return report(after: error) }
    }

    /// Any server may be asked for its health while it has no model to generate with.
    private func reportWithoutModels(isStarting: Bool) async throws(TransportError) -> Report {
        let health = try await getUnlessTimedOut("/health")
        if let status = health?.status, status >= 500, status != 503 { return Report(unlistedState: .failed) }
        let otherwise: ModelState = isStarting || health?.status == 503 ? .starting : .stopped
        return Report(unlistedState: health.flatMap(reportedState) ?? otherwise)
    }

    private func reportUnlessReady() async throws(TransportError) -> Report? {
        guard let path = profile.readinessPath, let health = try await getUnlessTimedOut(path), health.status >= 500 else {
            return nil
        }
        // vLLM listens only once it has started.
        if profile.engine == .vLLM { return Report(unlistedState: .failed, reason: "the engine of its server has died") }
        return Report(unlistedState: health.status == 503 ? reportedState(health) ?? .starting : .failed)
    }

    private func report(on cards: [ModelCard]) async throws(TransportError) -> Report {
        var report = Report(unlistedState: .stopped, reason: reportMissing(among: cards))
        let locations = profile.engine == .ollama ? try await ollamaLocations(of: cards) : [:]
        let ownCards = cards.filter { locations[$0.id] != .remote }
        if discovered != nil { report.listed = ownCards.map { $0.listed(at: profile.engine) } }
        let byID = Dictionary(cards.map { ($0.id, $0) }) { first, _ in first }
        // vLLM lists a model under each of its names, and gives only the first as an adapter's parent.
        func weights(of name: String) -> String { byID[name].flatMap { $0.parent == nil ? $0.root : nil } ?? name }
        let adapters = Dictionary(grouping: cards.filter { $0.parent != nil }) { weights(of: $0.parent ?? "") }
        for card in cards {
            var observation = card.observation
            observation.engine = profile.engine?.name
            observation.location = locations[card.id] ?? .atServer
            // A LoRA adapter has the context of its base model.
            if let parent = card.parent, card.contextTokens == nil {
                observation.contextTokens = byID[parent]?.contextTokens
            }
            if wanted.contains(card.id) { observation.adapters = adapters[weights(of: card.id)]?.map(\.id) ?? [] }
            for name in card.names(at: profile.engine) where report.models[name] == nil { report.models[name] = observation }
        }
        reportRemoteModels(in: &report)
        if try await addDetails(cards, &report), let metrics = try await getUnlessTimedOut(profile.metricsPath) {
            profile.load = metrics.status == 200 ? ServerLoad(metrics.body) : ServerLoad()
        }
        report.load = profile.load
        guard !report.load.isAsleep else {
            for name in report.models.keys {
                report.models[name]?.state = .stopped
                report.models[name]?.reason = "its server is asleep"
            }
            return report
        }
        try await detectRoutes()
        guard let engine = profile.engine else { return report }
        for name in wanted where report.models[name]?.state == .running {
            let abilities = try await detectAbilities(of: name, engine, base: byID[name]?.parent)
            report.models[name]?.abilities.add(abilities)
        }
        if engine == .ollama { try await addOllamaMemory(ownCards, &report) }
        return report
    }

    /// Logs each wanted model that the server does not list once, and returns the reason for their state.
    private func reportMissing(among cards: [ModelCard]) -> String? {
        let missing = wanted.subtracting(cards.flatMap { $0.names(at: profile.engine) })
        defer { profile.missing = missing }
        guard !missing.isEmpty else { return nil }
        let names = cards.prefix(8).map { $0.id.prefix(200) }.joined(separator: ", ") + (cards.count > 8 ? ", …" : "")
        for name in missing.subtracting(profile.missing).subtracting(discovered ?? []).sorted() {
            server.report("the server does not list \(name), only \(names): set backend.upstreamModel to one of those")
        }
        return "its server lists only \(names)"
    }

    /// Adds what an engine says about its models on routes of its own.
    ///
    /// - Returns: whether the server's metrics are to be read.
    private func addDetails(_ cards: [ModelCard], _ report: inout Report) async throws(TransportError) -> Bool {
        switch profile.engine {
        case .llamaCpp, .simulated:
            guard let properties = ServerProperties(try await get("/props").body) else { return true }
            if properties.isRouter {
                try await addRouted(cards, loadsOnRequest: properties.loadsOnRequest, &report)
                if properties.loadsOnRequest, let limit = properties.maxModels {
                    let loaded = Set(cards.filter { $0.loadState == .loaded }.map(\.id))
                    report.contents = ServerTurns.Contents(
                        .llamaRouter, loaded: loaded, capacity: limit > 0 ? limit : .max, names: ownNames(in: cards))
                }
                return false
            }
            for (name, var observation) in report.models {
                properties.add(to: &observation)
                report.models[name] = observation
            }
            guard server.setSleeping(properties.isSleeping) else { return true }
            profile.load = ServerLoad()
            return false
        case .vLLM, .ollama:
            let version = try await json(profile.engine == .vLLM ? "/version" : "/api/version")?["version"]?.text
            for name in report.models.keys { report.models[name]?.engineVersion = version }
            return profile.engine == .vLLM
        // Its metrics do not show the queues of the servers behind it.
        case .liteLLM: return false
        case .sglang, nil: return true
        }
    }

    /// Ollama chooses a model's context when it loads it, unless the model sets one.
    private func addOllamaMemory(_ cards: [ModelCard], _ report: inout Report) async throws(TransportError) {
        let listed = try await json("/api/ps")?["models"]?.items
        let loaded = listed ?? []
        if listed != nil {
            report.contents = ServerTurns.Contents(
                .ollama, loaded: Set(loaded.compactMap { $0["name"]?.text }), capacity: nil, names: ownNames(in: cards))
        }
        for name in wanted {
            let entry = loaded.first { $0["name"]?.text == name || $0["name"]?.text == name + ModelCard.ollamaDefaultTag }
            if let tokens = entry?["context_length"]?.integer, tokens > 0 { profile.contextTokens[name] = tokens }
            report.models[name]?.contextTokens = profile.contextTokens[name]
        }
    }

    /// The server's own name for each wanted model.
    private func ownNames(in cards: [ModelCard]) -> [String: String] {
        let pairs = cards.flatMap { card in card.names(at: profile.engine).filter(wanted.contains).map { ($0, card.id) } }
        return Dictionary(pairs) { first, _ in first }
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

    private struct Health: Decodable { var status: String }
}

/// The result of one probe of an inference server, for the operator who sets it up.
package enum ServerProbe: Sendable, Equatable {
    /// The server accepts the key and has these models; nil if its list has another format.
    case lists(models: [String]?)
    /// The server rejects the key or requires one; the status is 401 or 403.
    case refusesKey(Int)
    case refusesCertificate(CertificateRefusal)
    /// The server responds with another status.
    case answers(Int)
    case unreachable(String)
}

extension InferenceServer {
    /// Maximum size of the response to a poll.
    static let maxResponseBytes = 16 << 20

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

    /// Nil unless the response is a refusal of this node's certificate, which is then logged.
    func report(ofCertificateRefusal response: BufferedHTTPResponse) -> ServerPoll.Report? {
        guard let refusal = CertificateRefusal(status: response.status, body: response.body) else { return nil }
        report("the server \(refusal.description): check backend.clientCertificate")
        return ServerPoll.Report(unlistedState: .failed, reason: "its server \(refusal.description)")
    }

    /// Whether a key is sent to the server.
    package var hasKey: Bool { credential != nil }

    /// Requests the server's model list once, with its key.
    ///
    /// - Parameters:
    ///   - takesOnlyTasks: asks for `/health` instead, which the server need not have.
    ///   - deadline: Monotonic nanoseconds.
    package func probe(_ pool: ConnectionPool, takesOnlyTasks: Bool = false, deadline: UInt64) async -> ServerProbe {
        let takesOnlyTasks = takesOnlyTasks && gateway == nil
        var path = basePath + (takesOnlyTasks ? "/health" : "/v1/models")
        // A gateway of version 1 has no such list, so request the cluster's jobs, as the node's polls do.
        if let gateway, case .one(let cluster) = gateway.version { path = "\(gateway.path)/\(cluster.name)/jobs" }
        await credential?.prepare()
        let fields = authorizedFields("Accept", "application/json")
        do throws(TransportError) {
            let response = try await pool.request(
                upstream, target: path, fields: fields, limit: Self.maxResponseBytes, deadline: deadline)
            if let refusal = CertificateRefusal(status: response.status, body: response.body) {
                return .refusesCertificate(refusal)
            }
            switch response.status {
            case 200:
                let list = try? JSONDecoder().decode(Models.self, from: Data(response.body))
                return .lists(models: list?.data.map(\.id))
            case 404 where takesOnlyTasks, 405 where takesOnlyTasks, 501 where takesOnlyTasks: return .lists(models: nil)
            case 401, 403: return .refusesKey(response.status)
            default: return .answers(response.status)
            }
        } catch { return CertificateRefusal(error).map(ServerProbe.refusesCertificate) ?? .unreachable(error.message) }
    }

    private struct Models: Decodable {
        struct Card: Decodable { var id: String }
        var data: [Card]
    }
}
