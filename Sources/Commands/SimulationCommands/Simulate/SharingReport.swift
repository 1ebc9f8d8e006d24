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
        self.study = study
        self.range = range
        outcomes = sums.withLock { $0 }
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
        guard Double(shared.loads) > Self.loadsAim * Double(self[.leastRecentlyUsed].loads) else { return nil }
        return "shared jobs load more than half as often as plain swapping"
    }

    private func figures(of policy: SharingStudy.Policy) -> [(name: String, value: Double)] {
        let outcome = self[policy]
        return [
            ("nodeHours", outcome.nodeHours / Double(range.count)), ("loads", Double(outcome.loads) / Double(range.count)),
            ("wait.mean", outcome.meanWaitSeconds), ("wait.p95", outcome.waitSeconds(percentile: 95)),
            ("wait.p99", outcome.waitSeconds(percentile: 99)),
        ]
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
