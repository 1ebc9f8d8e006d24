import FoundationEssentials
import Testing

@Suite struct IdlingTests {
    private static let firstSeeds: Range<UInt64> = 0..<40
    private static let seedsThatFailed: [UInt64] = [
        700_048, 1_001_487, 1_008_086, 156_909_236, 156_909_245, 156_909_968, 993_486_858,
    ]

    /// `IDLING_SEEDS=N` searches that many seeds from a random one on.
    private static let seeds: Range<UInt64> = {
        guard let count = ProcessInfo.processInfo.environment["IDLING_SEEDS"].flatMap({ UInt64($0) }) else {
            return firstSeeds
        }
        let first = UInt64.random(in: 0..<1_000_000_000)
        return first..<first + count
    }()

    private func rule(seed: UInt64, with oldRule: IdlingWorld.OldRule? = nil) -> IdlingRule {
        var world = IdlingWorld(seed: seed, with: oldRule)
        world.run()
        return world.rule
    }

    @Test func noServerIdlesWhileRequestsWait() {
        for seed in Self.seeds.map(\.self) + Self.seedsThatFailed {
            let rule = rule(seed: seed)
            #expect(rule.checkedWaits > 0, "seed \(seed)")
            #expect(rule.breaches.count == 0, "seed \(seed): \(rule.breaches.prefix(1)) in \(RandomHistory(seed: seed))")
        }
    }

    @Test(arguments: [(.ignoresOutsideLoad, 9), (.slowStartBans, 149)] as [(IdlingWorld.OldRule, UInt64)])
    func theSearchFindsTheFaultsOfOldRules(_ oldRule: IdlingWorld.OldRule, _ seed: UInt64) {
        #expect(!rule(seed: seed, with: oldRule).breaches.isEmpty)
        #expect(rule(seed: seed).breaches.isEmpty)
    }
}
