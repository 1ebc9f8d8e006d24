import Transport

/// A line of a batch that runs: it gives its slot back where people wait, and comes again by itself. Lives on its request's worker.
final class Yielding {
    private let gate: Gate
    private let request: InferenceRequest
    private var ticker: Ticker?
    /// It was called off for somebody who waits.
    private var hasYielded = false

    /// Nanoseconds between two looks at who waits.
    private static let lookEvery: UInt64 = 200_000_000

    /// nil where the request is none that can come again: its client has some of the answer before the rest.
    static func of(_ request: InferenceRequest, at gate: Gate) -> Yielding? {
        request.yields && !request.isStream && !request.sink.headIsOut ? Yielding(request, at: gate) : nil
    }

    private init(_ request: InferenceRequest, at gate: Gate) {
        self.gate = gate
        self.request = request
        gate.runsYieldable()
        ticker = Ticker(loop: request.loop, every: Self.lookEvery) { [unowned self] in look() }
    }

    private func look() -> Bool {
        guard !request.sink.headIsOut else { return false }
        guard gate.isToYield(now: request.loop.now) else { return true }
        hasYielded = true
        request.cancellation.interrupt(TransportError(.cancelled, "it makes room for people who wait"))
        return false
    }

    /// To be called when the request runs no more and has given its slot back.
    ///
    /// - Returns: what has become of it.
    func end(_ attempt: Attempt) -> Attempt {
        ticker?.stop()
        gate.runsNoMore(hasYielded: hasYielded)
        guard hasYielded else { return attempt }
        request.cancellation.clearInterruption()
        switch attempt {
        case .answered, .interrupted, .broken: return attempt
        case .clientGone where request.isAbandoned: return attempt
        case .clientGone, .failed, .refused: return .refused(retryAfterSeconds: 1)
        }
    }
}
