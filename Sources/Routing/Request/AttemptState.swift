import APITypes
import Dialects
import LocalModels
import Selection
import ServerProfiles
import Transport

/// A request as it is sent upstream. It differs from the client's if it is translated for a server, or continues a response.
struct UpstreamForm {
    /// The upstream API route.
    var route: InferenceRoute
    /// A replacement for the client's body, or nil to forward that.
    var generatedBody: GeneratedBody?
    /// The model's name inside its quotes, relative to the body's start.
    var modelRange: Range<Int>
    /// Edits to the body other than the model name, in order: they make a site continue a response, or cut a task's endpoint.
    var splices: [BodySplice] = []
    /// The edit that makes a stream report its usage. Nil if the client asked for that or the request does not support it.
    var usageSplice: BodySplice?
    var cacheFields = CacheFields()
    var cacheEdits = CacheEdits()
    /// The edits that cut the fields which no server gets. Another node gets them, so that its record covers what the client sent.
    var removals: [BodySplice] = []
    /// Transformations applied to the response, in order.
    var rewriters: [any ResponseRewriter] = []

    /// All edits to the body other than the model name, in order.
    var changes: [BodySplice] {
        var changes = splices
        if let usageSplice { changes = changes.isEmpty ? [usageSplice] : changes.with(usageSplice) }
        if !cacheEdits.isEmpty { changes = (changes + cacheSplices).inOrder }
        return removals.isEmpty ? changes : (changes + removals).inOrder
    }

    /// All edits to the body, for a receiver that knows the model by a name.
    func allChanges(model: String) -> [BodySplice] { changes.with(BodySplice(modelRange, Array(model.utf8))) }
}

/// Everything that lasts for one attempt of a request. Each attempt begins with a new value, so nothing has to be undone after it.
struct AttemptState {
    var form: UpstreamForm
    /// Whether another candidate is available if this one is slow.
    var hasAlternative = false
    /// The request's budget when the attempt began.
    var attemptsLeftBefore = AttemptHistory.maxAttempts
    /// Whether another candidate has a longer context, in case the prompt is too long for this one.
    var canRetryWithLongerContext = false
    /// Whether the attempt continues text that another site generated.
    var isContinuation = false
    /// Whether the server moves its fingerprint to the usage event if there is one.
    var movesFingerprint = false
    /// Whether the request may leave a queue for another site.
    var isMovable = false
    /// At another node than its entry: the `Candidate.tag` of each site that it may not move to.
    var barredSites: [UInt32] = []
    /// Whether it has left a queue for another site.
    var hasMoved = false
    /// Whether a server has the request, as far as this node knows.
    var hasStarted = false
    /// At another node than its entry: whether that has been told that the request waits.
    var owesContinue = false
    /// Nil if the attempt is not hedged.
    var hedge: Hedge?
    /// An SSE comment that names the serving site, if the response head was already sent.
    var originComment: String?
    /// The site whose endpoint runs the request while its nodes are down, or nil if a node runs it.
    var endpointSite: String?

    /// What the choice expected: the seconds to the first token, and the cached tokens. Nil if it had no prompt to compare.
    var expected: (seconds: Double, cachedTokens: Int)?

    // MARK: At a distant node

    /// Whether a large body is sent without asking first, because the node is believed to have room.
    var sendsAtOnce = false
    var transfer: CachedTransfer?
    /// Whether the request was not sent, because this node had too few connections.
    var wasCongested = false
    /// Whether the node has answered that its server is down.
    var isServerDown = false
    /// Whether it has answered that no server of its own has seen the request.
    var isServerUnreached = false
    /// Whether the node has said that the request has its slot.
    var isAdmitted = false
    /// When the request was last believed to be in the node's queue, in monotonic nanoseconds.
    var queuedUntil: UInt64?
    /// How often the node has reported a crash ahead of its response.
    var reportedCrashes: UInt8 = 0

    // MARK: At a model of this node

    var model: LocalModel?
    var cacheProtection = CacheProtection.shared
    /// The name that the current server needs in place of the one that it lists.
    var requestName: String?
    /// The cache of the server, if it is one of a pool.
    var poolCache: CacheTracker?
    /// Set if it has waited noticeably in the queue.
    var wait: Gate.Wait?
    /// The data-parallel rank of the server that is to run it; nil if the server chooses.
    var rank: Int?
    /// Whether another server of its pool is available if this one hangs.
    var hasOtherServer = false
    /// Set if none was available at first, but the request may still move to one that comes up: the servers that have failed it.
    var failedServers: [InferenceServer]?
    /// When the request was sent to the current server, in monotonic nanoseconds. Nil once a failure there has been reviewed.
    var sentAt: UInt64?
    /// Set if a server has answered 429: whether the node has lowered its limit for that server.
    var hasLoweredLimit: Bool?
    /// Whether this node has stopped waiting for that server.
    var hasTimedOut = false
    /// Nil if the server gets the request as the client wrote it.
    var adaptation: Adaptation?
    /// Whether the request found a free slot and can be preempted by interactive requests. A request that queued for its slot keeps it, as its
    /// fair share.
    var isPreemptible = false
    /// The parameters for the record of the run. Nil if there is no record or they cannot be recorded.
    var parameters: ParameterText?
}

extension InferenceRequest {
    /// Notes where the attempt runs, for a stream whose head does not wait for the response.
    func announce(_ origin: ResponseOrigin) {
        earlyHead?.origin = origin
        if sink.isHeadCommitted { attempt.originComment = origin.comment }
    }

    /// Begins an attempt at a candidate.
    func beginAttempt(at candidate: Candidate) {
        attempt = AttemptState(form: form, attemptsLeftBefore: history.attemptsLeft)
        guard isStream else { return }
        let rules = candidate.variant.requestRules
        attempt.movesFingerprint = rules.movesFingerprint
        if let partialResponse, rules.countsInEveryChunk {
            attempt.form.usageSplice = partialResponse.plan.countingSplice
        }
    }

    /// Records that the prompt is sent to a place, until `InFlightRequest.endPrompt`.
    func trackPrompt(in cache: @autoclosure () -> CacheTracker) {
        guard let prompt else { return }
        // A translation says that nothing was cached if its server has not said anything.
        inFlight.beginPrompt(cache().begin(prompt), mayInventZero: attempt.form.route.isTranslated)
    }

    /// Records that the request may now wait in a queue, here or at another node.
    @inline(never)
    func didQueue() {
        inFlight.isQueued = true
        earlyHead?.didQueue()
    }

    /// Records that another node has given a queued request its slot. It asks for the body of any other before that waits for a server.
    func didGetSlotAtPeer() {
        guard inFlight.isQueued || isWaiting else { return }
        attempt.queuedUntil = loop.now
        attempt.isAdmitted = true
        inFlight.isQueued = false
        earlyHead?.didGetSlot()
    }
}

/// How a request was changed for its server.
final class Adaptation {
    /// The parts that have a fallback translation if the server rejects the request.
    var alternatives: Fallbacks = []
    /// The fallbacks already applied.
    var tried: Fallbacks = []
    /// Fallbacks that are learned only once the server accepts the request, which proves that they caused the rejection.
    var trial: Fallbacks = []
}
