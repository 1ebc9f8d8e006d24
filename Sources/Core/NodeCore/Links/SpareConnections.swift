import Routing
import Transport

/// How many idle connections are kept for a burst of requests. Only distant nodes that this node's users have used lately get any.
struct SpareConnections {
    /// The limit for this node's connections to all others, and for those of all others to one node.
    static let maxOutgoing = 1024
    static let maxIncoming = 4096

    private let workers: Int
    private let now: UInt64
    /// The most for one node on one worker.
    private let limit: Int

    /// - Parameter nodes: the size of the mesh.
    init(_ links: [MeshLink], nodes: Int, workers: Int, now: UInt64) {
        (self.workers, self.now) = (workers, now)
        let inUse = links.count { $0.upstream.link.isInUse(now: now) }
        limit = min(Self.maxOutgoing / max(inUse, 1), Self.maxIncoming / max(nodes, 1)) / workers
    }

    func perWorker(for link: MeshLink) -> Int {
        guard link.upstream.link.isInUse(now: now), link.upstream.link.isFar else { return 0 }
        let requests = min(link.slots, MeshLink.maxBurst)
        // The kernel spreads clients over the workers at random: allow for two standard deviations.
        let mean = Double(requests) / Double(workers)
        let deviation = (mean * (1 - 1 / Double(workers))).squareRoot()
        return min(Int((mean + 2 * deviation).rounded(.up)), requests, limit)
    }
}
