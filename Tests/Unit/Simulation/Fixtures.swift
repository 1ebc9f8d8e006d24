import Gossip

@testable import Simulation

extension Scenario {
    /// A small mesh without faults.
    static func idle(_ nodes: Int = 5, seconds: Double = 60) -> Scenario {
        Scenario(name: "calm", description: "nothing happens", nodes: nodes, runSeconds: seconds)
    }

    /// Groups of one node each, by index: `n3` is the fourth.
    func naming(_ indices: Int...) -> Scenario {
        var scenario = self
        for index in indices { scenario.groups.append(NodeGroup(name: "n\(index)", members: .nodes([index]))) }
        return scenario
    }

    func doing(_ steps: Step...) -> Scenario {
        var scenario = self
        scenario.steps += steps
        return scenario
    }

    func expecting(_ kinds: Expectation.Kind...) -> Scenario {
        var scenario = self
        scenario.expectations += kinds.map { Expectation($0) }
        return scenario
    }

    func run(seed: UInt64 = 1) -> Outcome {
        var run = Run(self, seed: seed)
        return run.run()
    }

    /// The run's trace, as JSON lines.
    func trace(seed: UInt64) -> String {
        final class Text { var lines = "" }
        let text = Text()
        var run = Run(self, seed: seed) { line in text.lines += line.json + "\n" }
        _ = run.run()
        return text.lines
    }
}

/// Six nodes, with a minute of random faults and a minute to recover.
let chaosScenario: Scenario = {
    var scenario = Scenario.idle(6, seconds: 130)
    scenario.settings.deadAfterSeconds = 30
    scenario.settings.forgetAfterSeconds = 30
    scenario.chaos = ChaosModel(fromSeconds: 5, toSeconds: 70, count: 14)
    return scenario
}()

extension RoutingStudy {
    /// A study just large enough to tell the selection policies apart.
    static func small(_ shape: Workload.Shape = .azureConversation, load: Double = 0.9) -> RoutingStudy {
        var sites = Sites(count: 8)
        sites.slots = 4...24
        var study = RoutingStudy(
            name: "small", description: "d", sites: [sites], workload: Workload(shape), load: load, views: [30])
        study.requests = 2000
        return study
    }

    func run(_ placement: Placement, seed: UInt64 = 1) -> StudyOutcome { run(placement, view: views[0], seed: seed) }
}

/// A site that generates 100 tokens a second and prefills 1000.
func site(slots: Int, slowdown: Double = 0, cacheTokens: Double = 0) -> StudyServer {
    StudyServer(
        slots: slots, tokenSeconds: 0.01, prefillTokensPerSecond: 1000, slowdown: slowdown, memoryTokens: 10_000,
        cacheTokens: cacheTokens)
}
