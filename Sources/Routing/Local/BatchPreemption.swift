import LocalModels
import Transport

/// Preempts a running batch request when interactive requests are queued. The batch request is retried later. Confined to the request's worker.
final class BatchPreemption {
    private let gate: Gate
    private let request: InferenceRequest
    private var ticker: Ticker?
    /// Whether the request was cancelled in favor of an interactive one.
    private var hasYielded = false

    /// Polling interval of the gate, in nanoseconds.
    private static let pollInterval: UInt64 = 200_000_000

    /// Returns nil if the request cannot be retried, because its client receives part of the response early.
    static func of(_ request: InferenceRequest, at gate: Gate) -> BatchPreemption? {
        request.attempt.isPreemptible && !request.isStream && !request.sink.isHeadCommitted
            ? BatchPreemption(request, at: gate) : nil
    }

    private init(_ request: InferenceRequest, at gate: Gate) {
        self.gate = gate
        self.request = request
        gate.beginPreemptible()
        ticker = Ticker(loop: request.loop, every: Self.pollInterval) { [unowned self] in checkGate() }
    }

    private func checkGate() -> Bool {
        guard !request.sink.isHeadCommitted else { return false }
        guard gate.claimYield(isGuest: request.isGuest, now: request.loop.now) else { return true }
        hasYielded = true
        request.cancellation.interrupt(TransportError(.cancelled, "preempted by an interactive request"))
        return false
    }

    /// Call this after the request has stopped and released its slot.
    ///
    /// - Returns: the outcome of the attempt.
    func end(_ attempt: Attempt) -> Attempt {
        ticker?.stop()
        gate.endPreemptible(hasYielded: hasYielded)
        guard hasYielded else { return attempt }
        request.cancellation.clearInterruption()
        switch attempt {
        case .answered, .interrupted, .broken: return attempt
        case .clientGone where request.isAbandoned: return attempt
        case .clientGone, .failed, .refused: return .refused(retryAfterSeconds: 1)
        }
    }
}
