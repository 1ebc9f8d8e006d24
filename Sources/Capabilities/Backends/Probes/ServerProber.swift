import Base
import Gossip
import LocalModels
import Scaling
import Selection
import ServerProfiles
import Synchronization
import Transport
import Trust

/// Probes the models of one server when that is due, one at a time.
///
/// A probe takes no slot, so that it counts as no demand and no use. Instead, each question waits until the server has room to spare.
final class ServerProber: Sendable {
    struct Policy: Sendable {
        /// False to probe only at an operator's request.
        let isAutomatic: Bool
        /// Whether the operator has blocked the model with this ID.
        let isBlocked: @Sendable (String) -> Bool
    }

    /// The time limit of a question, and of the wait for room before it, in nanoseconds.
    private static let timeout: UInt64 = 120_000_000_000
    private static let roomCheckInterval: UInt64 = 200_000_000

    private let server: InferenceServer
    private let models: [LocalModel]
    let policy: Policy
    private let isStopped = Atomic(false)
    private let hasQueueAtServer = Atomic(false)
    private let hasQuestionInFlight = Atomic(false)
    /// How many requests each model had admitted at the last poll.
    private let admitted = Locked<[String: Int]>([:])

    init(server: InferenceServer, models: [LocalModel], policy: Policy) {
        self.server = server
        self.models = models
        self.policy = policy
    }

    /// Whether one of the requests that the server counts is a question of a probe.
    var isAsking: Bool { hasQuestionInFlight.load(ordering: .relaxed) }
    private var isProbing: Bool { server.knowledge.isBeingProbed.load(ordering: .relaxed) }

    /// Ends a probe before its next question.
    func stop() { isStopped.store(true, ordering: .relaxed) }

    /// Adds what probes have found to a poll.
    func addResults(to report: inout ServerReading) {
        for name in models.map(\.upstreamModel) {
            let base = report.models[name]?.base
            let results = server.knowledge.facts(of: base ?? name)?.probe.results
            report.models[name]?.probe = base == nil ? results : results?.forAdapters
        }
    }

    /// Call this once the models have the poll.
    func beginIfDue(after report: ServerReading, on worker: Worker) {
        guard !isStopped.load(ordering: .relaxed), let profile = server.knowledge.profile, let rules = profile.probing else {
            return
        }
        hasQueueAtServer.store(report.load.waiting ?? 0 > 0, ordering: .relaxed)
        for (name, entries) in Dictionary(grouping: models, by: \.upstreamModel) {
            let observed = observation(of: name, in: report)
            let model = entries[0]
            let obstacle = entries.lazy.compactMap { self.obstacle(to: $0.variant, observed) }.first
            server.knowledge.amendFacts(of: name) { $0.probe.obstacle = obstacle }
            guard obstacle == nil else { continue }
            // A server that loads models unloads them when they idle.
            let mayRepeat = wasUsed(model) || profile.loader == nil
            guard begin(name, mayRepeat: mayRepeat) else { continue }
            worker.spawn { await self.probe(model, observed, rules, on: $0) }
        }
    }

    private func observation(of name: String, in report: ServerReading) -> Observation {
        var observed = report.observation(of: name)
        // An operator may have asked for a probe since this poll began.
        if server.knowledge.facts(of: name)?.abilities == nil { observed.abilities.forget(.tools) }
        return observed
    }

    private func obstacle(to variant: Variant, _ observed: Observation) -> String? {
        guard !policy.isBlocked(variant.id) else { return "it is blocked" }
        guard variant.path == .onSite else { return "its server is not known to be on site" }
        guard observed.state == .running, observed.isInMemory else { return "it is not loaded" }
        guard observed.base == nil else { return "it is an adapter: probe its base model" }
        let abilities = observed.abilities
        let mayChat = !abilities.lacks.contains(.chat) && abilities.has.isDisjoint(with: [.embeddings, .rerank])
        let chats = variant.declaredCapabilities?.contains(.chat) ?? (abilities.has.contains(.chat) || mayChat)
        return chats ? nil : "it is not a chat model"
    }

    /// Whether the model has had a request since the last poll.
    private func wasUsed(_ model: LocalModel) -> Bool {
        let count = model.gate.snapshot.statistics.entered
        return admitted.withLock { $0.updateValue(count, forKey: model.id) ?? count } != count
    }

