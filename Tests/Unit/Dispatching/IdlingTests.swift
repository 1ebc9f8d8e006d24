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

    @Test func noServerIdlesWhileRequestsWait() {
        for seed in Self.seeds.map(\.self) + Self.seedsThatFailed {
            let run = CheckedRun(seed: seed)
            #expect(run.rule.checkedWaits > 0, "seed \(seed)")
            #expect(run.rule.breaches.first == nil, "seed \(seed): \(RandomHistory(seed: seed))")
            #expect(run.waitBreaches.first == nil, "seed \(seed): \(RandomHistory(seed: seed))")
        }
    }

    @Test func noRequestWaitsBesideRoomOrStarves() {
        for seed in Self.seeds.map(\.self) + Self.seedsThatStarved {
            let users = RandomUsers(seed: seed)
            #expect(
                CheckedRun(seed: seed, users: users).waitBreaches.first == nil,
                "seed \(seed): \(users), \(RandomHistory(seed: seed))")
        }
    }

    @Test(arguments: [(.ignoresMetrics, 30), (.staysAtHome, 3)] as [(CheckedRun.Plant, UInt64)])
    func theSearchFindsAPlantedFault(_ plant: CheckedRun.Plant, _ seed: UInt64) {
        #expect(!CheckedRun(seed: seed, with: plant).rule.breaches.isEmpty)
        #expect(CheckedRun(seed: seed).rule.breaches.isEmpty)
    }
}
