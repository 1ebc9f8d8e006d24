import Base
import Dialects
import Gossip
import Planning
import Transport

/// The launcher of a model that its server loads: it waits for the model's turn, and then has the server load it.
extension LocalModel {
    /// How often a load that waits looks again, and the time limits of a load and of an unload, in nanoseconds.
    private static let turnPollInterval: UInt64 = 50_000_000
    private static let loadTimeout: UInt64 = 3_600_000_000_000
    private static let unloadTimeout: UInt64 = 30_000_000_000

    func load(_ job: Job, of planner: SingleServer, _ failed: @escaping @Sendable (String) -> Void) {
        guard case .server(let server) = backend else { return }
        let turn = turn
        spawn { context in
            if let turn, !(await self.awaitTurn(turn.name, at: server, job, of: planner, context)) { return }
            await server.credential?.prepare()
            func endLoad(hasSucceeded: Bool) {
                guard let turn else { return }
                turn.turns.update { $0.endLoad(of: turn.name, hasSucceeded: hasSucceeded, now: $1) }
            }
            do throws(LaunchError) {
                let properties =
                    turn?.turns.kind == .ollama
                    ? try await self.loadAtOllama(server, context) : try await self.loadAtRouter(server, context)
                endLoad(hasSucceeded: true)
                self.didLoad(properties)
            } catch {
                endLoad(hasSucceeded: false)
                failed(error.message)
            }
            // The poll shows which models have had to go.
            _ = server.checks.request()
        }
    }

    /// - Returns: false if the turn will not come.
    private func awaitTurn(
        _ name: String, at server: InferenceServer, _ job: Job, of planner: SingleServer, _ context: WorkerContext
    )
        async -> Bool
    {
        let alarm = Alarm(loop: context.loop)
        while true {
            let answer = server.turns.update { $0.nextStep(toLoad: name, now: $1) }
            planner.apply { planner, now in
                planner.onLaunchDelayed(job.name, now: now)
                return []
            }
            switch answer {
            case .wait: await alarm.sleep(nanoseconds: Self.turnPollInterval)
            case .refused:
                // It is no failure, so the next request may try at once.
                planner.apply { $0.onServerState(.startEnded, now: $1) }
                carryOutPlan()
                return false
            case .load(let replaced):
                for other in replaced where server.turns.kind == .llamaRouter { await unload(other, at: server, context) }
                return true
            }
        }
    }

    /// The router would itself choose the model whose last request began longest ago, which may still be answering.
    private func unload(_ name: String, at server: InferenceServer, _ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        let deadline = context.loop.now &+ Self.unloadTimeout
        // It accepts the order for as long as the model is there.
        while context.loop.now < deadline {
            let response = try? await send(
                "/models/unload", body: #"{"model":\#(jsonQuoted(name))}"#, to: server, context, timeout: Self.unloadTimeout)
            guard response?.status == 200 else { return }
            await alarm.sleep(nanoseconds: Self.turnPollInterval)
        }
    }

    /// The router gives a model's properties once it runs.
    private func loadAtRouter(_ server: InferenceServer, _ context: WorkerContext) async throws(LaunchError)
        -> ServerProperties?
    {
        let response = try await send("/props?model=\(percentEncoded(upstreamModel))", body: nil, to: server, context)
        guard response.status == 200, let properties = ServerProperties(response.body) else {
            throw Self.error(in: response)
        }
        return properties
    }

    /// Ollama loads a model for a request without input. One that only embeds refuses the first route.
    ///
    /// If its runner dies early in a load, Ollama loads nothing else until this request is cancelled.
    private func loadAtOllama(_ server: InferenceServer, _ context: WorkerContext) async throws(LaunchError)
        -> ServerProperties?
    {
        let body = #"{"model":\#(jsonQuoted(upstreamModel))}"#
        let name = server.turns.name(of: self) ?? upstreamModel
        let hungSeconds = server.turns.update { room, _ in room.hungLoadSeconds(of: name) }
        let timeout = min(UInt64(hungSeconds * 1e9), Self.loadTimeout)
        var response = try await send("/api/generate", body: body, to: server, context, timeout: timeout)
        if response.status == 400 {
            response = try await send("/api/embed", body: body, to: server, context, timeout: timeout)
        }
        // A proxy before it may lack these routes. The first request then loads the model.
        guard response.status < 500 else { throw Self.error(in: response) }
        return nil
    }

    private static func error(in response: BufferedHTTPResponse) -> LaunchError {
        let fallback = "its server answered \(response.status)"
        return LaunchError(FirstError(status: response.status, body: response.body, otherwise: fallback).message)
    }

    private func send(
        _ path: String, body: String?, to server: InferenceServer, _ context: WorkerContext, timeout: UInt64 = loadTimeout
    )
        async throws(LaunchError) -> BufferedHTTPResponse
    {
        var fields: [(StaticString, String)] = body == nil ? [] : [("Content-Type", "application/json")]
        if let authorization = server.authorization { fields.append(("Authorization", authorization)) }
        do throws(TransportError) {
            return try await context.pool.request(
                server.upstream, method: body == nil ? "GET" : "POST", target: server.basePath + path, fields: fields,
                body: Array((body ?? "").utf8), limit: 4 << 20, deadline: context.loop.now &+ timeout)
        } catch { throw LaunchError(error.message) }
    }
}
