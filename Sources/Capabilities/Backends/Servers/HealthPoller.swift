import Base
import Dispatching
import Gossip
import LocalModels
import Routing
import Selection
import ServerProfiles
import Synchronization
import Transport

/// Polls one inference server at an interval, and immediately when its idle connection closes or a request has failed, which are the first signs
/// that a local server has died.
final class HealthPoller: Sendable {
    /// A server is offline after this many polls in a row have timed out, with no response to any request meanwhile. A busy one can be late.
    static let maxLatePolls = 3
    /// Maximum interval between polls while requests wait for a server that no longer listens, in nanoseconds.
    private static let stoppedInterval: UInt64 = 1_000_000_000
    /// The delay of a poll that a request has asked for, in nanoseconds. A dying server may send its error before it stops listening.
    private static let settlingTime: UInt64 = 100_000_000

    /// What `discover` entries need of a server's polls.
    struct Follower: Sendable {
        /// The URLs by which they name the server.
        let urls: [String]
        /// The models that they have found.
        let discovered: Set<String>
        let onPoll: @Sendable (_ listed: [ListedModel]?, _ now: UInt64) -> Void
    }

    private let server: InferenceServer
    private let follower: Follower?
    private let prober: ServerProber
    private let models: [LocalModel]
    private let interval: UInt64
    private let timeout: UInt64
    private let workers: [Worker]
    private let changed: @Sendable () -> Void
    private let isStopped = Atomic<Bool>(false)
    private let isRetired = Atomic<Bool>(false)

    /// - Parameters:
    ///   - interval: Nanoseconds between polls.
    ///   - timeout: Timeout of each request of a poll, in nanoseconds.
    ///   - workers: All workers, which may have requests at the server.
    ///   - changed: Called after the first poll and after each that changes the catalog.
    init(
        server: InferenceServer, models: [LocalModel], interval: UInt64, timeout: UInt64, workers: [Worker],
        probes: ServerProber.Policy, follower: Follower? = nil, changed: @escaping @Sendable () -> Void
    ) {
        self.server = server
        self.follower = follower
        prober = ServerProber(server: server, models: models, policy: probes)
        self.models = models
        self.interval = interval
        self.timeout = timeout
        self.workers = workers
        self.changed = changed
    }

    /// Polls until `stop`.
    func start(on worker: Worker) {
        worker.spawn { context in await self.watch(context, on: worker) }
        let loads = LoadPoller(server: server, models: models, timeout: timeout)
        worker.spawn { context in await loads.run(context) { self.isFinished } }
    }

    /// Whether it polls exactly these models at this server, and follows its list under these URLs.
    func watches(_ models: [LocalModel], at server: InferenceServer, following urls: [String]) -> Bool {
        server === self.server && models.elementsEqual(self.models, by: ===) && follower?.urls ?? [] == urls
    }

    /// Stops before the next poll; returns immediately.
    func stop() {
        isStopped.store(true, ordering: .relaxed)
        prober.stop()
    }

    /// Stops once the models have no request left, and starts or stops none of them meanwhile.
    func retire() {
        isRetired.store(true, ordering: .relaxed)
        prober.stop()
    }

    func watches(_ server: InferenceServer) -> Bool { server === self.server }

    private var hasRequests: Bool { models.contains { $0.gate.counts.running > 0 } }

    private var isFinished: Bool { isStopped.load(ordering: .relaxed) || isRetired.load(ordering: .relaxed) && !hasRequests }

    private func pollServer(_ context: WorkerContext, _ history: PollHistory) async -> ServerReading {
        if let credential = server.credential, credential.authorization == nil {
            await credential.prepare()
            if credential.authorization == nil {
                return ServerReading(
                    unlistedState: .failed, reason: "the key of its server cannot be read: see the node's log")
            }
        }
        let connection = ServerConnection(to: server, on: context, timeout: timeout)
        if let gateway = server.gateway {
            return await GatewayPoll(gateway: gateway, connection: connection, models: models).run(
                readsList: follower != nil)
        }
        let beganAt = JobClock.now
        let taskModels = Set(models.filter(\.variant.takesOnlyTasks).map(\.upstreamModel))
        let wanted = Set(models.map(\.upstreamModel)).subtracting(taskModels)
        var poll = ServerPoll(connection, knowledge: server.knowledge, history: history, wanted: wanted)
        poll.discovered = follower?.discovered
        poll.taskModels = taskModels
        poll.isHosted = server.isHosted
        poll.declaredEngine = models.map(\.variant.engine).first { $0.provenance == .declared }?.value
        let wasAsking = prober.isAsking
        var report = await poll.run()
        if wasAsking || prober.isAsking { report.discountProbe() }
        prober.addResults(to: &report)
        await EmbedderProber(connection: connection, models: models, policy: prober.policy).addVectors(to: &report)
        // A poll without an answer says nothing about the server's make.
        if report.isUp, !isFinished {
            let memory = models.allSatisfy(\.mayTakeTurns) ? report.memory : nil
            server.turns.apply(memory, beganAt: beganAt, to: &report.models)
        }
        return report
    }

    private var paceFactors: PollPace.Factors {
        if server.isHosted { return .hosted }
        return server.isGateway && follower != nil ? .gateway : .ownServer
    }

