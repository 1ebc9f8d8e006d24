import Base
import Gossip
import Selection
import ServerProfiles

/// Decides which weights a pool answers with. Its servers with others get no requests.
///
/// The pool keeps its weights for as long as one of its servers was last seen with them, even if that is down. So a pool changes over at once,
/// when its last server comes back with new weights, or leaves.
struct PoolWeights: Sendable {
    /// What a server had when it last ran.
    struct Server: Equatable, Sendable {
        let weights: Weights
        /// Whether they are not what the model's entry declares.
        let contradictsEntry: Bool
    }

    private(set) var chosen: Weights?
    /// False until each server has been polled, so that the first to answer does not decide.
    private(set) var isSettled = false

    /// - Parameters:
    ///   - servers: those that may take requests and have run, in the order of the entry.
    ///   - areAllPolled: whether no server's first poll is outstanding.
    mutating func choose(among servers: [Server], areAllPolled: Bool) {
        let asDeclared = servers.filter { !$0.contradictsEntry }
        let eligible = (asDeclared.isEmpty ? servers : asDeclared).map(\.weights)
        guard !eligible.isEmpty else { return }
        if !isSettled || !eligible.contains(where: admits) {
            let groups = eligible.grouped { $0 }
            let size = groups.map(\.count).max()
            chosen = groups.first { $0.count == size }?.first
        }
        for server in servers { chosen = chosen?.completed(by: server.weights) }
        isSettled = isSettled || areAllPolled
    }

    func admits(_ weights: Weights) -> Bool { chosen?.compared(to: weights) != .different }
}

extension ServerPool {
    /// Changes a member in a way that may bear on the pool's weights, and logs the servers that are left out as a result.
    func changeAndChooseWeights(_ server: InferenceServer, _ body: (inout Member) -> Void) {
        let leftOut: [Member] = state.withLock { state in
            guard let index = state.index(of: server) else { return [] }
            let before = state.members[index]
            body(&state.members[index])
            let after = state.members[index]
            // Most changes are polls that show nothing new, and must not cost time for each of the other servers.
            let isNews =
                before.lastWeights != after.lastWeights || before.isOpen != after.isOpen || before.state != after.state
            let leftOut = isNews ? state.chooseWeights() : []
            for changed in isNews ? state.members.indices : index..<index + 1 { publishOffer(of: &state.members[changed]) }
            if isNews || offeredSlots(of: before) != offeredSlots(of: after) { resize(state.members) }
            return leftOut
        }
        for member in leftOut { member.server.report("\(member.name) gets no requests: it has other weights than its pool") }
    }
}

extension ServerPool.State {
    /// - Returns: the open members that have other weights now, and were not returned before. None until the choice is settled.
    @discardableResult
    mutating func chooseWeights() -> [ServerPool.Member] {
        let open = members.filter(\.isOpen)
        let wasSettled = weights.isSettled
        weights.choose(among: open.compactMap(\.lastWeights), areAllPolled: !open.contains { $0.state == .unknown })
        var leftOut: [ServerPool.Member] = []
        for (index, member) in members.enumerated() {
            let differs = member.isOpen && member.lastWeights.map { !weights.admits($0.weights) } == true
            let isKnown = wasSettled && member.hasOtherWeights
            if differs, weights.isSettled, !isKnown { leftOut.append(member) }
            members[index].hasOtherWeights = differs
            members[index].awaitsOthers = !weights.isSettled && member.observation.evidence.vector != nil
        }
        return leftOut
    }
}
