import Client
import Configuration
import Host
import Simulation

/// `meshnode simulate SCENARIO...`: runs scenarios and studies, and reports whether their expectations held.
package enum SimulateCommand {
    /// Options that apply to all files.
    private struct Request {
        var seed: UInt64?
        var range: SeedRange?
        var isTraced: Bool
        var isJSON: Bool
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let request = Request(
            seed: invocation.text(.simulationSeed).flatMap { UInt64($0) },
            range: invocation.text(.simulationSeeds).flatMap(SeedRange.init), isTraced: invocation.flag(.trace),
            isJSON: invocation.flag(.json))
        let isSeeds = request.range != nil
        try refuse(request.seed != nil && isSeeds, "--seed and --seeds are both given; allowed: one of them")
        try refuse(request.isTraced && isSeeds, "--trace requires one --seed, not --seeds")
        try refuse(request.isTraced && request.isJSON, "--trace and --json are both given; allowed: one of them")
        var files: [SimulatedFile] = []
        for path in [invocation.positional(CommandSpecification.scenario) ?? ""] + invocation.more {
            let file = try load(path)
            if case .study = file { try refuse(request.isTraced, "--trace requires a scenario, not a study") }
            files.append(file)
        }
        Signals.unblock()

        var failures: [String] = []
        for (index, file) in files.enumerated() {
            if index > 0, !request.isJSON, !request.isTraced { Output.write("\n") }
            let failure =
                switch file {
                case .scenario(let scenario): run(scenario, request)
                case .study(let study): run(study, request)
                }
            if let failure { failures.append(failure) }
        }
        guard let last = failures.popLast() else { return }
        for failure in failures { Output.note(failure) }
        throw CommandFailure(exitCode: 1, message: last)
    }

    static func load(_ path: String) throws(CommandFailure) -> SimulatedFile {
        try orFail(exitCode: 2) { try SimulatedFile.load(path: path) }
    }

    private static func refuse(_ isWrong: Bool, _ message: String) throws(CommandFailure) {
        if isWrong { throw CommandFailure(exitCode: 2, message: "simulate: \(message)") }
    }

    /// - Returns: a description of the failure with its seed, or nil on success.
    private static func run(_ scenario: Scenario, _ request: Request) -> String? {
        let failed: Outcome?
        if let range = request.range {
            let outcomes = SeedRuns.run(scenario, range)
            let report = SeedsReport(scenario: scenario, range: range, outcomes: outcomes)
            Output.write(request.isJSON ? report.json : report.text)
            failed = outcomes.first { $0.failure != nil }
        } else {
            let seed = request.seed ?? UInt64.random(in: 1...999_999)
            let outcome = run(scenario, seed: seed, isTraced: request.isTraced)
            let report = RunReport(scenario: scenario, outcome: outcome)
            if !request.isTraced { Output.write(request.isJSON ? report.json : report.text) }
            failed = outcome.failure == nil ? nil : outcome
        }
        guard let failed, let failure = failed.failure else { return nil }
        if !request.isTraced { shorten(scenario, failed) }
        return "\(scenario.name): \(failure.line(seed: failed.seed))"
    }

    /// Runs a study, averaging over its own seeds unless the command line gives others.
    private static func run(_ study: RoutingStudy, _ request: Request) -> String? {
        let range =
            request.range ?? request.seed.map { SeedRange(first: $0, last: $0) }
            ?? SeedRange(first: 1, last: UInt64(study.seeds))
        let report = StudyReport(table: StudyRuns.run(study, range), range: range)
        Output.write(request.isJSON ? report.json : report.text)
        return report.failure.map { "\(study.name): \($0)" }
    }

    private static func run(_ scenario: Scenario, seed: UInt64, isTraced: Bool) -> Outcome {
        let progress = ProgressLine(scenario.name)
        let lines = TraceBuffer()
        var trace: ((borrowing TraceLine) -> Void)?
        if isTraced { trace = { line in lines.add(line) } }
        var run = Run(scenario, seed: seed, trace: trace)
        let outcome = run.run { progress.show("\(Int($0 * 100)) %") }
        progress.clear()
        lines.flush()
        return outcome
    }

    /// Prints the shortest scenario found that fails in the same way.
    private static func shorten(_ scenario: Scenario, _ outcome: Outcome) {
        guard let short = ScenarioMinimizer(scenario, outcome).result(ProgressLine(scenario.name)) else { return }
        Output.note("a shorter scenario that fails in the same way, with seed \(outcome.seed):\n\(short.render())")
    }
}

/// Buffers trace lines and writes them in batches.
private final class TraceBuffer {
    private static let flushThresholdBytes = 65_536
    private var text = ""

    func add(_ line: borrowing TraceLine) {
        text += line.json
        text += "\n"
        if text.utf8.count > Self.flushThresholdBytes { flush() }
    }

    func flush() {
        Output.write(text)
        text = ""
    }
}

/// Finds a shorter scenario that reproduces a run's failure.
struct ScenarioMinimizer {
    /// Approximate event budget for all runs together: a few seconds of work. Large scenarios are therefore not minimized.
    private static let eventBudget = 6_000_000
    private static let maximumRuns = 400

    private let scenario: Scenario
    private let outcome: Outcome

    init(_ scenario: Scenario, _ outcome: Outcome) {
        self.scenario = scenario
        self.outcome = outcome
    }

    /// Returns nil if the runs would take too long or no shorter scenario is found.
    func result(_ progress: ProgressLine) -> Scenario? {
        guard let failure = outcome.failure else { return nil }
        let runs = min(Self.maximumRuns, Self.eventBudget / max(outcome.events, 1))
        guard runs >= 10 else { return nil }
        var shrinker = Shrinker(scenario, seed: outcome.seed, failure: failure, runs: runs)
        let shrunk = shrinker.shrink { runs, steps in progress.show("minimizing: \(runs) runs, \(steps) steps left") }
        progress.clear()
        return shrunk.scenario
    }
}
