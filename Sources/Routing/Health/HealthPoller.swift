import Gossip
import Synchronization
public import Transport

/// Watches one inference server: at an interval, and at once when its idle connection closes, which is how the death of a server on
/// this machine shows first.
public final class HealthPoller: Sendable {
    private let server: InferenceServer
    private let models: [LocalModel]
    private let interval: UInt64
    private let timeout: UInt64
    private let changed: @Sendable () -> Void
    private let isStopped = Atomic<Bool>(false)

    /// - Parameters:
    ///   - interval: nanoseconds between two looks.
    ///   - timeout: nanoseconds for each request of a look.
    ///   - changed: called after each look that changed what the catalog says, and after the first.
    public init(
        server: InferenceServer, models: [LocalModel], interval: UInt64, timeout: UInt64,
        changed: @escaping @Sendable () -> Void
    ) {
        self.server = server
        self.models = models
        self.interval = interval
        self.timeout = timeout
        self.changed = changed
    }

    /// Watches until `stop`.
    public func start(on worker: Worker) {
        worker.spawn { context in await self.watch(context) }
    }

    /// Whether it watches just these.
    public func watches(_ models: [LocalModel], at server: InferenceServer) -> Bool {
        server === self.server && models.elementsEqual(self.models, by: ===)
    }

    /// Ends the watch before its next look; returns at once.
    public func stop() { isStopped.store(true, ordering: .relaxed) }

    private func look(_ context: WorkerContext) async -> ServerPoll.Report {
        if let credential = server.credential, credential.authorization == nil {
            await credential.prepare()
            if credential.authorization == nil {
                let failed = Observation(state: .failed, reason: "the key of its server cannot be read: see the node's log")
                return ServerPoll.Report(
                    models: Dictionary(models.map { ($0.upstreamModel, failed) }) { $1 }, absent: .failed)
            }
        }
        let wanted = Set(models.map(\.upstreamModel))
        guard let gateway = server.gateway else {
            return await ServerPoll(
                pool: context.pool, loop: context.loop, server: server, wanted: wanted, timeout: timeout
            ).run()
        }
        let poll = FirstPoll(
            pool: context.pool, server: server, gateway: gateway, wanted: wanted, deadline: context.loop.now &+ timeout)
        return await poll.run()
    }

    private func watch(_ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        var isFirst = true
        while !isStopped.load(ordering: .relaxed) {
            let report = await look(context)
            var isNew = isFirst
            isFirst = false
            for model in models {
                let seen = report.models[model.upstreamModel] ?? Observation(state: report.absent)
                if model.observe(seen) { isNew = true }
                model.observeLoad(report.load(of: model.upstreamModel))
                model.attendTo()
            }
            if isNew { changed() }
            context.pool.onceIdleCloses(server.upstream) { alarm.ring() }
            await alarm.sleep(nanoseconds: interval)
        }
    }
}
