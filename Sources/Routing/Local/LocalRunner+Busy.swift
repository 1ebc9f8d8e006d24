import Gossip
import LocalModels
import Selection
import Transport

/// Lets a request wait at the node when its server answers 429.
extension LocalRunner {
    /// How often a request is sent again: if the limit was lowered for it, and if it was alone at its server.
    private static let maxRetries = 4
    private static let maxRetriesAlone = 1
    /// If the server asks for a longer wait, the client gets its answer.
    private static let maxPauseSeconds = 5
    private static let defaultPauseSeconds = 1

    /// Lowers the server's limit if an attempt has ended with its 429. The request must still hold its slot.
    @inline(never)
    func noteIfBusy(_ attempt: Attempt, at server: InferenceServer, of model: LocalModel, _ request: InferenceRequest) {
        guard case .failed(let failure) = attempt, failure.upstreamResponse?.status == 429, request.needsSlot else { return }
        request.attempt.hasLoweredLimit = model.didGet429(from: server)
    }

    /// Queues a request again for as long as its server is busy.
    ///
    /// - Parameter queues: false if the request's router should first look for a place with room.
    @inline(never)
    func retryWhileBusy(
        after first: Attempt, _ request: InferenceRequest, _ model: LocalModel, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        var attempt = first
        var retries = 0
        while let seconds = pauseSeconds(after: attempt, request, retries: retries) {
            guard queues else { return .refused(retryAfterSeconds: seconds) }
            retries += 1
            if let end = await request.pause(nanoseconds: UInt64(seconds) * 1_000_000_000) { return end }
            let entry = request.inFlight.peer?.siteName ?? state.me.siteName
            if let refused = await queue(request, at: model, true, from: entry) { return refused }
            let slot = Slot(of: model.gate, request.admission)
            attempt = await callBackend(model, slot, request, queues: true, fields: fields)
        }
        return attempt
    }

    /// Nil if the request is not to be sent again. Batches and groups have their own ways to go on.
    private func pauseSeconds(after attempt: Attempt, _ request: InferenceRequest, retries: Int) -> Int? {
        guard let hasLoweredLimit = request.attempt.hasLoweredLimit.take(), case .failed(let failure) = attempt,
            failure.upstreamResponse?.status == 429, request.priority == .interactive, request.patience != .brief
        else { return nil }
        let seconds = failure.retryAfterSeconds ?? Self.defaultPauseSeconds
        let hasTime =
            seconds <= Self.maxPauseSeconds && request.loop.now + UInt64(seconds) * 1_000_000_000 < request.deadline
        return hasTime && retries < (hasLoweredLimit ? Self.maxRetries : Self.maxRetriesAlone) ? seconds : nil
    }
}
