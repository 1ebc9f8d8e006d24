import APITypes
import Base
import LocalModels
import Selection
import Transport

/// Keeps a request that crashes servers from reaching more than two. The node that runs the server finds out whether it has died, and the entry node
/// learns that with the failure. Both remember it.
final class CrashTracker: Sendable {
    private let counters: RoutingCounters
    /// Logs what operators may have to act on.
    private let warn: @Sendable (String) -> Void
    let log = CrashLog()

    init(counters: RoutingCounters, warn: @escaping @Sendable (String) -> Void) {
        self.counters = counters
        self.warn = warn
    }

    /// The longest delay of a suspect's retry, in nanoseconds.
    private static let maxRetryDelay: UInt64 = 500_000_000
    /// How long a job has to explain the death of its server, in nanoseconds.
    private static let jobReportTimeout: UInt64 = 1_000_000_000
    /// The longest time from finding a server dead to the request's retry or failure, in nanoseconds.
    static let maxReviewNanoseconds = jobReportTimeout + maxRetryDelay

    // MARK: Remembering

    /// Finds out whether servers have died under an earlier copy of the request. Call it unless `log` is empty.
    @inline(never)
    func recall(_ request: InferenceRequest) async {
        let outline = RequestFingerprint.outline(user: request.user, bodyBytes: request.receivedBytes.count)
        guard log.mayContain(outline: outline) else { return }
        let fingerprint = await fingerprint(of: request)
        request.history.crashes.merge(log.record(of: fingerprint, now: request.loop.now))
        // A batch may know more than the log.
        if request.history.crashes.isProven { await rememberCrashes(of: request) }
    }

    func fingerprint(of request: InferenceRequest) async -> RequestFingerprint {
        if let known = request.fingerprint { return known }
        let (user, body, isForm) = (request.user, request.receivedBytes, request.route.isForm)
        let fingerprint = await offLoop(.scanning(body.count)) { RequestFingerprint(user: user, body: body, isForm: isForm) }
        request.fingerprint = fingerprint
        return fingerprint
    }

    /// Takes over what another node reports with a failure.
    @inline(never)
    func adopt(_ history: AttemptHistory, for request: InferenceRequest) async {
        request.history.merge(history)
        if history.crashes.isSuspect { await rememberCrashes(of: request) }
    }

    private func rememberCrashes(of request: InferenceRequest) async {
        let fingerprint = await fingerprint(of: request)
        let record = request.history.crashes
        guard log.add(record, of: fingerprint, now: request.loop.now), record.isProven else { return }
        counters.crashingRequests.increment()
        warn(
            "a request is refused because it crashes servers; request=\(request.requestID) user=\(jsonQuoted(request.user)) "
                + "model=\(request.needs.model) crashes=\(record.count)")
    }

    /// Clears a suspect that a server has answered.
    @inline(never)
    func clearSuspicion(of request: InferenceRequest) {
        if let fingerprint = request.fingerprint, request.isAnsweredWithSuccess { log.remove(fingerprint) }
    }

    // MARK: Reviewing failures

    /// Charges a failure at a local server to the request's budget, and finds out whether the server has died of it.
    @inline(never)
    func review(_ attempt: Attempt, at server: InferenceServer, of model: LocalModel, _ request: InferenceRequest) async
        -> Attempt
    {
        switch attempt {
        case .failed(var failure) where failure.kind == .unreachable && !failure.isUnreached && !failure.isAccountRefused:
            guard let isDown = await reviewRun(of: request, at: server, of: model) else { return attempt }
            if request.history.crashes.isProven { return .failed(.crashedServers(request.history.crashes)) }
            failure.isServerDown = isDown
            return .failed(failure)
        case .broken(let broken): return .broken(await review(broken, at: server, request))
        case .interrupted(let broken): return .interrupted(await review(broken, at: server, request))
        default: return attempt
        }
    }

    /// The same for a stream that has begun.
    @inline(never)
    func review(_ broken: StreamBreak, at server: InferenceServer, _ request: InferenceRequest) async -> StreamBreak {
        guard broken.isFaultOfSite, let model = request.attempt.model,
            await reviewRun(of: request, at: server, of: model) == true, request.history.crashes.isProven
        else { return broken }
        return StreamBreak(.crashedServers(request.history.crashes), site: broken.site)
    }

    /// - Returns: whether the server is down. Nil if the run was reviewed before, or it was not the server that ended it.
    private func reviewRun(of request: InferenceRequest, at server: InferenceServer, of model: LocalModel) async -> Bool? {
        guard let sentAt = request.attempt.sentAt.take(), request.cancellation.reason == nil,
            request.loop.now < request.deadline
        else { return nil }
        request.history.attemptsLeft = max(request.history.attemptsLeft - 1, 0)
        if request.inFlight.wasEvicted { return true }
        let runNanoseconds = request.loop.now - sentAt
        _ = await server.isUp(for: model, asking: request.cancellation)
        guard server.isDown(for: model) else { return false }
        if request.attempt.hasTimedOut { return true }
        // An entry node that gave up now would take the request to another site, and never learn of this crash.
        if request.inFlight.peer != nil { (request.sink as? HTTPExchange)?.send(.crashed) }
        // This comes before the wait, during which a suspect's turn may end.
        let now = request.loop.now
        let accused = server.suspects.withLock { $0.accused(ofCrashAfter: sentAt, now: now) }
        let isNewcomer = !request.history.crashes.isSuspect && server.suspects.withLock { $0.isNewcomer(sentAt: sentAt) }
        if model.pool?.supplier != nil { await awaitReportOfJob(of: server, request) }
        if server.expectsEnd { return true }
        let fingerprint = await fingerprint(of: request)
        let isAccused = accused.contains(fingerprint)
        // Another request has explained this crash. But that one may be harmless, and one that came with it or later the cause.
        if accused.count == 1, !isAccused, !isNewcomer { return true }
        request.history.crashes.add(afterRunning: runNanoseconds, isOnlySuspect: isAccused && accused.count == 1)
        if request.history.stopsAtCrash { request.history.attemptsLeft = 0 }
        await rememberCrashes(of: request)
        // The request that came last is the likeliest cause, so it gets the first turn at the next server.
        _ = await request.pause(nanoseconds: min(runNanoseconds / 4, Self.maxRetryDelay))
        return true
    }

    /// A scheduler signals a job and its server together, so the server may die before the job has said why.
    private func awaitReportOfJob(of server: InferenceServer, _ request: InferenceRequest) async {
        let limit = request.loop.now + Self.jobReportTimeout
        while !server.expectsEnd, !server.hasExited, request.loop.now < limit {
            guard case nil = await request.pause() else { return }
        }
    }
}

extension RoutingFailure {
    static func crashedServers(_ record: CrashRecord) -> RoutingFailure {
        RoutingFailure(
            .crashedServers, status: 422,
            "\(record.count) servers have died while they ran this request, so no other gets it for "
                + "\(CrashLog.refusalNanoseconds / 60_000_000_000) minutes; change the request, or tell the operator its ID")
    }

    /// A server's address is for its site's operators alone.
    static func serverDoesNotAnswer(at site: String) -> RoutingFailure {
        RoutingFailure(.unreachable, status: 502, "the server of site \(site) does not answer")
    }
}
