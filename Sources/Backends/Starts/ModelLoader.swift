import Base
import Dialects
import LocalModels
import Planning
import Transport

/// The launcher of a model that its server loads: it waits for the model's turn, and then has the server load it.
struct ModelLoader {
    let model: LocalModel
    let server: InferenceServer
    /// The server's own name for the model; nil if it takes no turns.
    let name: String?
    let context: WorkerContext

    /// How often a load that waits looks again, and the time limits of a load and of an unload, in nanoseconds.
    private static let turnPollInterval: UInt64 = 50_000_000
    private static let loadTimeout: UInt64 = 3_600_000_000_000
    private static let unloadTimeout: UInt64 = 30_000_000_000

    /// - Returns: false if the turn will not come.
    func awaitTurn(whileWaiting: () -> Void) async -> Bool {
        guard let name else { return true }
        let alarm = Alarm(loop: context.loop)
        while true {
            let answer = server.turns.update { $0.nextStep(toLoad: name, now: $1) }
            whileWaiting()
            switch answer {
            case .wait: await alarm.sleep(nanoseconds: Self.turnPollInterval)
            case .refused: return false
            case .load(let replaced):
                for other in replaced where server.turns.kind == .llamaRouter { await unload(other) }
                return true
            }
        }
    }

    /// Call this once it is the model's turn.
    func load() async throws(LaunchError) -> ServerProperties? {
        await server.credential?.prepare()
        do throws(LaunchError) {
            let isOllama = name != nil && server.turns.kind == .ollama
            let properties = isOllama ? try await loadAtOllama() : try await loadAtRouter()
            endLoad(hasSucceeded: true)
            return properties
        } catch {
            endLoad(hasSucceeded: false)
            throw error
        }
    }

    private func endLoad(hasSucceeded: Bool) {
        guard let name else { return }
        server.turns.update { $0.endLoad(of: name, hasSucceeded: hasSucceeded, now: $1) }
    }

    /// The router would itself choose the model whose last request began longest ago, which may still be answering.
    private func unload(_ name: String) async {
        let alarm = Alarm(loop: context.loop)
        let deadline = context.loop.now &+ Self.unloadTimeout
        // It accepts the order for as long as the model is there.
        while context.loop.now < deadline {
            let response = try? await send(
                "/models/unload", body: #"{"model":\#(jsonQuoted(name))}"#, timeout: Self.unloadTimeout)
            guard response?.status == 200 else { return }
            await alarm.sleep(nanoseconds: Self.turnPollInterval)
        }
    }

    /// The router gives a model's properties once it runs.
    private func loadAtRouter() async throws(LaunchError) -> ServerProperties? {
        let response = try await send("/props?model=\(percentEncoded(model.upstreamModel))", body: nil)
        guard response.status == 200, let properties = ServerProperties(response.body) else {
            throw Self.error(in: response)
        }
        return properties
    }

    /// Ollama loads a model for a request without input. One that only embeds refuses the first route.
    ///
    /// If its runner dies early in a load, Ollama loads nothing else until this request is cancelled.
    private func loadAtOllama() async throws(LaunchError) -> ServerProperties? {
        let body = #"{"model":\#(jsonQuoted(model.upstreamModel))}"#
        let name = server.turns.name(of: model) ?? model.upstreamModel
        let hungSeconds = server.turns.update { room, _ in room.hungLoadSeconds(of: name) }
        let timeout = min(UInt64(hungSeconds * 1e9), Self.loadTimeout)
        var response = try await send("/api/generate", body: body, timeout: timeout)
        if response.status == 400 {
            response = try await send("/api/embed", body: body, timeout: timeout)
        }
        // A proxy before it may lack these routes. The first request then loads the model.
        guard response.status < 500 else { throw Self.error(in: response) }
        return nil
    }

    private static func error(in response: BufferedHTTPResponse) -> LaunchError {
        let fallback = "its server answered \(response.status)"
        return LaunchError(FirstError(status: response.status, body: response.body, otherwise: fallback).message)
    }

    private func send(_ path: String, body: String?, timeout: UInt64 = loadTimeout) async throws(LaunchError)
        -> BufferedHTTPResponse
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
