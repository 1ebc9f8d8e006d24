import Base
import Dialects
import LocalModels
import Scaling
import ServerProfiles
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
                for other in replaced { await unload(other) }
                return true
            }
        }
    }

    /// Call this once it is the model's turn.
    func load() async throws(LaunchError) -> LoadedModel? {
        var hasSucceeded = false
        defer { endLoad(hasSucceeded: hasSucceeded) }
        switch try await requestLoad() {
        case .loaded(let loaded):
            hasSucceeded = true
            return loaded
        case .refused(let response):
            let fallback = "its server answered \(response.status)"
            throw LaunchError(
                ErrorBody.messageForOwnRequest(status: response.status, body: response.body, otherwise: fallback))
        }
    }

    private func requestLoad() async throws(LaunchError) -> LoadOutcome {
        guard let loader = server.knowledge.profile?.loader else { throw LaunchError("its server no longer loads models") }
        let hungSeconds = server.turns.update { room, _ in room.hungLoadSeconds(of: name ?? model.upstreamModel) }
        let connection = ServerConnection(to: server, on: context, timeout: Self.loadTimeout)
        do throws(TransportError) {
            return try await loader.load(model.upstreamModel, at: connection, hungNanoseconds: UInt64(hungSeconds * 1e9))
        } catch { throw LaunchError(error.message) }
    }

    private func unload(_ name: String) async {
        guard let request = server.knowledge.profile?.loader?.unloadRequest(for: name) else { return }
        let connection = ServerConnection(to: server, on: context, timeout: Self.unloadTimeout)
        let alarm = Alarm(loop: context.loop)
        let deadline = context.loop.now &+ Self.unloadTimeout
        while context.loop.now < deadline, (try? await connection.send(request))?.status == 200 {
            await alarm.sleep(nanoseconds: Self.turnPollInterval)
        }
    }

    private func endLoad(hasSucceeded: Bool) {
        guard let name else { return }
        server.turns.update { $0.endLoad(of: name, hasSucceeded: hasSucceeded, now: $1) }
    }
}
