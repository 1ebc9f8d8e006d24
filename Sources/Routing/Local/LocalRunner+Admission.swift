import APITypes
import Base
import Dispatching
import Gossip
import LocalModels
import Selection
import Transport

/// Gets a request its slot and its server from the model's gate. After a success, wrap `request.admission` in a `Slot` at once, so that it is
/// released.
extension LocalRunner {
    /// Admits a request if it need not wait.
    @inline(never)
    func enterNow(_ model: LocalModel, _ request: InferenceRequest, queues: Bool) -> Bool {
        if let pool = model.pool {
            pool.noteArrival(of: request.inFlight.user?.identity, from: otherSite(of: request), request.priority)
        }
        request.isGuest = isGuest(request, at: model)
        request.admission = nil
        guard request.needsSlot else { return true }
        request.admission = model.gate.tryEnter(admissionRequest(of: request, at: model, queues: queues))
        return request.admission != nil
    }

    /// The entry site, unless it is this one.
    private func otherSite(of request: InferenceRequest) -> String? {
        request.inFlight.peer.flatMap { $0.siteName == state.me.siteName ? nil : $0.siteName }
    }

    func isGuest(_ request: InferenceRequest, at model: LocalModel) -> Bool {
        model.gate.putsOwnersFirst && otherSite(of: request) != nil
    }

    /// Queues after `enterNow` has failed, or rejects the request. Returns nil if it got a slot.
    ///
    /// - Parameters:
    ///   - queues: whether it may wait for a slot. Any request that has one may wait until a server can begin it.
    ///   - entry: the entry site.
    @inline(never)
    func queue(_ request: InferenceRequest, at model: LocalModel, _ queues: Bool, from entry: String) async -> Attempt? {
        var wanted = admissionRequest(of: request, at: model, queues: queues)
        wanted.dispatch.turn.weigh(site: entry, project: request.project, by: model.gate.settings.weights)
        request.didQueue()
        defer {
            request.inFlight.isQueued = false
            waiting.end(request)
        }
        do throws(Gate.Refusal) {
            let others = otherSites(for: request, at: model)
            let (admission, wait) = try await model.gate.enter(wanted, or: others, for: request.cancellation) {
                waiting.begin(request, at: .gate(model.gate, model.served))
            }
            guard await waiting.leave(request) else {
                _ = Slot(of: model.gate, admission)
                return request.inFlight.cancelledAttempt()
            }
            request.admission = admission
            request.note(wait)
            return nil
        } catch {
            if request.cancellation.reason != nil { return request.inFlight.cancelledAttempt() }
            return attempt(after: error, request, at: model, queues: queues)
        }
    }

    /// Nil if the request must stay here. Another node's request does not leave our federation on this node's word.
    private func otherSites(for request: InferenceRequest, at model: LocalModel) -> Gate.OtherSites? {
        guard request.attempt.isMovable else { return nil }
        let candidates = { @Sendable [state, id = model.id] in state.view.routes[id]?.candidates ?? [] }
        guard request.inFlight.peer == nil else {
            let linked = candidates().filter { !$0.isOwn }.map(\.tag)
            return Gate.OtherSites(barred: request.attempt.barredSites + linked, candidates: candidates)
        }
        let barred = state.choice.barredSites(among: candidates(), for: request.needs, now: request.loop.now)
        return Gate.OtherSites(barred: barred, candidates: candidates)
    }

    /// Lets a request that has its slot wait for a server. Returns nil if it may go on.
    ///
    /// - Parameter needs: nil for those of a first attempt.
    @inline(never)
    func requeue(_ request: InferenceRequest, at model: LocalModel, queues: Bool, needs: ServerNeeds? = nil) async
        -> Attempt?
    {
        guard let admission = request.admission else { return nil }
        var wanted = admissionRequest(of: request, at: model, queues: queues)
        if let needs { wanted.dispatch.needs = needs }
        request.inFlight.awaitAnswerAgain()
        do throws(Gate.Refusal) {
            request.admission = try await model.gate.reenter(admission, as: wanted, for: request.cancellation)
            return nil
        } catch {
            return attempt(after: error, request, at: model, queues: queues)
        }
    }

