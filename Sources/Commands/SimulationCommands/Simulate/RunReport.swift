import CommandLine
import Configuration
import Simulation

/// The results of one scenario run. They depend neither on the machine nor on wall-clock time.
struct RunReport {
    var scenario: Scenario
    var outcome: Outcome

    /// The human-readable report.
    var text: String {
        var table = Table(["", "expected", "measured"])
        for measure in outcome.measures {
            table.add([measure.isHeld ? "held" : "BROKE", measure.text, measure.measuredText])
        }
        for figure in outcome.figures { table.add(["", figure.name, "\(readable(figure.value)) \(figure.unit)"]) }
        let seconds = readable(outcome.virtualSeconds)
        let head = "\(scenario.name), seed \(outcome.seed): \(scenario.nodes) nodes, \(seconds) s, \(outcome.events) events"
        return "\(head)\n\(table.text)"
    }

    /// The report as one line of JSON.
    var json: String {
        let seed = outcome.seed
        let expectations = outcome.measures.map { measure in
            """
            {"text":\(Quoting.json(measure.text)),"held":\(measure.isHeld),"measured":\(jsonNumber(measure.measured)),\
            "aim":\(jsonNumber(measure.target)),"unit":\(Quoting.json(measure.unit))}
            """
        }
        let figures = outcome.figures.map { figure in
            """
            {"name":\(Quoting.json(figure.name)),"value":\(jsonNumber(figure.value)),"unit":\(Quoting.json(figure.unit))}
            """
        }
        return """
            {"scenario":\(Quoting.json(scenario.name)),"nodes":\(scenario.nodes),"seed":\(seed),\
            "held":\(outcome.failure == nil),\
            "failure":\(outcome.failure.map { $0.json(seed: seed) } ?? "null"),\
            "virtualSeconds":\(jsonNumber(outcome.virtualSeconds)),"events":\(outcome.events),\
            "fingerprint":"\(String(outcome.fingerprint, radix: 16))",\
            "expectations":[\(expectations.joined(separator: ","))],"figures":[\(figures.joined(separator: ","))]}

            """
    }
}

extension Failure {
    /// Describes the failure with its step and seed.
    func line(seed: UInt64) -> String {
        "\(text); step \(step.map { "\($0)" } ?? "none"), \(readable(seconds)) s, seed \(seed)"
    }

    func json(seed: UInt64) -> String {
        """
        {"text":\(Quoting.json(text)),"step":\(step.map { "\($0)" } ?? "null"),\
        "atSeconds":\(jsonNumber(seconds)),"seed":\(seed)}
        """
    }
}

extension Measure {
    var measuredText: String { measured.map { "\(readable($0)) \(unit)" } ?? "never" }
}

/// Formats a JSON number rounded to six decimal places, or `null` if it is unknown.
func jsonNumber(_ number: Double?) -> String {
    guard let number, number.isFinite else { return "null" }
    return ConfigurationCursor.text(of: number.magnitude < 1e9 ? (number * 1e6).rounded() / 1e6 : number)
}

/// Formats a number for display, with about three significant digits.
func readable(_ number: Double) -> String {
    let digits = number.magnitude >= 100 ? 1.0 : number.magnitude >= 10 ? 10.0 : number.magnitude >= 1 ? 100.0 : 1000.0
    return ConfigurationCursor.text(of: (number * digits).rounded() / digits)
}

/// The aggregated results of runs with many seeds. They depend neither on the machine nor on wall-clock time.
struct SeedsReport {
    /// Maximum number of failed seeds in the text report. The JSON lists all of them.
    private static let maxFailedSeedsInText = 20

    var scenario: Scenario
    var range: SeedRange
    /// The outcome of each seed, in seed order.
    var outcomes: [Outcome]

    private var failed: [Outcome] { outcomes.filter { $0.failure != nil } }

    /// One expectation's measurement in every run.
    private func measures(at index: Int) -> [Measure] { outcomes.compactMap { $0.measures.dropFirst(index).first } }

    /// One statistic's value in every run.
    private func figures(at index: Int) -> [Figure] { outcomes.compactMap { $0.figures.dropFirst(index).first } }

    /// The human-readable report.
    var text: String {
        var table = Table(["held", "expected", "least", "mean", "most"])
        for index in scenario.expectations.indices {
            let measures = measures(at: index)
            let spread = Spread(measures.map(\.measured))
            let held = measures.count { $0.isHeld }
            let cells = spread.cells(measures.first?.unit ?? "")
            table.add(["\(held) of \(measures.count)", measures.first?.text ?? ""] + cells)
        }
        for index in (outcomes.first?.figures ?? []).indices {
            let figures = self.figures(at: index)
            table.add(["", figures[0].name] + Spread(figures.map(\.value)).cells(figures[0].unit))
        }
        let failed = failed
        var text = "\(scenario.name), seeds \(range.first)..\(range.last): "
        text += "\(outcomes.count - failed.count) of \(outcomes.count) held\n\(table.text)"
        for outcome in failed.prefix(Self.maxFailedSeedsInText) {
            text += "seed \(outcome.seed): \(outcome.failure?.text ?? "")\n"
        }
        if failed.count > Self.maxFailedSeedsInText { text += "and \(failed.count - Self.maxFailedSeedsInText) more\n" }
        return text
    }

    /// The report as one line of JSON.
    var json: String {
        let failures = failed.compactMap { outcome in
            outcome.failure.map { $0.json(seed: outcome.seed) }
        }
        let expectations = scenario.expectations.indices.map { index in
            let measures = measures(at: index)
            let spread = Spread(measures.map(\.measured))
            return """
                {"text":\(Quoting.json(measures.first?.text ?? "")),"held":\(measures.count { $0.isHeld }),\(spread.json),\
                "aim":\(jsonNumber(measures.first?.target)),"unit":\(Quoting.json(measures.first?.unit ?? ""))}
                """
        }
        let figures = (outcomes.first?.figures ?? []).indices.map { index in
            let figures = self.figures(at: index)
            return """
                {"name":\(Quoting.json(figures[0].name)),\(Spread(figures.map(\.value)).json),\
                "unit":\(Quoting.json(figures[0].unit))}
                """
        }
        return """
            {"scenario":\(Quoting.json(scenario.name)),"nodes":\(scenario.nodes),\
            "seeds":{"first":\(range.first),"last":\(range.last)},"held":\(outcomes.count - failed.count),\
            "failed":[\(failures.joined(separator: ","))],\
            "expectations":[\(expectations.joined(separator: ","))],"figures":[\(figures.joined(separator: ","))]}

            """
    }
}

/// The minimum, mean and maximum of a set of measurements, ignoring missing values.
struct Spread: Equatable {
    var minimum: Double?
    var mean: Double?
    var maximum: Double?

    init(_ values: [Double?]) {
        let known = values.compactMap { $0 }
        minimum = known.min()
        maximum = known.max()
        mean = known.isEmpty ? nil : known.reduce(0, +) / Double(known.count)
    }

    func cells(_ unit: String) -> [String] {
        [minimum, mean, maximum].map { $0.map { "\(readable($0)) \(unit)" } ?? "never" }
    }

    var json: String {
        "\"least\":\(jsonNumber(minimum)),\"mean\":\(jsonNumber(mean)),\"most\":\(jsonNumber(maximum))"
    }
}
