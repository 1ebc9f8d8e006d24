import Base
import Gossip
import Selection
import ServerProfiles
import Transport

/// Chooses the server for each request, and counts it there.
extension ServerPool {
    /// How long a server is avoided after it has failed a request, in nanoseconds.
    private static let avoidance: UInt64 = 2_000_000_000

    /// What the choice of a server depends on.
    package struct Request {
        let prompt: PromptPrefixes?
        let answerTokens: Int
        /// The name of the LoRA adapter that it is for.
        let adapter: String?
        /// What it needs that some servers may have failed the probe of.
        let capabilities: Capabilities
        /// How long the request may take.
        var seconds: Double
        /// Whether it may wait for a full server that has its prompt cached.
        package var mayWait = true
        package var priority = Priority.interactive

        package init(for model: LocalModel, prompt: PromptPrefixes?, needs: borrowing RequestNeeds, seconds: Double) {
            adapter = model.isAdapter ? model.upstreamModel : nil
            self.prompt = prompt
            answerTokens = needs.answerTokens
            capabilities = needs.capabilities.intersection(ProbeResults.avoidedInPools)
            self.seconds = seconds
        }

        fileprivate func choose(among options: [ServerChoice.Option], now: UInt64) -> ServerChoice? {
            ServerChoice(among: options, prompt: prompt, answerTokens: answerTokens, mayWait: mayWait, now: now)
        }
    }

    package struct Assignment {
        package let server: InferenceServer
        package let work: WorkTracker
        package let pacer: Pacer?
        /// Whether the request could move on to another server.
        package let hasOther: Bool
        /// Set if the request must first wait for a slot of the server. If it gives up, it must `withdraw`.
        package fileprivate(set) var turn: (waiter: OneShotWaiter, deadline: UInt64)?
    }

    package enum Pick {
        case server(Assignment)
        /// Every server would end before the request.
        case endsTooSoon
        /// Every server has failed the probe of something that the request needs.
        case failedProbe(ProbeFault)
        case none
    }

    /// Picks the server for a request that has its slot. Each pick must be balanced by one `leave`. If all servers are ejected, none is.
    package func take(for request: Request, excluding tried: [InferenceServer], now: UInt64) -> Pick {
        state.withLock { state in
            var options = options(among: state.members, for: request, excluding: tried, now: now)
            if settings.paces { ServerChoice.applyPaces(to: &options, forRow: request.priority == .batch, now: now) }
            guard let choice = request.choose(among: options, now: now) else {
                if let fault = Self.commonFault(of: state.members, for: request) { return .failedProbe(fault) }
                var brief = request
                brief.seconds = 0
                return self.options(among: state.members, for: brief, excluding: tried, now: now).isEmpty
                    ? .none : .endsTooSoon
            }
            // A request that has failed already has no time for experiments.
            let tested = state.members.lastIndex {
                tried.isEmpty && $0.ejection.isTestDue(now: now) && $0.isUsable && $0.has(adapter: request.adapter)
                    && !$0.hasFailedProbe(of: request.capabilities) && $0.end?.outlasts(request.seconds, now: now) ?? true
            }
            let chosen = tested ?? choice.member
            state.members[chosen].running += 1
            var assignment = Assignment(
                server: state.members[chosen].server, work: state.members[chosen].work,
                pacer: state.members[chosen].pacer,
                hasOther: options.count > 1 || chosen != choice.member)
            if tested != nil {
                state.members[chosen].ejection.onTest(now: now)
            } else if let seconds = choice.waitSeconds {
                let waiter = OneShotWaiter()
                state.members[chosen].waiters.append(waiter)
                assignment.turn = (waiter, now &+ LiveLoad.nanoseconds(seconds))
            }
            return .server(assignment)
        }
    }

    /// Nil if any usable server has passed what the request needs, or none is usable.
    private static func commonFault(of members: [Member], for request: Request) -> ProbeFault? {
        let usable = members.filter { $0.isUsable && $0.has(adapter: request.adapter) }
        guard usable.allSatisfy({ $0.hasFailedProbe(of: request.capabilities) }) else { return nil }
        return usable.first?.probeFaults.first(breaking: request.capabilities)
    }

    /// What a request would meet at the server that it would get now.
    package func outlook(for request: Request, now: UInt64) -> Outlook? {
        let options = state.withLock { self.options(among: $0.members, for: request, excluding: [], now: now) }
        return request.choose(among: options, now: now)?.outlook
    }

    private func options(among members: [Member], for request: Request, excluding tried: [InferenceServer], now: UInt64)
        -> [ServerChoice.Option]
    {
        func suits(_ member: Member) -> Bool {
            member.has(adapter: request.adapter) && !member.hasFailedProbe(of: request.capabilities)
        }
        let ignoresEjections = !members.contains { $0.isTrusted && suits($0) }
        // A server whose limit was not measured yet is presumably like the others.
        let typical = members.reduce(Int.max) { min($0, $1.measuredSlots ?? .max) }
        var options: [ServerChoice.Option] = []
        options.reserveCapacity(members.count)
        for (index, member) in members.enumerated() where ignoresEjections ? member.isUsable : member.isTrusted {
            guard suits(member), member.end?.outlasts(request.seconds, now: now) ?? true,
                !tried.contains(where: { $0 === member.server })
            else { continue }
            let slots = slots(of: member)
            let size = member.measuredSlots == nil && declaredSlots == nil ? min(slots, typical) : slots
            options.append(
                ServerChoice.Option(
                    member: index, work: member.work, pacer: member.pacer, slots: slots, taken: member.running,
                    occupancy: Double(member.running) / Double(size), isAvoided: member.avoidedUntil > now))
        }
        return options
    }

    /// Takes a request out of a server's queue. It must still `leave`.
    package func withdraw(_ waiter: OneShotWaiter, from server: InferenceServer) {
        change(server) { $0.waiters.removeAll { $0 === waiter } }
    }

    package func hasTrustedServer(besides excluded: [InferenceServer]) -> Bool {
        members.contains { member in member.isTrusted && !excluded.contains { $0 === member.server } }
    }

    /// Call this before the request's slot is released, so that the next request finds the room.
    package func leave(_ server: InferenceServer) {
        let next: OneShotWaiter? = state.withLock { state in
            guard let index = state.index(of: server) else { return nil }
            state.members[index].running -= 1
            if !state.members[index].isTrusted { resize(state.members) }
            let waiting = state.members[index].waiters.count
            guard waiting > 0, state.members[index].running - waiting < slots(of: state.members[index]) else { return nil }
            return state.members[index].waiters.removeFirst()
        }
        next?.grant()
    }

    package func avoid(_ server: InferenceServer, now: UInt64) { change(server) { $0.avoidedUntil = now &+ Self.avoidance } }
}
