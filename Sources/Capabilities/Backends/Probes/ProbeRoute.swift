import API
import APITypes
import Base
import LocalModels
import NodeCore
import OperatingSystem
import ServerProfiles
import Storage
import Transport

extension BackendsCapability {
    func registerProbe(in registry: inout Registry) {
        registry.route(
            "probe", .post, "/mesh/probe", role: .operate, handler: probeModel,
            .init(
                .operators, "Ask a model of this node the fixed questions that show faults of its servers",
                text: "The response comes when all its servers have answered, or after ten minutes.",
                body: .init(schema: ["model": .text], example: #"{"model":"llama-8b"}"#),
                response: .of(ProbeReport.self)))
    }

    private struct ProbeRequest: Decodable { var model: String }

    private static let maxProbeBodyBytes = 4096
    private static let probeCheckNanoseconds: UInt64 = 100_000_000

    private func probeModel(_ call: HTTPCall) async throws(APIError) {
        guard let request = JSONCoding.decode(ProbeRequest.self, try await call.body(limit: Self.maxProbeBodyBytes)) else {
            throw APIError(400, code: "invalid_json", #"send {"model":"NAME"}"#)
        }
        guard let model = ownModel(request.model) else {
            throw APIError(
                404, code: "model_not_found", parameter: "model",
                "this node has no model \(request.model.prefix(200)) of its own: a model is probed at the node that runs it")
        }
        audit.record(.operator, actor: call.actor, subject: "model \(model.id)", detail: "probe")
        let servers = model.backend.servers
        for server in servers where server.obstacle(toProbing: model) == nil {
            server.knowledge.amendFacts(of: model.upstreamModel) { facts in
                // The server may have been replaced between two polls.
                facts.abilities = nil
                facts.probe.request()
            }
            _ = server.checks.request()
        }
        let loop = call.worker.loop
        let deadline = loop.now &+ nanoseconds(ProbeReport.maxSeconds)
        while loop.now < deadline, !call.exchange.clientIsGone, servers.contains(where: { $0.isProbePending(for: model) }) {
            await Alarm(loop: loop).sleep(nanoseconds: Self.probeCheckNanoseconds)
        }
        await call.respond(ProbeReport(model: model.id, servers: servers.map { $0.probeReport(for: model) }))
    }
}

extension InferenceServer {
    fileprivate func obstacle(toProbing model: LocalModel) -> String? {
        if model.isAdapter { return "it is an adapter: probe its base model" }
        if isGateway { return "a gateway is never probed" }
        guard let facts = knowledge.facts(of: model.upstreamModel) else { return "it does not run" }
        return knowledge.profile?.probing == nil ? "this kind of server is never probed" : facts.probe.obstacle
    }

    fileprivate func isProbePending(for model: LocalModel) -> Bool {
        obstacle(toProbing: model) == nil && knowledge.facts(of: model.upstreamModel)?.probe.isPending == true
    }

    fileprivate func probeReport(for model: LocalModel) -> ProbeReport.Server {
        let schedule = knowledge.facts(of: model.upstreamModel)?.probe
        var report = ProbeReport.Server(
            name: model.pool?.member(self)?.name ?? "\(upstream.target)\(basePath)", engine: knowledge.profile?.name)
        report.reason =
            isProbePending(for: model)
            ? "the probe has not ended yet" : obstacle(toProbing: model) ?? schedule?.failure?.rawValue
        if report.reason == nil { report.results = schedule?.results }
        return report
    }
}
