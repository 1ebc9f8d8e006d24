import API
import Base
import Gossip
import LocalModels
import Routing
import Selection

/// Holds the batches that cannot run, and says when each tries again. They have no task, timer or open file meanwhile.
final class WaitingRoom: Sendable {
    private struct State {
        var list = WaitList()
        /// The lines that may be in a model's queue now.
        var queuedLines: [WaitList.Destination: Int] = [:]
        var isTicking = false
    }

    /// Waiting work may take one in this many places of a model's queue: at least one, and at most `WaitList.spareTrials`.
    private static let queueShareDivisor = 32

    private let state = Locked(State())

    /// Lets a batch try to run, unless enough others with its destination do.
    func admit(_ job: BatchJob, to destination: WaitList.Destination, _ api: NodeAPI) -> Bool {
        let slots = destination.slots(at: api)
        return state.withLock { $0.list.admit(job.id, to: destination, slots: slots) }
    }

    /// - Returns: the ID of a batch that is to try next.
    func recordResult(of job: BatchJob) -> String? {
        let account = job.account
        return state.withLock { $0.list.recordResult(of: job.id, account: account) }
    }

    /// Queues a batch.
    ///
    /// - Returns: whether the caller must start `tick`.
    func add(_ job: BatchJob, at destination: WaitList.Destination, _ pause: BatchRun.Pause, deadline: UInt64) -> Bool {
        let cause = pause.wait.cause
        let isUsersOwn = cause == .quota || cause == .creator
        let queue = WaitList.QueueID(destination: destination, account: isUsersOwn ? job.account : nil)
        return state.withLock { state in
            state.list.add(job.id, to: queue, keepsPlace: cause == .noFreeSlot, retryAt: pause.retryAt, deadline: deadline)
            defer { state.isTicking = true }
            return !state.isTicking
        }
    }

    /// - Returns: whether the batch was waiting. The caller must then run it.
    func take(_ id: String) -> Bool { state.withLock { $0.list.stopWaiting(id) } }

    func remove(_ id: String) { state.withLock { $0.list.remove(id) } }

    func makeDue() { state.withLock { $0.list.makeDue() } }

    var waitingBatches: [String] { state.withLock { $0.list.waitingBatches } }

    /// Takes the batches that are to try now. Returns nil once none waits, which ends the caller's turn as the one who ticks.
    func tick(now: UInt64, _ api: NodeAPI) -> [String]? {
        state.withLock { state in
            state.isTicking = !state.list.isEmpty
            return state.isTicking ? state.list.takeDue(now: now) { $0.slots(at: api) } : nil
        }
    }

    // MARK: Models' queues

    /// Whether one more line may wait in the queue of the destination's model. If so, call `leaveModelQueue` when its attempt has ended.
    func enterModelQueue(at destination: WaitList.Destination, _ api: NodeAPI) -> Bool {
        let share = destination.localQueueLimit(at: api).map { $0 / Self.queueShareDivisor } ?? WaitList.spareTrials
        let places = min(max(share, 1), WaitList.spareTrials)
        return state.withLock { state in
            guard state.queuedLines[destination, default: 0] < places else { return false }
            state.queuedLines[destination, default: 0] += 1
            return true
        }
    }

    func leaveModelQueue(at destination: WaitList.Destination) {
        state.withLock { state in
            let remaining = (state.queuedLines[destination] ?? 0) - 1
            state.queuedLines[destination] = remaining > 0 ? remaining : nil
        }
    }
}

extension WaitList.Destination {
    /// Where a batch may run now. It has no nodes if its model is unknown or its terms are refused, which its next line will report.
    init(of job: BatchJob, at api: NodeAPI) {
        let name = job.state.model ?? ""
        self.init(model: name, nodes: [], isResponse: job.isResponse)
        guard let terms = try? job.terms(at: api), var needs = try? api.needs(under: terms),
            let chosen = try? api.resolve(name, &needs, terms.caller)
        else { return }
        // A group stands for all its members.
        let routes = api.currentRoutes(of: Self.withoutSite(name, needs), for: needs.user) ?? chosen
        isGroup = api.isGroup(routes.id, for: needs.user)
        let kept = job.keptVariant
        let allowed = routes.candidates.filter {
            needs.sites?.contains($0.node.siteName) ?? true && kept?.admits($0.weights) != false
                && api.meshState.choice.policyExclusion(of: $0, for: needs) == nil
        }
        model = routes.id
        nodes = Set(allowed.map(\.node)).sorted()
    }

    private static func withoutSite(_ name: String, _ needs: RequestNeeds) -> String {
        guard let site = needs.sites?.first, name.hasSuffix("@\(site)") else { return name }
        return String(name.dropLast(site.count + 1))
    }

    private func routes(at api: NodeAPI) -> ModelRoutes? {
        isGroup ? api.currentRoutes(ofGroup: model) : api.currentModel(model)
    }

    /// The slots that its running servers advertise.
    func slots(at api: NodeAPI) -> Int {
        let candidates = routes(at: api)?.candidates ?? []
        return candidates.filter { $0.state == .running && nodes.contains($0.node) }.reduce(0) {
            $0 + $1.load.sample().slots
        }
    }

    /// The length of the model's shortest queue at this node; nil if only other nodes have it.
    fileprivate func localQueueLimit(at api: NodeAPI) -> Int? {
        let targets = routes(at: api)?.targets ?? []
        return targets.compactMap { if case .local(let model) = $0 { model.gate.settings.queueLimit } else { nil } }.min()
    }
}
