import Base
import Gossip
import Testing

@testable import API

@Suite struct ReplicaClaimsTests {
    private static let nodes = (0..<3).map { NodeID(site: "a", node: "n\($0)") }

    /// - Parameter isKnown: whether the first replica knows of the second. Of any two, one must know the other.
    @Test(arguments: [{ $0 != $1 }, { $0 < $1 }, { $0 > $1 }] as [@Sendable (Int, Int) -> Bool])
    func oneReplicaHoldsANameAtATime(isKnown: @escaping @Sendable (Int, Int) -> Bool) async {
        let claims = Self.nodes.map { _ in ReplicaClaims() }
        let holders = Locked((now: 0, most: 0))
        @Sendable func othersYield(to me: Int) async -> Bool {
            var haveYielded = true
            for other in claims.indices where isKnown(me, other) {
                if !claims[other].yields("name", to: Self.nodes[me], at: Self.nodes[other]) { haveYielded = false }
                await Task.yield()
            }
            await Task.yield()
            return haveYielded
        }
        await withDiscardingTaskGroup { group in
            for turn in 0..<60 {
                group.addTask {
                    let me = turn % 3
                    while await !claims[me].claim("name", othersYield: { await othersYield(to: me) }) { await Task.yield() }
                    holders.withLock { $0 = ($0.now + 1, max($0.most, $0.now + 1)) }
                    await Task.yield()
                    holders.withLock { $0.now -= 1 }
                    claims[me].release("name")
                }
            }
        }
        #expect(holders.withLock { $0.most } == 1)
    }
}
