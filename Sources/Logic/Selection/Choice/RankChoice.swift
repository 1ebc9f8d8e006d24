/// Chooses among the data-parallel ranks of one server, each of which has its own cache. It performs no I/O.
///
/// A conversation's opening names its rank. If that runs far more than its part of the requests, the next one stands in (consistent hashing with
/// bounded loads: Mirrokni, Thorup and Zadimoghaddam, 2018).
package struct RankChoice: Sendable {
    /// A shorter prompt gains too little from a cache, so the server chooses.
    private static let minPromptTokens = 256.0
    /// A rank may run this multiple of the mean number of requests, and a few more.
    private static let maxLoadFactor = 1.25
    private static let extraRequests = 2.0
    package static let maxRanks = 1024

    /// The requests that this node has given to each rank, and that still run.
    private var running: [Int] = []

    package init() {}

    package mutating func resize(ranks: Int) {
        if ranks != running.count { running = Array(repeating: 0, count: ranks) }
    }

    /// Returns nil if the server should choose. Otherwise the caller must `end` the result.
    package mutating func begin(_ prompt: PromptPrefixes) -> Int? {
        guard running.count > 1, prompt.tokens >= Self.minPromptTokens, let hash = prompt.openingHash else { return nil }
        let limit = Double(running.reduce(0, +)) / Double(running.count) * Self.maxLoadFactor + Self.extraRequests
        var rank = Int(AffinityKey.mix(hash) % UInt64(running.count))
        while Double(running[rank]) > limit { rank = (rank + 1) % running.count }
        running[rank] += 1
        return rank
    }

    package mutating func end(_ rank: Int) {
        if running.indices.contains(rank) { running[rank] = max(running[rank] - 1, 0) }
    }
}