    /// Whether it is at another place that may bill for its time awake, and so is polled often only while it is in use.
    private var maySleep: Bool { !models.isEmpty && models.allSatisfy { $0.mayLetSleep(server) } }

    /// Waits until the next poll is due or asked for, or the server has answered a request.
    private func waitUntilUsed(until end: UInt64, on loop: Loop) async {
        while loop.now < end, !isFinished, !server.hasSignOfLife, !server.checks.isRequested {
            await server.checks.awaitRequest(OneShotWaiter(), on: loop, deadline: min(end, loop.now &+ interval))
        }
    }

    /// Waits without a poll. Requests that ask for one get the result of the last.
    private func rest(until end: UInt64, on loop: Loop) async {
        while loop.now < end, !isFinished {
            for waiter in server.checks.takeRequests() { waiter.grant() }
            await server.checks.awaitRequest(OneShotWaiter(), on: loop, deadline: end)
        }
    }

    private func watch(_ context: WorkerContext, on worker: Worker) async {
        let alarm = Alarm(loop: context.loop)
        var history = PollHistory()
        var isFirst = true
        var pace = PollPace(interval: interval, factors: paceFactors)
        var latePolls = 0
        var isInUse = false
        var stoppedAt: UInt64?
        while !isFinished {
            let waiters = server.checks.takeRequests()
            if !waiters.isEmpty { await alarm.sleep(nanoseconds: Self.settlingTime) }
            var report = await pollServer(context, history)
            let isLate = report.error?.code == .timedOut
            let isAnswering = server.takeSignOfLife()
            isInUse = isAnswering || isInUse && hasRequests
            let isLeftAlone = !isInUse && maySleep
            pace.factors = isLeftAlone ? .hosted : paceFactors
            if isLeftAlone { report.forgetRequests() }
            latePolls = isLate && !isAnswering ? latePolls + 1 : 0
            let isRateLimited = report.rateLimitSeconds != nil
            let isInconclusive = isLate || isRateLimited && !server.checks.hasFailed
            if !isInconclusive || isFirst || latePolls >= Self.maxLatePolls {
                noteAccount(after: report)
                server.checks.hasFailed = !report.isUp
                if !report.isUp {
                    // Another server may take its place.
                    server.forget()
                    history = PollHistory()
                }
                if !isFinished { follower?.onPoll(report.listed, context.loop.now) }
                if apply(report, now: context.loop.now) || isFirst { changed() }
                prober.beginIfDue(after: report, on: worker)
                isFirst = false
            }
            for waiter in waiters { waiter.grant() }
            // A silent server may only be paused, so requests leave it only for another.
            let isReplaced = latePolls >= Self.maxLatePolls && models.allSatisfy { $0.pool?.hasUsableServer == true }
            let isGone = report.hasStoppedListening || report.hasDeadEngine || isReplaced
            stoppedAt = isGone && hasRequests ? stoppedAt ?? context.loop.now : nil
            if let stoppedAt {
                for worker in workers { worker.spawn { self.server.endSilentRequests(on: $0, stoppedAt: stoppedAt) } }
            }
            let pause = pace.pause(isUp: report.isUp, rateLimitSeconds: report.rateLimitSeconds)
            let next = context.loop.now &+ (stoppedAt == nil ? pause : min(interval, Self.stoppedInterval))
            if isRateLimited {
                await rest(until: next, on: context.loop)
                continue
            }
            if isLeftAlone {
                await waitUntilUsed(until: next, on: context.loop)
                continue
            }
            let wakeUp = OneShotWaiter()
            // A distant service closes idle connections while it is healthy.
            if !pace.isSlow { context.pool.onceIdleCloses(server.upstream) { wakeUp.grant() } }
            await server.checks.awaitRequest(wakeUp, on: context.loop, deadline: next)
        }
    }

    /// A list may be free of charge, so one that is read takes back only what an earlier poll has found.
    private func noteAccount(after report: ServerReading) {
        guard server.hasAccount else { return }
        if let refusal = report.accountRefusal {
            server.accountRefusal = refusal
        } else if report.isUp, server.checks.hasFailed {
            server.accountRefusal = nil
        }
    }

    /// - Returns: whether the catalog has changed.
    private func apply(_ report: ServerReading, now: UInt64) -> Bool {
        var hasChanged = false
        let allRequests = server.requestCount(of: models)
        for model in models {
            if report.newModels.contains(model.upstreamModel) { model.refused.forget() }
            let (observation, load) = (report.observation(of: model.upstreamModel), report.load(of: model.upstreamModel))
            if model.observe(observation, load: (load.running ?? 0, load.waiting ?? 0), of: server) { hasChanged = true }
            let ownRequests = report.hasOwnLoad(model.upstreamModel) ? server.requestCount(of: [model]) : allRequests
            let size = report.size(of: model.upstreamModel).servers ?? 1
            server.applyCheck(ServerMetrics(load), ownRequests: ownRequests, size: size, to: model, isUp: report.isUp)
            if !isRetired.load(ordering: .relaxed) { model.runMaintenance() }
        }
        server.observe(tokenCount: report.load.tokenCount, now: now)
        server.observe(rankCount: report.load.rankCount)
        let counts = report.load.running.flatMap { running in report.load.waiting.map { (running, $0) } }
        server.measureLimit(counts, of: models, size: report.size, interval: interval, now: now)
        return hasChanged
    }
}
