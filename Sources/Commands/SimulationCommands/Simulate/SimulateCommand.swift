import CommandLine
import Configuration
import OperatingSystem
import Simulation

/// `meshnode simulate SCENARIO...`: runs scenarios and studies, and reports whether their expectations held.
package enum SimulateCommand {
    /// Options that apply to all files.
    private struct Options {
        var seed: UInt64?
        var range: SeedRange?
        var isTraced: Bool
        var isJSON: Bool
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let options = Options(
            seed: invocation.text(.simulationSeed).flatMap { UInt64($0) },
            range: invocation.text(.simulationSeeds).flatMap(SeedRange.init), isTraced: invocation.flag(.trace),
            isJSON: invocation.flag(.json))
        let hasSeedRange = options.range != nil
        try refuse(options.seed != nil && hasSeedRange, "--seed and --seeds are both given; allowed: one of them")
        try refuse(options.isTraced && hasSeedRange, "--trace requires one --seed, not --seeds")
        try refuse(options.isTraced && options.isJSON, "--trace and --json are both given; allowed: one of them")
        let recorded = try invocation.text(.recordedRequests).map(TracedRequest.load)
        var files: [SimulatedFile] = []
        for path in [invocation.positional(CommandSpecification.scenario) ?? ""] + invocation.more {
            var file = try orFail(exitCode: 2) { try SimulatedFile.load(path: path) }
            let hasTrace =
                switch file {
                case .scenario, .badDays: true
                case .study, .scaling, .sharing: false
                }
            try refuse(options.isTraced && !hasTrace, "--trace requires a scenario, not a study")
            if case .scaling(var study) = file {
                study.trace = recorded ?? []
                file = .scaling(study)
            } else {
                try refuse(recorded != nil, "--requests requires a study of scaling")
            }
            files.append(file)
        }
        Signals.unblock()

        var failures: [String] = []
        for (index, file) in files.enumerated() {
            if index > 0, !options.isJSON, !options.isTraced { Output.write("\n") }
            let failure =
                switch file {
                case .scenario(let scenario): run(scenario, options)
                case .study(let study): run(study, options)
                case .scaling(let study): run(study, options)
                case .sharing(let study): run(study, options)
                case .badDays(let days): run(days, options)
                }
            if let failure { failures.append(failure) }
        }
        guard let last = failures.popLast() else { return }
        for failure in failures { Output.note(failure) }
        throw CommandFailure(exitCode: 1, message: last)
    }

    private static func refuse(_ isInvalid: Bool, _ message: String) throws(CommandFailure) {
        if isInvalid { throw CommandFailure(exitCode: 2, message: "simulate: \(message)") }
    }

    /// - Returns: a description of the failure with its seed, or nil on success.
    private static func run(_ scenario: Scenario, _ options: Options) -> String? {
        let failed: Outcome?
        if let range = options.range {
            let outcomes = SeedRuns.run(scenario, range)
            let report = SeedsReport(scenario: scenario, range: range, outcomes: outcomes)
            Output.write(options.isJSON ? report.json : report.text)
            failed = outcomes.first { $0.failure != nil }
        } else {
            let seed = options.seed ?? UInt64.random(in: 1...999_999)
            let outcome = run(scenario, seed: seed, isTraced: options.isTraced)
            let report = RunReport(scenario: scenario, outcome: outcome)
            if !options.isTraced { Output.write(options.isJSON ? report.json : report.text) }
            failed = outcome.failure == nil ? nil : outcome
        }
        guard let failed, let failure = failed.failure else { return nil }
        if !options.isTraced { printShrunk(scenario, failed, failure) }
        return "\(scenario.name): \(failure.line(seed: failed.seed))"
    }

    /// Runs a study, averaging over its own seeds unless the command line gives others.
    private static func run(_ study: RoutingStudy, _ options: Options) -> String? {
        let range =
            options.range ?? options.seed.map { SeedRange(first: $0, last: $0) }
            ?? SeedRange(first: 1, last: UInt64(study.seeds))
        let report = StudyReport(table: StudyRuns.run(study, range), range: range)
        Output.write(options.isJSON ? report.json : report.text)
        return report.failure.map { "\(study.name): \($0)" }
    }

    private static func run(_ study: ScalingStudy, _ options: Options) -> String? {
        let first = options.seed ?? UInt64.random(in: 1...999_999)
        let report = ScalingReport(study, options.range ?? SeedRange(first: first, last: options.seed ?? first + 3))
        Output.write(options.isJSON ? report.json : report.text)
        return report.failure.map { "\(study.name): \($0)" }
    }

    private static func run(_ study: SharingStudy, _ options: Options) -> String? {
        let first = options.seed ?? UInt64.random(in: 1...999_999)
        let report = SharingReport(study, options.range ?? SeedRange(first: first, last: options.seed ?? first + 1))
        Output.write(options.isJSON ? report.json : report.text)
        return report.failure.map { "\(study.federation.name): \($0)" }
    }

    private static func run(_ days: BadDays, _ options: Options) -> String? {
        let seed = options.seed ?? UInt64.random(in: 1...999_999)
        let report = BadDaysReport(days, options.range ?? SeedRange(first: seed, last: seed), isTraced: options.isTraced)
        Output.write(options.isJSON ? report.json : report.text)
        return report.failure.map { "\(days.name): \($0)" }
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

    /// Approximate event budget for all shrinking runs together: a few seconds of work. Large scenarios are therefore not shrunk.
    private static let shrinkEventBudget = 6_000_000
    private static let maxShrinkRuns = 400

    /// Prints the shortest scenario found that fails in the same way, unless the runs would take too long.
    private static func printShrunk(_ scenario: Scenario, _ outcome: Outcome, _ failure: Failure) {
        let runs = min(maxShrinkRuns, shrinkEventBudget / max(outcome.events, 1))
        guard runs >= 10 else { return }
        let progress = ProgressLine(scenario.name)
        var shrinker = Shrinker(scenario, seed: outcome.seed, failure: failure, runs: runs)
        let short = shrinker.shrink { runs, steps in progress.show("minimizing: \(runs) runs, \(steps) steps left") }
            .scenario
        progress.clear()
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
