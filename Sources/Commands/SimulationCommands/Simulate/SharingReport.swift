import Base
import CommandLine
import Configuration
import OperatingSystem
import Simulation

/// The results of a study of shared jobs over a range of seeds. Node-hours and loads are means; waits are over all requests.
struct SharingReport {
    private let study: SharingStudy
    private let range: SeedRange
    private let outcomes: [SharingStudy.Policy: SharingStudy.Outcome]

    /// Shared jobs must take at most this part of the node-hours of a job for each model, and of the loads of plain swapping.
    private static let nodeHoursAim = 1.0 / 3
    private static let loadsAim = 0.5

    /// Runs the study on all cores.
    init(_ study: SharingStudy, _ range: SeedRange) {
        let policies = SharingStudy.Policy.allCases
        let sums = Locked<[SharingStudy.Policy: SharingStudy.Outcome]>([:])
        ParallelRunner.work(range.count * policies.count) { index in
            let policy = policies[index / range.count]
            let outcome = study.run(policy, seed: range.first + UInt64(index % range.count))
            sums.withLock { $0[policy, default: SharingStudy.Outcome()].add(outcome) }
        }
        self.init(study, range, outcomes: sums.withLock { $0 })
    }

    /// - Parameter outcomes: summed over the seeds.
    init(_ study: SharingStudy, _ range: SeedRange, outcomes: [SharingStudy.Policy: SharingStudy.Outcome]) {
        self.study = study
        self.range = range
        self.outcomes = outcomes
    }

    private subscript(policy: SharingStudy.Policy) -> SharingStudy.Outcome { outcomes[policy] ?? SharingStudy.Outcome() }

    var failure: String? {
        let shared = self[.sharedJobs]
        if shared.nodeHours > Self.nodeHoursAim * self[.jobPerModel].nodeHours {
            return "shared jobs take more than a third of the node-hours of a job for each model"
        }
        if shared.waitSeconds(percentile: 95) > self[.jobPerModel].waitSeconds(percentile: 95) {
            return "the p95 wait is longer with shared jobs than with a job for each model"
        }
        if Double(shared.loads) > Self.loadsAim * Double(self[.leastRecentlyUsed].loads) {
            return "shared jobs load more than half as often as plain swapping"
        }
        for expected in study.expectations {
            let measured = figure(expected.measure, of: .sharedJobs)
            let limit = expected.limit(beside: figure(expected.measure, of: expected.against))
            if measured > limit { return "\(expected.summary): measured \(readable(measured)), limit \(readable(limit))" }
        }
        return nil
    }

    private func figure(_ measure: SharingStudy.Measure, of policy: SharingStudy.Policy) -> Double {
        let outcome = self[policy]
        return switch measure {
        case .nodeHours: outcome.nodeHours / Double(range.count)
        case .loads: Double(outcome.loads) / Double(range.count)
        case .waitMean: outcome.meanWaitSeconds
        case .waitP95: outcome.waitSeconds(percentile: 95)
        case .waitP99: outcome.waitSeconds(percentile: 99)
        }
    }

    private func figures(of policy: SharingStudy.Policy) -> [(name: String, value: Double)] {
        SharingStudy.Measure.allCases.map { ($0.rawValue, figure($0, of: policy)) }
    }

    var text: String {
        var table = Table(["POLICY", "NODE-HOURS", "LOADS", "MEAN WAIT", "P95 WAIT", "P99 WAIT"])
        for policy in SharingStudy.Policy.allCases {
            table.add([policy.rawValue] + figures(of: policy).map { short($0.value) })
        }
        let requests = self[.sharedJobs].requests / range.count
        return "\(study.federation.name), seeds \(range.first)..\(range.last): \(requests) requests a run\n" + table.text
    }

    var json: String {
        let object = JSONWriter.object { root in
            root.field("study", study.federation.name)
            root.field("requests", self[.sharedJobs].requests / range.count)
            root.objects("rows", SharingStudy.Policy.allCases) { row, policy in
                row.field("policy", policy.rawValue)
                for (name, value) in figures(of: policy) { row.field(name, value) }
            }
            root.field("held", failure == nil)
            root.field("failure", failure)
        }
        return object + "\n"
    }
}
