import Testing

@testable import Gossip

/// Under random combinations of faults, the granted total stays within the documented bound.
struct QuotaPropertyTests {
    private struct Faults {
        var crashes = true
        var partitions = true
        var liars = 0
        /// Whether one node's clock jumps by a day and is corrected later.
        var hasWrongClock = false
    }

    /// - Returns: the largest total granted in one minute and in one day, as fractions of the limits, excluding what crashes lost.
    private func run(_ faults: Faults, seed: UInt64) -> (minute: Double, day: Double) {
        var random = SeededGenerator(seed: seed)
        var settings = QuotaNetwork.Settings()
        settings.nodes = Int.random(in: 2...14, using: &random)
        settings.loss = random.unit() * 0.2
        settings.duplicates = random.unit() * 0.2
        settings.clockOffset = random.unit() * 2
        let network = QuotaNetwork(settings, seed: seed)
        let others = 0..<(settings.nodes - faults.liars)
        network.liars = Set(others.upperBound..<settings.nodes)
        let limits = (Int.random(in: 1...2000, using: &random), Int.random(in: 1...20_000, using: &random))
        let (minute, day) = (QuotaTests.quota(limits.0), QuotaTests.quota(limits.1, .day))
        let clockMoves = faults.hasWrongClock ? [30, 40] : []
        let jump = random.unit() < 0.5 ? 86_400 : -86_400

        // Let the nodes discover each other first.
        network.run(15)
        for step in 0..<80 {
            network.run(random.unit() * 10)
            let node = Int.random(in: others, using: &random)
            let chance = random.unit()
            if faults.crashes, chance < 0.05 {
                network.crash(node)
            } else if faults.crashes, chance < 0.1 {
                network.stop(node)
            } else if chance < 0.3 {
                for index in others { network.restart(index) }
            } else if faults.partitions, chance < 0.4 {
                network.split((0..<settings.nodes).map { _ in Int.random(in: 0...1, using: &random) })
            } else if chance < 0.6 {
                network.heal()
            }
            if step == clockMoves.first { network.moveClock(0, seconds: jump) }
            if step == clockMoves.last { network.moveClock(0, seconds: -jump) }
            for _ in 0..<Int.random(in: 0...60, using: &random) {
                let at = random.unit() < 0.5 ? node : Int.random(in: others, using: &random)
                network.request(Int.random(in: 1...max(1, limits.0 / 20), using: &random), of: minute, at: at)
                network.request(Int.random(in: 1...max(1, limits.1 / 200), using: &random), of: day, at: at)
            }
        }
        network.run(5)
        return (
            Double(network.maxGranted(of: minute)) / Double(limits.0),
            Double(network.maxGranted(of: day) - network.lostInCrashes) / Double(limits.1)
        )
    }

    @Test(
        "The limit holds despite loss, duplicates, short partitions, crashes, restarts and small clock offsets",
        arguments: UInt64(1)...30)
    func faults(seed: UInt64) {
        let peak = run(Faults(), seed: seed)
        #expect(peak.minute <= 1, "seed \(seed)")
        #expect(peak.day <= 1, "seed \(seed)")
    }

    @Test("A dishonest lender adds at most one extra budget", arguments: UInt64(1)...10)
    func liar(seed: UInt64) {
        let peak = run(Faults(liars: 1), seed: seed)
        #expect(peak.minute <= 2, "seed \(seed)")
        #expect(peak.day <= 2, "seed \(seed)")
    }

    @Test(
        "A clock that jumps by a day and is corrected adds at most one extra budget",
        arguments: UInt64(1)...10)
    func wrongClock(seed: UInt64) {
        let peak = run(Faults(hasWrongClock: true), seed: seed)
        #expect(peak.minute <= 2, "seed \(seed)")
        #expect(peak.day <= 2, "seed \(seed)")
    }
}
