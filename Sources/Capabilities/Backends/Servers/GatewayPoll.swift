import Dialects
import LocalModels
import ServerProfiles
import Transport

/// One poll of the models behind a gateway, with what requests have found out about their starts.
struct GatewayPoll {
    let gateway: any GatewayProfile
    let connection: ServerConnection
    let models: [LocalModel]

    private var starts: GatewayStarts { connection.server.gatewayStarts }

    func run(readsList: Bool) async -> ServerReading {
        var report = await gateway.poll(Set(models.map(\.upstreamModel)), readsList: readsList, at: connection)
        for model in models where report.models[model.upstreamModel] != nil { await retryIfStarting(model) }
        let now = connection.now
        for (name, listed) in report.models {
            guard var starting = starts.start(of: name, now: now)?.observation(now: now) else { continue }
            starting.contextTokens = listed.contextTokens
            starting.abilities = listed.abilities
            report.models[name] = starting
        }
        return report
    }

    /// Finds out by the smallest request whether a start has ended, as often as the gateway allows.
    private func retryIfStarting(_ model: LocalModel) async {
        let name = model.upstreamModel
        guard let start = starts.start(of: name, now: connection.now), connection.now >= start.retryAt else { return }
        let warmUp = model.warmUpRequest
        let request = ServerRequest(gateway.basePath + warmUp.path.description, body: Array(warmUp.body.utf8))
        // A gateway without a replica answers at once, so a late answer is that of a busy one.
        guard let response = try? await connection.send(request),
            let absence = gateway.absence(in: ErrorBody(status: response.status, body: response.body))
        else { return starts.end(of: name) }
        starts.record(absence, retryAfterSeconds: nil, of: name, now: connection.now)
    }
}
