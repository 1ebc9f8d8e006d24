import CommandLine
import Configuration
import Simulation

/// The results of a study. They depend neither on the machine nor on wall-clock time.
struct StudyReport {
    var table: StudyTable
    var range: SeedRange

    private var study: RoutingStudy { table.study }

    private var seeds: String {
        range.count == 1 ? "seed \(range.first)" : "seeds \(range.first)..\(range.last)"
    }

    /// The first expectation that did not hold, with what was measured.
    var failure: String? {
        table.verdicts.first { !$0.isHeld }.map { verdict in
            "\(verdict.expectation.summary(in: study)): measured \(readable(verdict.measured)); step none, \(seeds)"
        }
    }

    /// The human-readable report.
    var text: String {
        let sites = study.siteCount
        let load = ConfigurationCursor.text(of: study.load)
        let requests = study.peakLoad == nil ? "\(study.requests)" : "up to \(study.requests)"
        var text = "\(study.name), \(seeds): \(sites) sites, \(requests) requests each, load \(load)\n\n"
        text += StudyColumns(table).text + "\n"
        var verdicts = Table(["", "expected", "measured"])
        for verdict in table.verdicts {
            let times = verdict.expectation.against == nil ? verdict.expectation.measure.unit : "x"
            verdicts.add([
                verdict.isHeld ? "held" : "BROKE", verdict.expectation.summary(in: study),
                "\(readable(verdict.measured))\(times.isEmpty ? "" : " \(times)")",
            ])
        }
        return text + verdicts.text
    }

    /// The report as one line of JSON.
    var json: String {
        let rows = table.rows.map { row in
            let figures = StudyMeasure.allCases.map { "\(Quoting.json($0.rawValue)):\(jsonNumber(row[$0]))" }
            let view = row.view.map { jsonNumber($0) } ?? "null"
            return """
                {"placement":\(Quoting.json(row.placement.rawValue)),"viewSeconds":\(view),\(figures.joined(separator: ","))}
                """
        }
        let expectations = table.verdicts.map { verdict in
            let (kind, target) =
                switch verdict.expectation.bound {
                case .atMost(let maximum): ("atMost", maximum)
                case .atLeast(let minimum): ("atLeast", minimum)
                }
            return """
                {"text":\(Quoting.json(verdict.expectation.summary(in: study))),"held":\(verdict.isHeld),\
                "measured":\(jsonNumber(verdict.measured)),"\(kind)":\(jsonNumber(target))}
                """
        }
        let sites = study.siteCount
        return """
            {"study":\(Quoting.json(study.name)),"sites":\(sites),"requests":\(study.requests),\
            "seeds":{"first":\(range.first),"last":\(range.last)},"held":\(failure == nil),\
            "failure":\(failure.map { Quoting.json($0) } ?? "null"),\
            "rows":[\(rows.joined(separator: ","))],"expectations":[\(expectations.joined(separator: ","))]}

            """
    }
}

extension StudyExpectation {
    /// Describes the expectation, such as `best, wait.p99: at most 1.3 times oracle's`.
    func summary(in study: RoutingStudy) -> String {
        let (bound, number) =
            switch self.bound {
            case .atMost(let maximum): ("at most", maximum)
            case .atLeast(let minimum): ("at least", minimum)
            }
        func view(_ subject: Subject) -> String {
            guard study.views.count > 1, subject.placement.dependsOnViews else { return "" }
            return " with views of \(ConfigurationCursor.text(of: subject.view)) s"
        }
        var words = "\(of.placement.rawValue)\(view(of)), \(measure.rawValue): \(bound) "
        words += ConfigurationCursor.text(of: number)
        guard let against else { return measure.unit.isEmpty ? words : "\(words) \(measure.unit)" }
        let whose = against.placement == of.placement ? "its own" : "\(against.placement.rawValue)'s"
        return "\(words) times \(whose)\(view(against))"
    }
}

/// Formats a study's results as a table: times in seconds, and as multiples of the oracle's.
struct StudyColumns {
    private let table: StudyTable

    init(_ table: StudyTable) { self.table = table }

    private var oracle: StudyTable.Row? { table.rows.first { $0.placement == .oracle } }

    private static let times: [(StudyMeasure, String)] = [
        (.waitMean, "wait s"), (.waitP99, "p99"), (.firstTokenMean, "token s"), (.completionMean, "done s"),
        (.completionP99, "p99"),
    ]

    /// The columns other than times, omitting those that are zero in every row.
    private var others: [(StudyMeasure, String)] {
        let all: [(StudyMeasure, String)] = [
            (.refusals, "refused"), (.away, "away"), (.cacheHits, "cached"), (.failures, "failed"),
            (.interrupted, "cut off"),
        ]
        return all.filter { measure, _ in table.rows.contains { $0[measure] != 0 } }
    }

    var text: String {
        let hasViews = table.study.views.count > 1
        var header = ["", hasViews ? "view s" : nil].compactMap { $0 }
        for (_, name) in Self.times { header += oracle == nil ? [name] : [name, "x"] }
        var out = Table(header + others.map(\.1))
        for row in table.rows {
            var cells = [row.placement.rawValue]
            if hasViews { cells.append(row.view.map(ConfigurationCursor.text) ?? "any") }
            for (measure, _) in Self.times {
                cells.append(readable(row[measure]))
                if let oracle { cells.append(readable(StudyTable.ratio(row[measure], oracle[measure]))) }
            }
            for (measure, _) in others {
                let isShare = measure == .away || measure == .cacheHits
                cells.append(isShare ? "\(readable(row[measure] * 100)) %" : readable(row[measure]))
            }
            out.add(cells)
        }
        return out.text
    }
}
