import Base
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

/// One poll of the models behind a FIRST gateway of version 2. Its list has no states, so a listed model counts as running until a request
/// finds that it is starting.
struct FederatedPoll {
    let pool: ConnectionPool
    let loop: Loop
    let server: InferenceServer
    let models: [LocalModel]
    /// Timeout of each request, in nanoseconds.
    let timeout: UInt64

    func run() async -> ServerPoll.Report {
        let list: BufferedHTTPResponse
        do throws(TransportError) { list = try await send("GET", "/v1/models") } catch {
            if error.isRefusal { server.report("the FIRST gateway cannot be reached: \(error.message)") }
            return ServerPoll.Report(unlistedState: .offline, error: error)
        }
        if let report = server.report(ofCertificateRefusal: list) { return report }
        guard list.status == 200, let cards = (try? WireJSON.parse(list.body))?["data"]?.items else {
            let message = FirstError(status: list.status, body: list.body).message.prefix(300)
            server.report("the FIRST gateway did not list its models: \(list.status) \(message)")
            return ServerPoll.Report(unlistedState: list.status == 503 ? .maintenance : .failed)
        }
        var report = ServerPoll.Report(unlistedState: .failed, reason: "its FIRST gateway does not list it")
        for model in models {
            guard let card = cards.first(where: { $0["id"]?.text == model.upstreamModel }) else {
                server.report("the FIRST gateway does not list \(model.upstreamModel) for this site's account")
                continue
            }
            await retryIfStarting(model)
            report.models[model.upstreamModel] = observation(of: card)
        }
        // A request may have found a start since its model's turn.
        for (name, listed) in report.models {
            guard var starting = server.gatewayStarts.start(of: name, now: loop.now)?.observation(now: loop.now) else {
                continue
            }
            starting.contextTokens = listed.contextTokens
            starting.abilities = listed.abilities
            report.models[name] = starting
        }
        return report
    }

    private func observation(of card: WireValue) -> Observation {
        var observation = Observation(state: .running)
        observation.contextTokens = card["max_tokens"]?.integer.flatMap { $0 > 0 ? $0 : nil }
        observation.abilities.record(.completions, false)
        guard let protocols = card["capabilities"]?["api_protocols"]?.items?.compactMap(\.text) else { return observation }
        observation.abilities.record(.chat, protocols.contains("chat_completions"))
        if protocols.contains("embeddings") { observation.abilities.record(.embeddings, true) }
        return observation
    }

    /// Finds out by the smallest request whether a start has ended, as often as the gateway allows.
    private func retryIfStarting(_ model: LocalModel) async {
        let name = model.upstreamModel
        guard let start = server.gatewayStarts.start(of: name, now: loop.now), loop.now >= start.retryAt else { return }
        let request = model.warmUpRequest
        // A gateway without a replica answers at once, so a late answer is that of a busy one.
        if let response = try? await send("POST", request.path.description, body: Array(request.body.utf8)) {
            let error = FirstError(status: response.status, body: response.body)
            if server.gatewayStarts.record(error, retryAfterSeconds: nil, of: name, now: loop.now) != nil { return }
        }
        server.gatewayStarts.end(of: name)
    }

    private func send(_ method: StaticString, _ path: String, body: [UInt8]? = nil) async throws(TransportError)
        -> BufferedHTTPResponse
    {
        try await server.withCredential { () throws(TransportError) in
            try await pool.request(
                server.upstream, method: method, target: server.basePath + path,
                fields: server.authorizedFields(body == nil ? "Accept" : "Content-Type", "application/json"),
                body: body ?? [],
                limit: InferenceServer.maxResponseBytes, deadline: loop.now &+ timeout)
        }
    }
}
