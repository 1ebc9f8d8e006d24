import Base
import Gossip
import Selection

/// Judges servers by their answers, and ejects those that hang or keep failing.
extension ServerPool {
    /// A request that has waited this many times as long as another server took is overdue.
    private static let overdueFactor: UInt64 = 4

    /// - Parameter nanoseconds: how long the answer took.
    package func recordAnswer(by server: InferenceServer, nanoseconds: UInt64, now: UInt64) {
        server.didProgress(now: now)
        judge(server) { $0.onAnswer() }
        state.withLock { $0.lastAnswer = (now, nanoseconds) }
    }

    package func recordFailure(of server: InferenceServer, now: UInt64) { judge(server) { $0.onFailure(now: now) } }

    /// Whether a request should leave a server that has sent it nothing. A server that is found to hang is ejected.
    ///
    /// - Parameters:
    ///   - dueAt: when its first byte was due. All times are in monotonic nanoseconds.
    ///   - allowance: when even a slow server would have shown progress.
    package func hangs(_ server: InferenceServer, sentAt: UInt64, dueAt: UInt64, allowance: UInt64, now: UInt64) -> Bool {
        let silence = now - min(max(server.progressAt, sentAt), now)
        guard silence >= dueAt - min(sentAt, dueAt) else { return false }
        guard let member = member(server), member.state == .running else { return true }
        let lastAnswer = state.withLock { $0.lastAnswer }
        var hangs = member.ejection.hungAt.map { $0 > server.progressAt } ?? false
        if silence >= allowance - min(sentAt, allowance) { hangs = true }
        let isOverdue = lastAnswer.at > sentAt && lastAnswer.nanoseconds * Self.overdueFactor < silence
        judge(server) { ejection in
            if isOverdue, ejection.onOverdue(sentAt: sentAt, isAlone: member.running == 1) { hangs = true }
            if hangs { ejection.onHang(now: now) }
        }
        return hangs
    }

    private func judge(_ server: InferenceServer, _ event: (inout Ejection) -> Void) {
        let isEjected: Bool? = state.withLock { state in
            guard let index = state.index(of: server) else { return nil }
            let wasEjected = state.members[index].isEjected
            event(&state.members[index].ejection)
            guard state.members[index].isEjected != wasEjected else { return nil }
            publishOffer(of: &state.members[index])
            resize(state.members)
            return !wasEjected
        }
        guard let isEjected else { return }
        server.report(isEjected ? "the server hangs or keeps failing, and is ejected" : "the ejected server answers again")
    }
}