    private func begin(_ name: String, mayRepeat: Bool) -> Bool {
        var hasBegun = false
        server.knowledge.amendFacts(of: name) { facts in
            // The lock of the facts keeps the poller of another configuration out.
            hasBegun =
                !isProbing && facts.probe.begin(isAutomatic: policy.isAutomatic, mayRepeat: mayRepeat, now: JobClock.now)
            if hasBegun { server.knowledge.isBeingProbed.store(true, ordering: .relaxed) }
        }
        return hasBegun
    }

    private func probe(_ model: LocalModel, _ observed: Observation, _ rules: ProbeRules, on worker: WorkerContext) async {
        let name = model.upstreamModel
        let connection = ServerConnection(to: server, on: worker, timeout: Self.timeout)
        var probe = ModelProbe(of: name, observed, declared: model.variant.declaredCapabilities, at: connection, rules) {
            self.hasQuestionInFlight.store(false, ordering: .relaxed)
            guard await self.awaitRoom(for: model, on: worker.loop) else { return false }
            self.hasQuestionInFlight.store(true, ordering: .relaxed)
            return true
        }
        let outcome: Result<ProbeResults, ModelProbe.Failure>
        do throws(ModelProbe.Failure) {
            var results = try await probe.run()
            let weights = Self.nameOfWeights(of: model, observed)
            results.weights = String(Digest.hex(Digest.sha256(Array(weights.utf8))).prefix(ProbeResults.weightsDigits))
            for fault in results.faults {
                server.report(
                    "\(name) has failed a probe: \(fault.symptom): \(ProbeRules.advice(on: fault, engine: observed.engine))")
            }
            outcome = .success(results)
        } catch { outcome = .failure(error) }
        hasQuestionInFlight.store(false, ordering: .relaxed)
        server.knowledge.amendFacts(of: name) { $0.probe.end(outcome, now: JobClock.now) }
        server.knowledge.isBeingProbed.store(false, ordering: .relaxed)
        // The next poll publishes the results.
        if case .success = outcome { _ = server.checks.request() }
    }

    /// A folder's name counts only if it resembles the model's: KServe mounts every model at `/mnt/models`.
    private static func nameOfWeights(of model: LocalModel, _ observed: Observation) -> String {
        let weights = ProbeResults.plainName(of: observed.weights ?? model.upstreamModel)
        let name = ProbeResults.plainName(of: model.upstreamModel)
        let isTelling = observed.repository != nil || weights.contains(name) || name.contains(weights)
        return isTelling ? weights : name
    }

    /// Returns false if there was no room in time, or the model can no longer be probed.
    private func awaitRoom(for model: LocalModel, on loop: Loop) async -> Bool {
        let deadline = loop.now &+ Self.timeout
        while loop.now < deadline, mayGoOn(with: model) {
            if hasRoom {
                guard await refreshLoadedModels(on: loop, deadline: deadline), mayGoOn(with: model) else { return false }
                if hasRoom { return true }
            }
            await Alarm(loop: loop).sleep(nanoseconds: Self.roomCheckInterval)
        }
        return false
    }

    /// Polls a server that loads models, where a question would bring back one that was unloaded since the last poll.
    ///
    /// - Returns: false if the poll has not ended in time.
    private func refreshLoadedModels(on loop: Loop, deadline: UInt64) async -> Bool {
        guard server.knowledge.profile?.loader != nil, let poll = server.checks.request() else { return true }
        return await poll.wait(for: RequestCancellation(loop: loop), deadline: deadline) == .granted
    }

    private func mayGoOn(with model: LocalModel) -> Bool {
        guard !isStopped.load(ordering: .relaxed), !server.expectsEnd, !model.gate.isClosed,
            let schedule = server.knowledge.facts(of: model.upstreamModel)?.probe, schedule.isRunning,
            schedule.obstacle == nil
        else { return false }
        guard let name = server.turns.name(of: model) else { return true }
        return server.turns.update { room, _ in room.isOpen(name) }
    }

    /// Whether nobody waits for a slot or a turn, and fewer than half of the slots are taken.
    private var hasRoom: Bool {
        !hasQueueAtServer.load(ordering: .relaxed)
            && !server.turns.update { room, _ in room.hasWaitingModel }
            && models.lazy.map(\.gate.counts).allSatisfy { $0.waiting == 0 && 2 * $0.running < max($0.slots, 1) }
    }
}

extension Variant {
    var declaredCapabilities: Capabilities? {
        capabilities.provenance == .declared ? capabilities.value.map(Capabilities.init(names:)) : nil
    }
}
