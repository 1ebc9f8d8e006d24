import Base
import Gossip
import Testing

@testable import API

@Suite struct ReplicaClaimsTests {
    private final class Site: Sendable {
        /// Each has the replica that was asked, and the one that asked.
        let asked = Locked<Set<[Int]>>([])
        let holders = Locked((now: 0, most: 0))
    }

    private static let nodes = (0..<3).map { NodeID(site: "a", node: "n\($0)") }

    /// - Parameter isKnown: whether one replica knows of another at first. It also knows each that has asked it.
    @Test(arguments: [{ $0 != $1 }, { $0 < $1 }, { $0 > $1 }] as [@Sendable (Int, Int) -> Bool])
    func oneReplicaHoldsANameAtATime(isKnown: @escaping @Sendable (Int, Int) -> Bool) async {
        let claims = Self.nodes.map { _ in ReplicaClaims() }
        let site = Site()
        @Sendable func othersYield(to me: Int) async -> Bool {
            var haveYielded = true
            let known = site.asked.withLock { asked in claims.indices.filter { isKnown(me, $0) || asked.contains([me, $0]) }
            }
            for other in known {
                site.asked.withLock { _ = $0.insert([other, me]) }
                if !claims[other].yields("name", to: Self.nodes[me], at: Self.nodes[other]) { haveYielded = false }
                await Task.yield()
            }
            await Task.yield()
            return haveYielded
        }
        await withDiscardingTaskGroup { group in
            for turn in 0..<24 {
                group.addTask {
                    let me = turn % 3
                    while await !claims[me].claim("name", othersYield: { await othersYield(to: me) }) { await Task.yield() }
                    site.holders.withLock { $0 = ($0.now + 1, max($0.most, $0.now + 1)) }
                    await Task.yield()
                    site.holders.withLock { $0.now -= 1 }
                    claims[me].release("name")
                }
            }
        }
        #expect(site.holders.withLock { $0.most } == 1)
    }
}
