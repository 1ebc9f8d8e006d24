import Base
import CommandLine
import Configuration
import Simulation

extension BadDays {
    package static func decode(_ fields: ConfigurationFields) -> BadDays {
        var days = BadDays(
            name: fields["badDays"].label(), scheduler: fields["scheduler"].enumeration(Scheduler.self) ?? .slurm)
        _ = fields["description"].string(length: 1...4096)
        days.faults = fields["faults"].integer(in: 0...1000, default: days.faults)
        days.isShared = fields["shared"].boolean(default: false)
        return days
    }
}

/// The outcomes of a range of bad days, one for each seed.
struct BadDaysReport {
    private let days: BadDays
    private let range: SeedRange
    private let outcomes: [BadDays.Outcome]

    /// The most violations that are printed.
    private static let maxShown = 20

    /// Runs the days on all cores.
    init(_ days: BadDays, _ range: SeedRange, isTraced: Bool) {
        let progress = ProgressLine(days.name)
        let done = Locked<[BadDays.Outcome]>([])
        ParallelRunner.work(range.count) { index in
            let outcome = days.run(seed: range.first + UInt64(index), isTraced: isTraced)
            done.withLock { done in
                done.append(outcome)
                progress.show("\(done.count) of \(range.count) days")
            }
        }
        progress.clear()
        self.days = days
        self.range = range
        outcomes = done.withLock { $0.sorted { $0.seed < $1.seed } }
    }

    private var violations: [String] {
        outcomes.compactMap { outcome in outcome.violation.map { "\($0); seed \(outcome.seed)" } }
    }

    var failure: String? { violations.first }

    private func sum(_ count: (BadDays.Outcome) -> Int) -> Int { outcomes.reduce(0) { $0 + count($1) } }

    var text: String {
        let summary =
            "\(days.name), seeds \(range.first)..\(range.last): \(sum(\.faults)) faults, \(sum(\.jobs)) jobs, "
            + "\(violations.count) of \(range.count) days with a violation"
        return (outcomes.flatMap(\.trace) + violations.prefix(Self.maxShown) + [summary]).map { $0 + "\n" }.joined()
    }

    var json: String {
        let object = JSONWriter.object {
            $0.field("study", days.name)
            $0.field("days", range.count)
            $0.field("faults", sum(\.faults))
            $0.field("jobs", sum(\.jobs))
            $0.field("violations", violations.count)
            $0.field("held", failure == nil)
            $0.field("failure", failure)
        }
        return object + "\n"
    }
}
