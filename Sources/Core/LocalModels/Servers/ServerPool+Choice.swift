import Base
import Dispatching
import Gossip
import Selection
import ServerProfiles

/// Hands each request the server that the dispatcher has chosen, and counts it there.
extension ServerPool {
    /// How long a server is avoided after it has failed a request, in nanoseconds.
    private static let avoidance: UInt64 = 2_000_000_000

    package enum Pick {
        /// `hasOther`: whether the request could move on to another server. `isTest`: whether it is an ejected server that gets the request
        /// in place of the dispatcher's choice.
        case server(InferenceServer, CacheTracker, hasOther: Bool, isTest: Bool)
        /// The servers have changed since the dispatcher's choice.
        case askAgain
        /// Every server would end before the request.
        case endsTooSoon
        /// Every server has failed the probe of something that the request needs.
        case failedProbe(ProbeFault)
        case none
    }

    /// Each server in a result must be balanced by one `leave`.
    package func take(_ grant: Dispatcher.Grant, for needs: ServerNeeds, now: UInt64) -> Pick {
        state.withLock { state in
            let granted = state.members.firstIndex { $0.server.id == grant.server }
            guard let granted, state.members[granted].offer.supports(needs) else {
                return obstacle(to: needs, among: state.members)
            }
            // A request that has failed already has no time for experiments.
            let tested = state.members.lastIndex {
                needs.excluded.isEmpty && $0.ejection.isTestDue(now: now) && $0.offer.supports(needs)
                    && $0.offer.outlasts(needs, now: now.dispatchSeconds)
            }
            let chosen = tested ?? granted
            state.members[chosen].running += 1
            if tested != nil { state.members[chosen].ejection.onTest(now: now) }
            let isTest = chosen != granted
            return .server(
                state.members[chosen].server, state.members[chosen].cache, hasOther: grant.hasOther || isTest, isTest: isTest
            )
        }
    }

    private func obstacle(to needs: ServerNeeds, among members: [Member]) -> Pick {
        if gate.hasServer(for: needs) { return .askAgain }
        var plain = ServerNeeds()
        plain.adapter = needs.adapter
        let usable = members.filter { $0.offer.supports(plain) }
        if !usable.contains(where: { $0.offer.supports(needs) }),
            let fault = usable.first?.probeFaults.first(breaking: needs.capabilities)
        {
            return .failedProbe(fault)
        }
        var brief = needs
        brief.seconds = 0
        return gate.hasServer(for: brief) ? .endsTooSoon : .none
    }

    package func hasTrustedServer(besides excluded: [InferenceServer]) -> Bool {
        members.contains { member in member.isTrusted && !excluded.contains { $0 === member.server } }
    }

    /// Call this before the request's slot is released, so that the next request finds the room.
    package func leave(_ server: InferenceServer) {
        state.withLock { state in
            guard let index = state.index(of: server) else { return }
            state.members[index].running -= 1
            if !state.members[index].isTrusted { resize(state.members) }
        }
    }

    package func avoid(_ server: InferenceServer, now: UInt64) { change(server) { $0.avoidedUntil = now &+ Self.avoidance } }

    /// Tells the dispatcher what a member offers, if that has changed.
    func publishOffer(of member: inout Member) {
        var offer = ServerOffer(isOpen: member.isUsable)
        offer.slots = slots(of: member)
        offer.adapters = member.observation.adapters
        offer.withdrawn = Capabilities(member.probeFaults.map(\.capability))
        offer.endsAt = member.end?.at.dispatchSeconds ?? .infinity
        offer.walltimeSeconds = member.end?.walltimeSeconds ?? .infinity
        offer.isEjected = member.isEjected
        offer.avoidedUntil = member.avoidedUntil.dispatchSeconds
        guard offer != member.offer else { return }
        member.offer = offer
        gate.offer(offer, at: member.server.id, cache: member.cache)
    }
}

extension InferenceServer {
    /// Its name in the dispatcher of a pool.
    package var id: ServerID { Int(bitPattern: ObjectIdentifier(self)) }
}

extension ServerNeeds {
    /// - Parameter seconds: how long the request may take.
    package init(_ needs: borrowing RequestNeeds, of model: LocalModel, seconds: Double) {
        self.init()
        adapter = model.isAdapter ? model.upstreamModel : nil
        capabilities = needs.capabilities.intersection(ProbeResults.avoidedInPools)
        self.seconds = seconds
    }
}
