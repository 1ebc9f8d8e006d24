import Base
import CommandLine
import Configuration
import Simulation

/// The results of a scaling study over a range of seeds. Node-hours and starts are means; waits are over all requests.
struct ScalingReport {
    private struct Row {
        let policy: ScalingStudy.Policy
        let settings: String?
        let starts: Double
        let figures: [ScalingStudy.Measure: Double]

        subscript(measure: ScalingStudy.Measure) -> Double { figures[measure] ?? 0 }
    }

    private let study: ScalingStudy
    private let range: SeedRange
    private let rows: [Row]
    private let requests: Int

    /// Runs the study on all cores.
    init(_ study: ScalingStudy, _ range: SeedRange) {
        let (progress, total) = (ProgressLine(study.name), range.count * study.models)
        let results = Locked([ScalingResults?](repeating: nil, count: total))
        ParallelRunner.work(total) { index in
            let result = study.run(model: index % study.models, seed: range.first + UInt64(index / study.models))
            results.withLock { results in
                results[index] = result
                progress.show("\(results.count { $0 != nil }) of \(total) runs")
            }
        }
        progress.clear()
        let all = results.withLock { $0.compactMap(\.self) }
        let summed = all.first.map { all.dropFirst().reduce(into: $0) { $0.add($1) } }?.rows ?? []
        let seeds = Double(range.count)
        (self.study, self.range, requests) = (study, range, summed.first?.outcome.requests ?? 0)
        rows = summed.map { row in
            let figures = ScalingStudy.Measure.allCases.map { ($0, row.outcome[$0] / ($0 == .nodeHours ? seeds : 1)) }
            return Row(
                policy: row.policy, settings: row.settings, starts: Double(row.outcome.starts) / seeds,
                figures: Dictionary(uniqueKeysWithValues: figures))
        }
    }

    private func figure(_ measure: ScalingStudy.Measure, of policy: ScalingStudy.Policy) -> Double {
        rows.first { $0.policy == policy }?[measure] ?? 0
    }

    private var verdicts: [(text: String, measured: Double, limit: Double)] {
        study.expectations.map { expected in
            let limit = expected.limit(beside: figure(expected.measure, of: expected.against))
            return (expected.summary, figure(expected.measure, of: .mesh), limit)
        }
    }

    private var seeds: String { range.count == 1 ? "seed \(range.first)" : "seeds \(range.first)..\(range.last)" }

    /// The first expectation that did not hold.
    var failure: String? {
        verdicts.first { $0.measured > $0.limit }
            .map { "\($0.text): measured \(readable($0.measured)), limit \(readable($0.limit)); step none, \(seeds)" }
    }

    var text: String {
        var table = Table(["", "node-hours", "mesh x", "wait p99 s", "mean s", "starts", "settings"])
        for row in rows {
            // The oracle has no queue to wait in.
            let rest = [row[.waitP99], row[.waitMean], row.starts].map { row.policy == .oracle ? "-" : readable($0) }
            let ratio = row[.nodeHours] > 0 ? readable(figure(.nodeHours, of: .mesh) / row[.nodeHours]) : "-"
            table.add([row.policy.rawValue, readable(row[.nodeHours]), ratio] + rest + [row.settings ?? ""])
        }
        var checks = Table(["", "expected of the mesh", "measured", "limit"])
        for (text, measured, limit) in verdicts {
            checks.add([measured <= limit ? "held" : "BROKE", text, readable(measured), readable(limit)])
        }
        return "\(study.name), \(seeds): \(study.sites.count) sites, \(requests) requests\n\n\(table.text)\n\(checks.text)"
    }

    var json: String {
        let rows = rows.map { row in
            let figures = ScalingStudy.Measure.allCases.map { "\(Quoting.json($0.rawValue)):\(jsonNumber(row[$0]))" }
            return """
                {"policy":"\(row.policy.rawValue)","settings":\(row.settings.map { Quoting.json($0) } ?? "null"),\
                "starts":\(jsonNumber(row.starts)),\(figures.joined(separator: ","))}
                """
        }
        let expectations = verdicts.map {
            #"{"text":\#(Quoting.json($0)),"held":\#($1 <= $2),"measured":\#(jsonNumber($1)),"atMost":\#(jsonNumber($2))}"#
        }
        return """
            {"study":\(Quoting.json(study.name)),"sites":\(study.sites.count),"requests":\(requests),\
            "seeds":{"first":\(range.first),"last":\(range.last)},"held":\(failure == nil),\
            "failure":\(failure.map { Quoting.json($0) } ?? "null"),\
            "rows":[\(rows.joined(separator: ","))],"expectations":[\(expectations.joined(separator: ","))]}

            """
    }
}

extension PolicyLimit where Measure: RawRepresentable<String>, Policy: RawRepresentable<String> {
    /// Such as `nodeHours: at most 1.3 times oracle's`.
    var summary: String {
        let more = plus > 0 ? ", plus \(readable(plus))" : ""
        return "\(measure.rawValue): at most \(readable(times)) times \(against.rawValue)'s\(more)"
    }
}
