import FoundationEssentials
import Testing

@Suite struct IdlingTests {
    private static let firstSeeds: Range<UInt64> = 0..<40
    private static let seedsThatFailed: [UInt64] = [
        700_048, 1_001_487, 1_003_206, 1_003_613, 1_005_034, 1_005_101, 1_008_086, 156_909_236, 156_909_245, 156_909_968,
        993_486_858,
    ]
    private static let seedsThatStarved: [UInt64] = [2_000_138, 2_000_228, 2_000_288, 2_000_329, 2_001_312, 2_001_359]

    /// `IDLING_SEEDS=N` searches that many seeds from a random one on.
    private static let seeds: Range<UInt64> = {
        guard let count = ProcessInfo.processInfo.environment["IDLING_SEEDS"].flatMap({ UInt64($0) }) else {
            return firstSeeds
        }
        let first = UInt64.random(in: 0..<1_000_000_000)
        return first..<first + count
    }()

    private func play(seed: UInt64, users: RandomUsers = RandomUsers(), with oldRule: IdlingWorld.OldRule? = nil)
        -> IdlingWorld
    {
        var world = IdlingWorld(seed: seed, users: users, with: oldRule)
        world.run()
        return world
    }

    @Test func noServerIdlesWhileRequestsWait() {
        for seed in Self.seeds.map(\.self) + Self.seedsThatFailed {
            let world = play(seed: seed)
            #expect(world.rule.checkedWaits > 0, "seed \(seed)")
            #expect(world.rule.breaches.first == nil, "seed \(seed): \(RandomHistory(seed: seed))")
            #expect(world.waitBreaches.first == nil, "seed \(seed): \(RandomHistory(seed: seed))")
        }
    }

    @Test func noRequestWaitsBesideRoomOrStarves() {
        for seed in Self.seeds.map(\.self) + Self.seedsThatStarved {
            let users = RandomUsers(seed: seed)
            #expect(
                play(seed: seed, users: users).waitBreaches.first == nil,
                "seed \(seed): \(users), \(RandomHistory(seed: seed))")
        }
    }

    @Test(arguments: [(.ignoresOutsideLoad, 30), (.staysAtHome, 3)] as [(IdlingWorld.OldRule, UInt64)])
    func theSearchFindsTheFaultsOfOldRules(_ oldRule: IdlingWorld.OldRule, _ seed: UInt64) {
        #expect(!play(seed: seed, with: oldRule).rule.breaches.isEmpty)
        #expect(play(seed: seed).rule.breaches.isEmpty)
    }
}
