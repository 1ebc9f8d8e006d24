import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Storage
import Synchronization
import Transport

extension OperationsCapability {
    func registerNodeRoutes(in registry: inout Registry) {
        registry.route(
            "health", .get, "/healthz", role: nil, handler: showLiveness,
            .init(.node, "Liveness check", response: ["status": .text]))
        registry.route(
            "serverHealth", .get, "/health", role: nil, handler: showLiveness,
            .init(.node, "Liveness check, where tools for vLLM look for it", response: ["status": .text]))
        registry.route(
            "ready", .get, "/readyz", role: nil, handler: showReadiness,
            .init(
                .node, "Readiness check",
                responses: [
                    .init(schema: ["ready": .boolean]), .init(status: 503, schema: ["ready": .boolean, "reason": .text]),
                ]))
        registry.route(
            "drain", .get, "/mesh/drain", role: .operate, handler: showDraining,
            .init(
                .operators, "Whether this node is draining, and how many requests are in flight",
                response: .of(DrainStatus.self)))
        registry.route(
            "drain", .post, "/mesh/drain", role: .operate, handler: drain,
            .init(.operators, "Drain this node: the mesh stops routing requests to it", response: .of(DrainStatus.self)))
        registry.route(
            "undrain", .post, "/mesh/undrain", role: .operate, handler: undrain,
            .init(.operators, "Stop draining, and withdraw any announced maintenance", response: .of(DrainStatus.self)))
        registry.route(
            "logLevel", .get, "/mesh/log-level", role: .operate, handler: logLevel,
            .init(.operators, "Get the log level", response: ["level": .logLevel]))
        registry.route(
            "logLevel", .post, "/mesh/log-level", role: .operate, handler: logLevel,
            .init(
                .operators, "Set the log level until the node restarts",
                body: .init(schema: ["level": .logLevel], example: #"{"level":"debug"}"#), response: ["level": .logLevel]))
    }

    private func showLiveness(_ call: HTTPCall) async { await call.json(#"{"status":"ok"}"#) }

    private func showReadiness(_ call: HTTPCall) async {
        if let reason = api.notReady {
            await call.json(#"{"ready":false,"reason":"\#(jsonEscaped(reason))"}"#, status: 503)
        } else {
            await call.json(#"{"ready":true}"#)
        }
    }

    private func drain(_ call: HTTPCall) async { await setDraining(call, true) }

    private func undrain(_ call: HTTPCall) async throws(APIError) {
        try await setMaintenance(nil)
        await setDraining(call, false)
    }

    private func setDraining(_ call: HTTPCall, _ draining: Bool) async {
        await mesh.setDraining(draining)
        audit.record(
            .operator, actor: call.actor, subject: "node", detail: draining ? "drain" : "undrain")
        log.warning("\(draining ? "drain" : "undrain") by \(call.actor)")
        await showDraining(call)
    }

    /// Responds with the drain status. The in-flight count covers this node's users' requests, wherever they run, and requests run for other
    /// nodes, but not this call.
    func showDraining(_ call: HTTPCall) async {
        let identity = await mesh.identity
        let others = meshState.counters.runningForOthers.load(ordering: .relaxed)
        await call.respond(DrainStatus(identity, inFlight: max(0, api.inFlightCount - 1) + max(0, others)))
    }

    private struct LogLevelRequest: Decodable {
        var level: String
    }

    /// `/mesh/log-level`: returns the log level. `POST` sets it until the node restarts.
    private func logLevel(_ call: HTTPCall) async throws(APIError) {
        if call.exchange.request.head.method == .post { try await setLogLevel(call) }
        await call.json(#"{"level":"\#(log.level.name)"}"#)
    }

    private func setLogLevel(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: 1024)
        let request = JSONCoding.decode(LogLevelRequest.self, body)
        guard let level = LogLevel.allCases.first(where: { $0.name == request?.level }) else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "level",
                "level must be one of \(LogLevel.allCases.map(\.name).joined(separator: ", "))")
        }
        let actor = call.actor
        audit.record(.operator, actor: actor, subject: "node", detail: "log level \(level.name)")
        // Log at a level that is enabled both before and after the change.
        log.error("\(actor) set this node's log level to \(level.name)")
        log.level = level
    }
}

extension Schema {
    fileprivate static let logLevel = Schema.word(LogLevel.allCases.map(\.name))
}