    private func attempt(after refusal: Gate.Refusal, _ request: InferenceRequest, at model: LocalModel, queues: Bool)
        -> Attempt
    {
        let seconds = model.gate.retryAfterSeconds
        switch refusal {
        case .queueFull, .late:
            guard !queues, request.priority == .interactive else { return .refused(retryAfterSeconds: seconds) }
            // A plain refusal would contradict the free slots that the site reports, and count as its failure.
            return .failed(.noPlace("\(model.id) is at capacity at site \(state.me.site)", retryAfterSeconds: seconds))
        case .moved:
            request.attempt.hasMoved = true
            return .refused(retryAfterSeconds: seconds)
        case .full: return .refused(retryAfterSeconds: seconds)
        case .closed: return .failed(.stale("site \(state.me.site) has just released \(model.id)"))
        case .timedOut:
            if request.loop.now >= request.deadline { return .failed(.deadline) }
            let message = "no slot for \(model.id) became free at site \(state.me.site) in time"
            return .failed(RoutingFailure(.overloaded, status: 503, message, retryAfterSeconds: seconds))
        case .clientGone: return request.inFlight.cancelledAttempt()
        }
    }

    func admissionRequest(of request: InferenceRequest, at model: LocalModel, queues: Bool) -> AdmissionRequest {
        var dispatch = DispatchRequest(lane: request.lane, turn: Turn(user: request.userKey))
        dispatch.isGuest = request.isGuest
        // Sound and pictures have no tokens to count.
        if request.route.generatesText || request.prompt != nil { dispatch.promptTokens = request.needs.promptTokens }
        dispatch.totalTokens = request.needs.promptTokens + request.needs.answerTokens
        dispatch.prompt = request.prompt
        dispatch.isStream = request.isStream
        dispatch.arrivedAt = request.startedAt.dispatchSeconds
        if model.pool != nil {
            let seconds = state.choice.secondsToFinish(request.needs, at: model.gate.load.sample())
            dispatch.needs = ServerNeeds(request.needs, of: model, seconds: seconds)
        }
        var wanted = AdmissionRequest(dispatch, deadline: request.deadline)
        wanted.patience = request.patience
        wanted.waitsForSlot = queues
        return wanted
    }
}

extension InferenceRequest {
    var lane: Lane { Lane(priority, isHeavy: needs.isHeavy) }

    /// A shorter wait is not worth a header, in seconds.
    private static let minReportedWait = 0.1

    fileprivate func note(_ wait: Gate.Wait?) {
        guard let wait, wait.seconds >= Self.minReportedWait else { return }
        attempt.wait = wait
        guard sink.isHeadCommitted else { return }
        attempt.originComment = (attempt.originComment ?? "") + EventComment.of(["X-Mesh-Wait: \(text(of: wait))"])
    }

    /// Tells the user how long the request has waited at this node, and why.
    @inline(__always)
    func reportWait(to sink: any ResponseSink) {
        if let quota { reportWait(for: quota, to: sink) }
        if let wait = attempt.wait { sink.field("X-Mesh-Wait", text(of: wait)) }
    }

    @inline(never)
    private func reportWait(for quota: QuotaClaim, to sink: any ResponseSink) {
        let seconds = quota.waitedNanoseconds.dispatchSeconds
        if seconds >= Self.minReportedWait { sink.field("X-Mesh-Wait", text(seconds: seconds, cause: "quota")) }
    }

    private func text(of wait: Gate.Wait) -> String { text(seconds: wait.seconds, cause: wait.cause.rawValue) }

    @inline(never)
    private func text(seconds: Double, cause: String) -> String {
        let tenths = Int(seconds * 10)
        return "seconds=\(tenths / 10).\(tenths % 10); cause=\(cause); lane=\(lane.rawValue)"
    }
}

extension Lane {
    init(_ priority: Priority, isHeavy: Bool) {
        if priority == .batch { self = .row } else { self = isHeavy ? .heavy : .light }
    }
}
