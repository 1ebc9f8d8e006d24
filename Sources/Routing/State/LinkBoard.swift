import APITypes
import Base
import Gossip
import Selection

/// What this node knows of its link with another federation.
package struct LinkStatus: Sendable {
    package struct Problem: Sendable {
        package let reason: String
        package let advice: String

        package init(_ reason: String, advice: String) {
            self.reason = reason
            self.advice = advice
        }
    }

    package let link: LinkedFederation
    package let state: FederationLinkState
    package let problem: Problem?

    package init(link: LinkedFederation, state: FederationLinkState, problem: Problem?) {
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
