import Base
import Gossip
import LocalModels
import Selection
import Transport

/// Knows the credentials and rules of this node's own users.
package protocol TermsChecker: Sendable {
    /// Returns why a request that has waited may no longer run, and brings its user up to date.
    func checkAgain(_ request: InferenceRequest) async -> RoutingFailure?
}

/// Decides whether a waiting request may stay where it is, and whether it may start.
final class WaitRules: Sendable {
    /// One look at many requests.
    struct Review {
        /// Requests that are equal in this have the same result of the terms' check.
        fileprivate struct Terms: Hashable {
            let user: String
            let key: String?
            let project: String?
            let model: String
        }

        fileprivate let view: RoutingView
        fileprivate let stop: NodeStop?
        fileprivate var passed: Set<Terms> = []

        init(_ state: MeshState) {
            view = state.view
            stop = state.stop.withLock { $0 }
        }
    }

    private let state: MeshState
    let termsChecker = Locked<(any TermsChecker)?>(nil)

    init(state: MeshState) { self.state = state }

    /// For a request whose turn has come. Nil if it may start.
    func reasonToRecall(_ request: InferenceRequest, leaving place: Wait.Place) async -> Recall? {
        if let failure = await checkTerms(of: request) { return .refused(failure) }
        guard request.mayChooseAgain else { return nil }
        addNewQuotas(to: request)
        return isAllowed(request, at: place, state.view.routes[request.inFlight.model]) ? nil : .again
    }

    /// For a request that still waits. Nil if it may stay.
    func reasonToRecall(_ request: InferenceRequest, in review: inout Review) async -> Recall? {
        let model = request.inFlight.model
        let terms = Review.Terms(user: request.user, key: request.key, project: request.project, model: model)
        if !review.passed.contains(terms) {
            if let failure = await checkTerms(of: request) { return .refused(failure) }
            review.passed.insert(terms)
        }
        guard let place = request.wait?.place else { return nil }
        let routes = review.view.routes[model]
        if request.mayChooseAgain, addNewQuotas(to: request), !place.releasesQuota { return .again }
        if request.mayChooseAgain, !isAllowed(request, at: place, routes) || hasBetterPlace(request, than: place, routes) {
            return .again
        }
        // Stored work goes on after the restart.
        guard let stop = review.stop, request.isRetried == nil else { return nil }
        switch place {
        case .gate where request.inFlight.peer != nil: return .again
        case .gate where request.mayChooseAgain && hasOther(than: nil, for: request, routes): return .again
        case .connection, .peer:
            let answeredAt = candidate(of: request, at: place, routes)?.load.answeredAt ?? 0
            if stop.allowsWait(answeredAt: answeredAt, now: request.loop.now) { return nil }
        case .gate, .quota, .start: break
        }
        return .refused(.noPlace("node \(state.me) is stopping: send the request again", retryAfterSeconds: 1))
    }

    /// Another node checks its own users.
    private func checkTerms(of request: InferenceRequest) async -> RoutingFailure? {
        // Its next attempt finds out what is wrong.
        if request.areStoredTermsValid?() == false { return .noPlace("its terms have changed", retryAfterSeconds: 1) }
        guard request.inFlight.peer == nil, let checker = termsChecker.withLock({ $0 }) else { return nil }
        return await checker.checkAgain(request)
    }

    /// - Returns: whether a reload has put the request under its first quota.
    @discardableResult
    private func addNewQuotas(to request: InferenceRequest) -> Bool {
        guard request.quota == nil, state.quotas?.isEmpty == false else { return false }
        request.quota = state.quotaClaim(for: request, from: request.inFlight.peer, parent: request.inFlight.parentModel)
        return request.quota != nil
    }

    /// Whether the place is still the model's, and its rules still admit the request.
    private func isAllowed(_ request: InferenceRequest, at place: Wait.Place, _ routes: ModelRoutes?) -> Bool {
        switch place {
        case .quota, .start: return true
        case .gate(let gate, let admitting):
            guard let model = routes?.local, model.gate === gate else { return false }
            // The mesh port applies the rules to another node's request.
            guard request.inFlight.peer == nil else { return admitting.variant.hasRules(of: model.served.variant) }
        case .connection, .peer: break
        }
        guard let candidate = candidate(of: request, at: place, routes) else { return false }
        return state.choice.policyExclusion(of: candidate, for: request.needs) == nil
    }

    /// Whether its place is down or drained, and another is not.
    private func hasBetterPlace(_ request: InferenceRequest, than place: Wait.Place, _ routes: ModelRoutes?) -> Bool {
        guard request.inFlight.peer == nil, let candidate = candidate(of: request, at: place, routes) else { return false }
        guard candidate.isDraining || candidate.state != .running else { return false }
        return hasOther(than: candidate, for: request, routes)
    }

    /// - Parameter current: nil for this node.
    private func hasOther(than current: Candidate?, for request: InferenceRequest, _ routes: ModelRoutes?) -> Bool {
        // The other site may refuse the request, which would then come back each time.
        guard let routes, request.recalls < Rules.Moves.maxCount else { return false }
        return routes.candidates.contains { other in
            let isCurrent = current.map { $0 === other } ?? other.isLocal
            return !isCurrent && !other.isDraining
                && state.choice.exclusion(of: other, for: request.needs, now: request.loop.now) == nil
        }
    }

    private func candidate(of request: InferenceRequest, at place: Wait.Place, _ routes: ModelRoutes?) -> Candidate? {
        switch place {
        case .quota, .start: nil
        case .gate: routes?.candidates.first(where: \.isLocal)
        case .connection, .peer: routes?.candidates.first { $0.node == request.inFlight.target }
        }
    }
}

extension Variant {
    /// Whether both admit the same users and data.
    fileprivate func hasRules(of other: Variant) -> Bool {
        access == other.access && policy == other.policy && highAssurance == other.highAssurance
            && dataClasses == other.dataClasses && fetchesForGuests == other.fetchesForGuests
    }
}
