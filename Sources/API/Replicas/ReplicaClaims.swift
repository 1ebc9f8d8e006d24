import APITypes
import Base
import Gossip
import Trust

/// The names that this replica holds or is asking for. Of the replicas that reach each other, only one holds a name at a time.
///
/// A replica notes a name, and then asks the others whether they have it. So of two that ask at once, at least one sees the other. Nobody
/// keeps a claim for another replica, so a crash leaves none behind.
final class ReplicaClaims: Sendable {
    private enum Stage { case asking, yielded, held }

    /// The answer is whether the sender may hold the name.
    static let question = ReplicaQuestion<String, Bool>("claim")

    private let stages = Locked<[String: Stage]>([:])

    /// Returns whether this replica holds the name now. If so, `release` must follow.
    ///
    /// - Parameter othersYield: asks all others.
    func claim(_ name: String, othersYield: () async -> Bool) async -> Bool {
        let isFree = stages.withLock { stages in
            guard stages[name] == nil else { return false }
            stages[name] = .asking
            return true
        }
        guard isFree else { return false }
        let isGranted = await othersYield()
        return stages.withLock { stages in
            let isHeld = isGranted && stages[name] == .asking
            stages[name] = isHeld ? .held : nil
            return isHeld
        }
    }

    func release(_ name: String) { stages.withLock { $0[name] = nil } }

    /// Answers another replica. Of two that are still asking, the one with the lower name goes first.
    func yields(_ name: String, to other: NodeID, at me: NodeID) -> Bool {
        stages.withLock { stages in
            if stages[name] == .asking, other < me { stages[name] = .yielded }
            return stages[name] == nil || stages[name] == .yielded
        }
    }
}

extension NodeAPI {
    private static let maxClaimPauseMilliseconds = 100

    /// Runs `body` while no other replica that this one reaches runs one under the same name.
    ///
    /// What `body` changes must be shared before it returns, or be asked for by the next. It must not wait for a client.
    package func exclusively<Value>(_ name: String, _ body: () async throws(APIError) -> Value) async throws(APIError)
        -> Value
    {
        guard let replicas else { return try await body() }
        let digest = SHA256Digest.of(name).hex
        func othersYield() async -> Bool {
            await replicas.askAll(ReplicaClaims.question, digest).answers.allSatisfy(\.answer)
        }
        var pause = 1
        while await !replicas.claims.claim(digest, othersYield: othersYield) {
            pause = min(2 * pause, Self.maxClaimPauseMilliseconds)
            try? await Task.sleep(for: .milliseconds(Int.random(in: 1...pause)))
        }
        defer { replicas.claims.release(digest) }
        return try await body()
    }

    /// Makes a change to keys or people that depends on what is there, and shares it.
    ///
    /// - Parameter name: the same for all changes that depend on each other.
    /// - Returns: also the replicas that it has not reached.
    package func changeExclusively<Value>(_ name: String, _ change: () async throws(APIError) -> Value)
        async throws(APIError) -> (value: Value, away: [String])
    {
        try await exclusively(name) { () throws(APIError) in (try await change(), await shareChanges()) }
    }
}
