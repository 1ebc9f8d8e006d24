import Base
import FoundationEssentials
import Gossip
import Transport

/// One look at an inference server: is it well, which models has it, how busy is it.
struct ServerPoll {
    /// What the server said of itself and of its models, by their name there.
    struct Report {
        var models: [String: Observation] = [:]
        /// What holds for models that the server does not list.
        var absent: ModelState
        var load = ServerLoad()
        /// The load of each model that has its own server behind this one.
        var loads: [String: ServerLoad] = [:]

        func load(of model: String) -> ServerLoad { loads[model] ?? load }
    }

    let pool: ConnectionPool
    let loop: Loop
    let server: InferenceServer
    /// What the server calls the models that matter: a router may list hundreds.
    let wanted: Set<String>
    /// Nanoseconds for each request.
    let timeout: UInt64

    /// What a server may say at most.
    private static let answerBytes = 4 << 20

    var deadline: UInt64 { loop.now &+ timeout }

    func run() async -> Report {
        do throws(TransportError) {
            let list = try await get("/v1/models")
            let cards = list.status == 200 ? ModelCard.list(list.body) : nil
            let engine = cards?.first?.engine
            // SGLang's has the model write a token, which takes seconds: that the list came has to do.
            let health = engine == .sglang ? nil : try await getIfQuick("/health")
            if let health, health.status >= 500 {
                server.forget()
                return Report(absent: health.status == 503 ? stated(health) ?? .starting : .failed)
            }
            if list.status == 503 { return Report(absent: .starting) }
            if list.status == 401 { server.tell("the server refuses this site's key") }
            guard let cards else { return Report(absent: .failed) }
            var report = Report(absent: health.flatMap { stated($0) } ?? .stopped)
            for card in cards {
                let seen = card.observation
                for name in [card.id] + card.aliases where report.models[name] == nil { report.models[name] = seen }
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
                    for (name, var seen) in report.models {
                        properties.add(to: &seen)
                        report.models[name] = seen
                    }
                    isAwake = !server.sleeps(properties.isSleeping)
                }
            case .vLLM: try await addVersion(&report)
            case .sglang, nil: break
            }
            try await learnRoutes(engine: engine?.name)
            if let engine {
                for name in wanted where report.models[name]?.state == .running {
                    report.models[name]?.abilities.add(try await learnAbilities(of: name, engine))
                }
            }
            if isAwake, !isRouter, let metrics = try await getIfQuick("/metrics"), metrics.status == 200 {
                report.load = ServerLoad(metrics.body)
            }
            return report
        } catch {
            server.forget()
            // What only people can mend.
            if error.isRefusal { server.tell("the server cannot be reached: \(error.message)") }
            return Report(absent: .offline)
        }
    }

    /// The state that a server names in its health answer, where it has a word for it that is ours too.
    private func stated(_ health: HTTPAnswer) -> ModelState? {
        let status = try? JSONDecoder().decode(Health.self, from: Data(health.body)).status
        let state = status.flatMap { ModelState(rawValue: $0) }
        return state == .running ? nil : state
    }

    /// Shows another key where the first is refused.
    func get(_ path: String) async throws(TransportError) -> HTTPAnswer {
        await server.credential?.prepare()
        let shown = server.authorization
        let answer = try await ask(path)
        guard answer.status == 401, let credential = server.credential, await credential.renew(refused: shown) else {
            return answer
        }
        return try await ask(path)
    }

    /// For what a busy server answers late: nil where it does not come in time, which is no sign that the server is away.
    private func getIfQuick(_ path: String) async throws(TransportError) -> HTTPAnswer? {
        do throws(TransportError) { return try await get(path) } catch {
            guard error.code == .timedOut else { throw error }
            return nil
        }
    }

    private func ask(_ path: String) async throws(TransportError) -> HTTPAnswer {
        var fields: [(StaticString, String)] = [("Accept", "*/*")]
        if let authorization = server.authorization { fields.append(("Authorization", authorization)) }
        return try await pool.request(
            server.upstream, target: server.basePath + path, fields: fields, limit: Self.answerBytes, deadline: deadline)
    }

    /// Asks the servers behind a router of llama.cpp for what it does not tell itself. None may be loaded for that.
    private func addRouted(
        _ cards: [ModelCard], loadsOnRequest: Bool, _ report: inout Report
    ) async throws(TransportError) {
        for card in cards {
            for name in [card.id] + card.aliases where wanted.contains(name) {
                report.models[name]?.loadsOnRequest = loadsOnRequest
                guard card.residence == .loaded, var seen = report.models[name] else { continue }
                let query = "?model=\(percentEncoded(card.id))&autoload=false"
                let answer = try await get("/props" + query)
                guard answer.status == 200, let properties = ServerProperties(answer.body) else { continue }
                properties.add(to: &seen)
                report.models[name] = seen
                guard !server.sleeps(properties.isSleeping), let metrics = try await getIfQuick("/metrics" + query),
                    metrics.status == 200
                else { continue }
                report.loads[name] = ServerLoad(metrics.body)
            }
        }
    }

    private func addVersion(_ report: inout Report) async throws(TransportError) {
        let answer = try await get("/version")
        guard answer.status == 200, let version = try? JSONDecoder().decode(Version.self, from: Data(answer.body)) else {
            return
        }
        for name in report.models.keys { report.models[name]?.engineVersion = version.version }
    }

    private struct Health: Decodable { var status: String }
    private struct Version: Decodable { var version: String }
}
