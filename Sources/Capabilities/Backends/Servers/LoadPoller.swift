import Dispatching
import LocalModels
import Selection
import ServerProfiles
import Transport

/// Reads a server's metrics several times a second, while a dispatcher waits for them to confirm prompts or to show free memory.
final class LoadPoller: Sendable {
    /// How often an idle poller looks whether it is finished, in nanoseconds.
    private static let idleInterval: UInt64 = 30_000_000_000

    private let server: InferenceServer
    private let models: [LocalModel]
    private let timeout: UInt64

    /// - Parameter timeout: of each poll, in nanoseconds.
    init(server: InferenceServer, models: [LocalModel], timeout: UInt64) {
        self.server = server
        self.models = models
        self.timeout = timeout
    }

    func run(_ context: WorkerContext, isFinished: () -> Bool) async {
        let alarm = Alarm(loop: context.loop)
        defer { for model in models { model.gate.stopNotifying(ObjectIdentifier(self)) } }
        while !isFinished() {
            guard await awaitDemand(on: context.loop) else { continue }
            if models.contains(where: { server.needsPoll(for: $0, now: context.loop.now) }) { await poll(context) }
            await alarm.sleep(nanoseconds: LiveLoad.nanoseconds(Rules.Window.pollSeconds))
        }
    }

    private func awaitDemand(on loop: Loop) async -> Bool {
        let demand = OneShotWaiter()
        for model in models { model.gate.notifyOfPolls(demand, for: ObjectIdentifier(self)) }
        return await demand.wait(for: RequestCancellation(loop: loop), deadline: loop.now &+ Self.idleInterval) == .granted
    }

    /// The health checks find out why a poll has failed.
    private func poll(_ context: WorkerContext) async {
        guard let gauges = server.knowledge.profile?.gauges else { return }
        let connection = ServerConnection(to: server, on: context, timeout: timeout)
        guard let metrics = try? await gauges.fetch(from: connection) else { return }
        let whole = ServerLoad(metrics, gauges)
        for model in models {
            let load = gauges.restricted(to: model.upstreamModel).map { ServerLoad(metrics, $0) } ?? whole
            if let report = ServerMetrics(load) { server.apply(report, to: model) }
        }
    }
}

extension ServerMetrics {
    /// Nil if the server does not report its queue.
    init?(_ load: ServerLoad) {
        guard let running = load.running, let waiting = load.waiting else { return nil }
        self.init(running: running, waiting: waiting, memoryShare: load.memoryShare)
        memoryTokens = load.memoryTokens
        tokenCount = load.tokenCount
    }
}
