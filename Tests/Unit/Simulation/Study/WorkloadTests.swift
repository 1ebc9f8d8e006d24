import Gossip
import Testing

@testable import Simulation

@Suite struct WorkloadTests {
    /// The arguments are each trace's mean input and output tokens.
    @Test(
        "token lengths match the traces",
        arguments: [
            (Workload.Shape.azureConversation, 1155.0, 211.0), (.azureCode, 2048, 28), (.mooncake, 12_035, 343),
        ])
    func lengths(shape: Workload.Shape, input: Double, output: Double) {
        var random = SeededGenerator(seed: 1)
        let workload = Workload(shape)
        let count = 100_000
        let inputs = (0..<count).map { _ in workload.input.draw(&random) }.reduce(0, +) / Double(count)
        let outputs = (0..<count).map { _ in workload.output.draw(&random) }.reduce(0, +) / Double(count)
        #expect(abs(inputs / input - 1) < 0.2, "\(inputs)")
        #expect(abs(outputs / output - 1) < 0.2, "\(outputs)")
    }

    private func gaps(_ bursts: Workload.Bursts?) -> (mean: Double, variation: Double) {
        var random = SeededGenerator(seed: 3)
        var arrivals = Arrivals(rates: [2], bursts: bursts, &random)
        var last = 0.0
        var gaps: [Double] = []
        for _ in 0..<50_000 {
            let next = arrivals.next(&random).at
            gaps.append(next - last)
            last = next
        }
        let mean = gaps.reduce(0, +) / Double(gaps.count)
        let square = gaps.reduce(0) { $0 + $1 * $1 } / Double(gaps.count)
        return (mean, (square / (mean * mean) - 1).squareRoot())
    }

    @Test("requests arrive at the configured rate, with or without bursts")
    func rates() {
        let even = gaps(nil)
        #expect(abs(even.mean - 0.5) < 0.02 && abs(even.variation - 1) < 0.05)
        let bursts = gaps(Workload.Bursts(onSeconds: 4, offSeconds: 12))
        #expect(abs(bursts.mean - 0.5) < 0.05 && bursts.variation > 4, "\(bursts)")
    }

    @Test("Mooncake prompts share prefixes as often as in the trace")
    func prefixes() {
        var study = RoutingStudy.small(.mooncake)
        study.requests = 20_000
        let requests = StudyInputs(study, seed: 1).requests
        let share = requests.reduce(0) { $0 + $1.prefix } / requests.reduce(0) { $0 + $1.input }
        // With an unlimited cache, 36.6 % of the trace's blocks are hits.
        #expect((0.33...0.41).contains(share), "\(share)")
        #expect(requests.allSatisfy { $0.conversation >= 0 && $0.prefix <= $0.input })
        let byConversation = Dictionary(grouping: requests, by: \.conversation)
        #expect(byConversation.values.allSatisfy { $0[0].prefix == 0 && Set($0.map(\.entry)).count == 1 })
    }

    @Test("a study's inputs depend only on the seed")
    func inputsDependOnlyOnTheSeed() {
        let study = RoutingStudy.small()
        let first = StudyInputs(study, seed: 4)
        let second = StudyInputs(study, seed: 4)
        #expect(first.requests.map(\.arrivedAt) == second.requests.map(\.arrivedAt))
        #expect(first.servers.map(\.slots) == second.servers.map(\.slots))
        #expect(StudyInputs(study, seed: 5).servers.map(\.tokenSeconds) != first.servers.map(\.tokenSeconds))
        // Adding site failures changes no other input.
        var dying = study
        dying.deaths = RoutingStudy.Deaths(share: 0.3, atSeconds: 1e6)
        #expect(StudyInputs(dying, seed: 4).requests.map(\.arrivedAt) == first.requests.map(\.arrivedAt))
    }

    @Test("peakLoad takes away only the demand that exceeds it while sites are down", arguments: UInt64(1)...4)
    func peakLoad(seed: UInt64) {
        var study = RoutingStudy.small(load: 0.7)
        study.requests = 20_000
        study.deaths = RoutingStudy.Deaths(share: 0.25, atSeconds: 600)
        study.walltimes = RoutingStudy.Walltimes(jobSeconds: 200...400, startSeconds: 40...80, drainSeconds: 0)
        let unlimited = StudyInputs(study, seed: seed)
        study.peakLoad = 0.8
        let kept = Set(StudyInputs(study, seed: seed).requests.map(\.arrivedAt))

        let arrivals = unlimited.requests.map(\.arrivedAt)
        let calm = arrivals.filter { unlimited.load(at: $0) <= 0.8 }
        #expect(!calm.isEmpty && kept.isSuperset(of: calm))
        let overloaded = arrivals.filter { unlimited.load(at: $0) > 0.8 }
        let expectedDrops = overloaded.reduce(0) { $0 + 1 - 0.8 / unlimited.load(at: $1) }
        let drops = Double(arrivals.count - kept.count)
        #expect(expectedDrops > 1000)
        #expect(abs(drops / expectedDrops - 1) < 0.1, "\(drops) of \(expectedDrops)")
    }
}

extension StudyInputs {
    /// The study's request rate as a fraction of the capacity that is up at a time.
    fileprivate func load(at time: Double) -> Double {
        let living = sites.indices.filter { time < deaths[$0] ?? .infinity }
        let running = living.filter { site in !jobs[site].contains { ($0.end..<$0.start).contains(time) } }
        return study.load * capacities.reduce(0, +) / running.reduce(0) { $0 + capacities[$1] }
    }
}
