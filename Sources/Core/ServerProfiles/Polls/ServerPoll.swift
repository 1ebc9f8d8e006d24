import Base
import Dialects
import Gossip
import Transport

/// What one poller's earlier polls have found since the server came up. Confined to its worker.
package final class PollHistory {
    /// Nil until the server is identified.
    fileprivate(set) var profile: (any ServerProfile)?
    /// The last load that the server reported. A poll that is late does not change it.
    fileprivate(set) var load = ServerLoad()
    fileprivate var modelLoads: [String: ServerLoad] = [:]
    /// The wanted models that were reported to be missing.
    fileprivate var missing: Set<String> = []
    /// The wanted models that were reported to be remote.
    fileprivate var remote: Set<String> = []
    /// What the current poll has read for all its models, by path.
    fileprivate var documents: [String: WireValue] = [:]

    package init() {}
}

/// One poll of an inference server: its health, its models and its load. These are the steps for all kinds, and a profile adds its own.
package struct ServerPoll {
    let server: any ServerClient
    let knowledge: ServerKnowledge
    let history: PollHistory
    /// The server's names of the models to report on; a router may list hundreds.
    let wanted: Set<String>
    /// The wanted models that `discover` entries have found; nil if no entry follows the server's list.
    package var discovered: Set<String>?
    /// The models that take only tasks. The server need not list them.
    package var taskModels: Set<String> = []
    /// Whether the server is a `HostedService`.
    package var isHosted = false
    /// The engine that its models' entries name. Only a cluster is taken at its word.
    package var declaredEngine: String?
    /// The most models of a cluster whose loads are read one by one.
    private static let maxModelLoads = 32

    package init(_ server: any ServerClient, knowledge: ServerKnowledge, history: PollHistory, wanted: Set<String>) {
        self.server = server
        self.knowledge = knowledge
        self.history = history
        self.wanted = wanted
    }

    /// The JSON at a path that describes all models, of which there may be hundreds.
    func jsonOnce(_ path: String) async throws(TransportError) -> WireValue? {
        if history.documents[path] == nil { history.documents[path] = try await server.json(path) ?? .null }
        return history.documents[path]
    }

    package func run() async -> ServerReading {
        defer { history.documents = [:] }
        if wanted.isEmpty, discovered == nil, !taskModels.isEmpty { return await reportOnTaskServer() }
        var report = await reportOnListedModels()
        guard report.isUp else { return report }
        for name in taskModels where report.models[name] == nil { report.models[name] = Observation(state: .running) }
        return report
    }

    /// A server of tasks runs if it answers, unless its `/health` says otherwise. It need not have that route.
    private func reportOnTaskServer() async -> ServerReading {
        let health: BufferedHTTPResponse
        do throws(TransportError) { health = try await server.get("/health") } catch { return report(after: error) }
        if let report = server.reading(ofCertificateRefusal: health) { return report }
        switch health.status {
        case 401:
            server.log("the server refuses this site's key")
            return ServerReading(unlistedState: .failed)
        case 503: return ServerReading(unlistedState: reportedState(health) ?? .starting)
        // Python's own server answers 501 to a method that it lacks.
        case 500, 502, 504...: return ServerReading(unlistedState: .failed)
        default:
            var report = ServerReading(unlistedState: .stopped)
            for name in taskModels { report.models[name] = Observation(state: .running) }
            return report
        }
    }

    private func report(after error: TransportError) -> ServerReading {
        // Log only what needs an operator.
        if error.isRefusal { server.log("the server cannot be reached: \(error.message)") }
        return ServerReading(
            unlistedState: .offline, reason: CertificateRefusal(error).map { "its server \($0.description)" }, error: error)
    }

    private func reportOnListedModels() async -> ServerReading {
        do throws(TransportError) {
            let list = try await server.get("/v1/models")
            if let report = server.reading(ofCertificateRefusal: list) { return report }
            if var report = ServerReading(rateLimitedBy: list) {
                for name in wanted where isHosted { report.models[name] = Observation(state: .running) }
                return report
            }
            if list.status == 401 { server.log("the server refuses this site's key") }
            guard let cards = list.status == 503 ? [] : try await models(after: list) else {
                return ServerReading(withoutList: list)
            }
            guard !cards.isEmpty, let profile = history.profile else {
                var report = try await reportWithoutModels(isStarting: list.status == 503)
                if report.unlistedState == .stopped { report.listed = [] }
                return report
            }
            if let report = try await reportUnlessReady(profile) { return report }
            return try await report(on: cards, profile)
        } catch { return report(after: error) }
    }

    // MARK: Recognition

    /// Identifies the server, and returns its models; nil if it has not named them.
    ///
    /// - Parameter list: its response at `/v1/models`.
    package func models(after list: BufferedHTTPResponse) async throws(TransportError) -> [ModelCard]? {
        if isHosted { return try await hostedModels(after: list) }
        if list.status == 404 { return try await unlistedModels() }
        guard var cards = await offLoop(.parsing(list.body.count), { ModelCard.list(in: list) }) else { return nil }
        guard let first = cards.first else { return [] }
        let profile = try await identify(by: first)
        history.profile = profile
        for index in cards.indices { profile.interpret(&cards[index]) }
        return cards
    }

    /// Keeps the kind that `models(after:)` has recognized, for a server that gets no whole poll.
    package func rememberKind() {
        if knowledge.profile == nil, let profile = history.profile { knowledge.learn(profile, requestNames: [:]) }
    }

    /// Services leave models out of their lists, or have none. So a model with an entry of its own need not be listed.
    private func hostedModels(after list: BufferedHTTPResponse) async throws(TransportError) -> [ModelCard]? {
        let listed = try await HostedService.allModels(after: list, at: server)
        guard listed != nil || discovered == nil && !wanted.isEmpty && HostedService.lacksList(status: list.status) else {
            return nil
        }
        var cards = listed ?? []
        if history.profile == nil, cards.first?.owner == LiteLLM.listedOwner, try await LiteLLM().recognizes(server) {
            history.profile = LiteLLM()
        }
        let profile: any ServerProfile = history.profile ?? HostedService()
        history.profile = profile
        for index in cards.indices { profile.interpret(&cards[index]) }
        let names = Set(cards.flatMap(\.names))
        return cards + configuredModels.filter { !names.contains($0) }.map { ModelCard(id: $0) }
    }

    private func identify(by card: ModelCard) async throws(TransportError) -> any ServerProfile {
        if let declared = ServerKinds.named(declaredEngine), declared.isCluster { return declared }
        if let known = ServerKinds.all.first(where: { $0.owners.contains(card.owner ?? "") }) ?? history.profile {
            return known
        }
        if card.owner == Dynamo.listedOwner, try await Dynamo.takesSalt(server) { return Dynamo() }
        for profile in ServerKinds.all where try await profile.recognizes(server) { return profile }
        return try await OtherServer(at: server)
    }

    private func unlistedModels() async throws(TransportError) -> [ModelCard]? {
        for profile in ServerKinds.all + [OtherServer.withoutList] {
            guard let cards = try await profile.unlistedModels(self) else { continue }
            if history.profile == nil, profile.name == nil {
                server.log("the server has no /v1/models, so its configured models count as running while /health answers")
            }
            history.profile = profile
            return cards
        }
        server.log("the server answers 404 for /v1/models: check the path in backend.url, and backend.exactURL")
        return nil
    }

    // MARK: Health

    /// Any server may be asked for its health while it has no model to generate with.
    private func reportWithoutModels(isStarting: Bool) async throws(TransportError) -> ServerReading {
        let health = isHosted ? nil : try await server.getUnlessTimedOut("/health")
        if let status = health?.status, status >= 500, status != 503 { return ServerReading(unlistedState: .failed) }
        let otherwise: ModelState = isStarting || health?.status == 503 ? .starting : .stopped
        return ServerReading(unlistedState: health.flatMap(reportedState) ?? otherwise)
    }

    private func reportUnlessReady(_ profile: any ServerProfile) async throws(TransportError) -> ServerReading? {
        guard let route = profile.readiness, let health = try await server.getUnlessTimedOut(route.path),
            health.status >= 500
        else { return nil }
        if let failure = route.failure {
            var report = ServerReading(unlistedState: .failed, reason: failure)
            report.hasDeadEngine = true
            return report
        }
        return ServerReading(unlistedState: health.status == 503 ? reportedState(health) ?? .starting : .failed)
    }

    /// The state in a server's health response, if it is one of our states other than running.
    private func reportedState(_ health: BufferedHTTPResponse) -> ModelState? {
        let state = (try? WireJSON.parse(health.body))?["status"]?.text.flatMap { ModelState(rawValue: $0) }
        return state == .running ? nil : state
    }

    func readLoad(_ gauges: LoadGauges, into report: inout ServerReading) async throws(TransportError) {
        if let path = gauges.path, let metrics = try await server.getUnlessTimedOut(path) {
            history.load = metrics.status == 200 ? ServerLoad(metrics.body, gauges) : ServerLoad()
            history.modelLoads = metrics.status == 200 ? modelLoads(in: metrics.body, gauges) : [:]
        }
        report.load = history.load
        report.loads = history.modelLoads
    }

    private func modelLoads(in metrics: [UInt8], _ gauges: LoadGauges) -> [String: ServerLoad] {
        var loads: [String: ServerLoad] = [:]
        for model in wanted.sorted().prefix(Self.maxModelLoads) {
            loads[model] = gauges.restricted(to: model).map { ServerLoad(metrics, $0) }
        }
        return loads
    }

    // MARK: Models

    private func report(on cards: [ModelCard], _ profile: any ServerProfile) async throws(TransportError) -> ServerReading {
        let byName = Dictionary(cards.flatMap { card in card.names.map { ($0, card) } }) { first, _ in first }
        var report = ServerReading(unlistedState: .stopped, reason: reportMissing(among: cards))
        report.models = observations(of: cards, byName: byName)
        report.amend { $0.engine = profile.name }
        report.isCluster = profile.isCluster
        knowledge.learn(profile, requestNames: byName.compactMapValues(\.requestName))
        try await profile.describe(cards, self, in: &report)
        report.newModels = knowledge.keepFacts(of: report.models)
        if discovered != nil { report.listed = cards.filter { report.models[$0.id]?.location != .remote }.map(\.listed) }
        reportRemoteModels(in: &report)
        guard !report.load.isAsleep else {
            report.amend {
                $0.state = .stopped
                $0.reason = "its server is asleep"
            }
            return report
        }
        try await detectRoutes(among: profile.trustedRoutes)
        for name in wanted where report.models[name]?.state == .running {
            let abilities = try await abilities(of: name, base: byName[name]?.parent, profile)
            report.amend([name]) { observation in
                observation.abilities.add(abilities)
                observation.readPathOfWeights()
                knowledge.amendFacts(of: name) { facts in
                    facts.contextTokens = observation.contextTokens ?? facts.contextTokens
                    observation.contextTokens = facts.contextTokens
                    observation.evidence.digest = facts.digest ?? observation.evidence.digest
                }
            }
        }
        return report
    }

    private func observations(of cards: [ModelCard], byName: [String: ModelCard]) -> [String: Observation] {
        // A server may list a model under each of its names, and give only the first as an adapter's parent.
        func weights(of name: String) -> String { byName[name].flatMap { $0.parent == nil ? $0.root : nil } ?? name }
        let adapters = Dictionary(grouping: cards.filter { $0.parent != nil }) { weights(of: $0.parent ?? "") }
        return byName.mapValues { card in
            var observation = card.observation
            // A LoRA adapter has the context of its base model.
            if let parent = card.parent, observation.contextTokens == nil {
                observation.contextTokens = byName[parent]?.observation.contextTokens
            }
            if wanted.contains(card.id) { observation.adapters = adapters[weights(of: card.id)]?.map(\.id) ?? [] }
            return observation
        }
    }

    /// Logs each wanted model that the server does not list once, and returns the reason for their state.
    private func reportMissing(among cards: [ModelCard]) -> String? {
        let missing = wanted.subtracting(cards.flatMap(\.names))
        defer { history.missing = missing }
        guard !missing.isEmpty else { return nil }
        let names = cards.prefix(8).map { $0.id.prefix(200) }.joined(separator: ", ") + (cards.count > 8 ? ", …" : "")
        for name in missing.subtracting(history.missing).subtracting(discovered ?? []).sorted() {
            server.log("the server does not list \(name), only \(names): set backend.upstreamModel to one of those")
        }
        return "its server lists only \(names)"
    }

    /// Stops the discovered models that have become remote, and logs each remote model with an entry of its own once.
    private func reportRemoteModels(in report: inout ServerReading) {
        let remote = wanted.filter { report.models[$0]?.location == .remote }
        defer { history.remote = remote }
        for name in remote.sorted() {
            if discovered?.contains(name) == true {
                report.models[name]?.state = .stopped
                report.models[name]?.reason = "its server passes its requests on to another host"
            } else if !history.remote.contains(name) {
                server.log("the server passes requests for \(name) on to another host, so its data path is peer")
            }
        }
    }

    /// The server's own name for each wanted model.
    func ownNames(in cards: [ModelCard]) -> [String: String] {
        let pairs = cards.flatMap { card in card.names.filter(wanted.contains).map { ($0, card.id) } }
        return Dictionary(pairs) { first, _ in first }
    }

    /// The wanted models that have an entry of their own.
    var configuredModels: [String] { wanted.subtracting(discovered ?? []).sorted() }

    // MARK: Abilities

    /// - Parameter base: the base model of a LoRA adapter, whose abilities it has.
    private func abilities(of model: String, base: String?, _ profile: any ServerProfile) async throws(TransportError)
        -> Abilities
    {
        if let known = knowledge.facts(of: model)?.abilities { return known }
        let detected: Abilities? =
            if let base { try await abilities(of: base, base: nil, profile) } else {
                try await profile.abilities(of: model, self)
            }
        knowledge.amendFacts(of: model) { $0.abilities = detected }
        return detected ?? Abilities()
    }

    /// An empty request gets a validation error if its route exists, and 404 if not.
    private func detectRoutes(among trusted: [TranslatableRequest]) async throws(TransportError) {
        guard !knowledge.knowsRoutes else { return }
        var detected: [TranslatableRequest] = []
        for route in trusted {
            guard let response = try await server.sendUnlessClosed(ServerRequest(route.path, body: Array("{}".utf8))) else {
                continue
            }
            // The next poll asks again.
            guard response.status != 429 else { return }
            // Some servers respond with 200 to unknown routes.
            if ![200, 401, 403, 404, 405, 501].contains(response.status) { detected.append(route) }
        }
        knowledge.learn(routes: detected)
    }
}

extension TranslatableRequest {
    var path: String {
        switch self {
        case .message: "/v1/messages"
        case .tokenCount: "/v1/messages/count_tokens"
        case .response: "/v1/responses"
        }
    }
}
