import Base
import Gossip
import Selection

/// What this node knows of its link with another federation.
package struct LinkStatus: Sendable {
    package enum State: String, CaseIterable, Sendable {
        /// The first poll has not ended yet.
        case connecting
        case up
        /// The last poll failed, but the offers from before it are still used.
        case suspect
        case down
        /// It has no gateways, so only the other side connects.
        case passive
    }

    package struct Problem: Sendable {
        package let reason: String
        package let advice: String

        package init(_ reason: String, advice: String) {
            self.reason = reason
            self.advice = advice
        }
    }

    package let link: LinkedFederation
    package let state: State
    package let problem: Problem?

    package init(link: LinkedFederation, state: State, problem: Problem?) {
        self.link = link
        self.state = state
        self.problem = problem
    }
}

/// Connects the polling of linked federations with requests and the operator's views.
package final class LinkBoard: Sendable {
    private let current = Locked<[LinkStatus]>([])
    private let awaited = Locked<Set<String>>([])

    package var statuses: [LinkStatus] { current.withLock { $0 } }

    package func publish(_ statuses: [LinkStatus]) { current.withLock { $0 = statuses } }

    /// Asks for an early poll of the linked federations among the candidates. No gossip tells when their models start or stop.
    func requestPoll(for candidates: [Candidate]) {
        let federations = candidates.compactMap(\.node.federation)
        if !federations.isEmpty { awaited.withLock { $0.formUnion(federations) } }
    }

    /// Whether an early poll was requested since the last call.
    package func takePollRequest(for federation: String) -> Bool { awaited.withLock { $0.remove(federation) != nil } }
}
