import Gossip
import Selection
import Transport

/// Takes requests that entered at this node out of their queues, here or at another node, when another site has become free. The router then
/// chooses again. Confined to its worker.
final class QueueMover {
    private static let interval: UInt64 = 500_000_000

    private let state: MeshState
    private let loop: Loop
    /// By model.
    private var waits: [String: [ObjectIdentifier: QueueWait]] = [:]
    private var ticker: Ticker?
    private var isTicking = false

    private init(state: MeshState, loop: Loop) {
        self.state = state
        self.loop = loop
    }

    static func of(_ worker: WorkerContext, _ state: MeshState) -> QueueMover {
        worker.attachment(QueueMover.self) { QueueMover(state: state, loop: worker.loop) }
    }

    /// The caller must `end` the result.
    fileprivate func begin(_ request: InferenceRequest) -> QueueWait {
        let wait = QueueWait(request)
        waits[request.inFlight.model, default: [:]][ObjectIdentifier(wait)] = wait
        if !isTicking {
            isTicking = true
            ticker = Ticker(loop: loop, every: Self.interval) { [unowned self] in tick() }
        }
        return wait
    }

    /// - Returns: whether the attempt has ended because the request is to move.
    func end(_ wait: QueueWait, after attempt: Attempt) -> Bool {
        let request = wait.request
        waits[request.inFlight.model]?[ObjectIdentifier(wait)] = nil
        guard wait.isInterrupted else { return false }
        request.cancellation.clearInterruption()
        switch attempt {
        case .answered, .interrupted, .broken: return false
        case .clientGone, .failed, .refused: return !request.isAbandoned && !request.inFlight.isBlocked
        }
    }

    private func tick() -> Bool {
        waits = waits.filter { !$0.value.isEmpty }
        for model in waits.keys {
            guard let candidates = state.view.routes[model]?.candidates else { continue }
            for source in candidates where source.load.sample().waiting > 0 {
                move(model, from: source, toOneOf: candidates)
            }
        }
        isTicking = !waits.isEmpty
        return isTicking
    }

    /// The newest requests move: they gain the most, and lose no turn if they have to come back.
    private func move(_ model: String, from source: Candidate, toOneOf candidates: [Candidate]) {
        var waiting = source.load.sample().waiting
        for target in candidates where target.variant.state == .running && target.node != source.node {
            let count = QueueMove.count(waiting: waiting, to: target.load.sample())
            guard count > 0 else { continue }
            let movable = waits[model, default: [:]].values.filter { canMove($0, from: source, to: target) }
            for wait in movable.sorted(by: { $0.since > $1.since }).prefix(count) {
                waiting -= 1
                wait.isInterrupted = true
                wait.request.cancellation.interrupt(TransportError(.cancelled, "moved to another site"))
            }
        }
    }

    private func canMove(_ wait: QueueWait, from source: Candidate, to target: Candidate) -> Bool {
        let request = wait.request
        let isAtSource = (request.inFlight.target ?? state.me) == source.node
        guard isAtSource, request.inFlight.isQueued, request.cancellation.reason == nil else { return false }
        let waitedSeconds = Double(loop.now - wait.since) * 1e-9
        return QueueMove.isDue(request.needs, waitedSeconds: waitedSeconds)
            && state.choice.exclusion(of: target, for: request.needs, now: loop.now) == nil
    }
}

extension InferenceRequest {
    /// Records that the request may now wait in a queue, here or at another node.
    @inline(never)
    func didQueue(in state: MeshState) {
        inFlight.isQueued = true
        if attempt.isMovable, attempt.movableWait == nil { attempt.movableWait = QueueMover.of(worker, state).begin(self) }
        earlyHead?.didQueue()
    }
}
