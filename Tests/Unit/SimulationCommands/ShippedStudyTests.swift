import Testing

@testable import CommandLine
@testable import Configuration
@testable import Simulation
@testable import SimulationCommands

private func load(_ name: String) throws -> SimulatedFile {
    let root = #filePath.split(separator: "/").dropLast(4).joined(separator: "/")
    return try SimulatedFile.load(path: "/\(root)/topology/\(name).json5")
}

private let routingStudies = [
    "a-third-dies", "a-third-dies-busy", "bursts", "jobs-end", "jobs-end-busy", "light", "prefixes", "stale-views",
    "views-old-and-new",
]

/// The bounds of the project's own studies must reject a worse policy.
struct ShippedStudyTests {
    @Test(arguments: routingStudies) func roundRobinInPlaceOfOursFailsOnTheTimeToStart(name: String) throws {
        var study = try routingStudy(name)
        study.requests = 4000
        // Such a short run would be over before the sites die.
        study.deaths?.atSeconds /= 10
        study.deaths?.withinSeconds /= 10
        study.expectations = study.expectations.filter {
            [.waitMean, .firstTokenMean].contains($0.measure) && $0.against?.placement == .oracle
        }
        study.placements = [.oracle, .best]
        let outcomes = study.runs.map { run in
            let placement = run.placement == .best ? .roundRobin : run.placement
            return (1...2).map { study.run(placement, view: study.views[0], seed: $0) }
        }
        #expect(StudyTable(study, outcomes).verdicts.contains { !$0.isHeld })
    }

    @Test(arguments: [("jobs-end", "sites, up to 40000 requests"), ("light", "sites, 40000 requests")])
    func aReportSaysIfFewerRequestsMayArrive(name: String, words: String) throws {
        let study = try routingStudy(name)
        let table = StudyTable(study, study.runs.map { _ in [StudyOutcome()] })
        #expect(StudyReport(table: table, range: SeedRange(first: 1, last: 1)).text.contains(words))
    }

    @Test(arguments: [(5, true), (300, false)]) func sharedJobsMustLoadFewModels(loads: Int, isHeld: Bool) throws {
        guard case .sharing(let study) = try load("sharing/thirty-models") else {
            Issue.record("no study of shared jobs")
            return
        }
        func outcome(nodeHours: Double, loads: Int) -> SharingStudy.Outcome {
            var outcome = SharingStudy.Outcome()
            outcome.nodeHours = nodeHours
            outcome.loads = loads
            return outcome
        }
        let report = SharingReport(
            study, SeedRange(first: 1, last: 1),
            outcomes: [
                .sharedJobs: outcome(nodeHours: 144, loads: loads), .jobPerModel: outcome(nodeHours: 720, loads: 0),
                .leastRecentlyUsed: outcome(nodeHours: 72, loads: 2948),
            ])
        #expect((report.failure == nil) == isHeld)
    }

    private func routingStudy(_ name: String) throws -> RoutingStudy {
        var found: RoutingStudy?
        if case .study(let study) = try load("routing/\(name)") { found = study }
        return try #require(found)
    }
}
