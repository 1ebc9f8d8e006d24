import APITypes
import Base
import OperatingSystem
import Scaling

/// The models whose users have waited clearly longer than they were told, whether or not any node knows why.
struct WaitFindings {
    let catalog: CatalogResponse
    let health: HealthResponse
    /// Seconds since 1970.
    let now: Int64

    var all: [Finding] {
        let waits = OverdueWaits(reports: health.nodes.flatMap(\.overdueWaits))
        return catalog.models.compactMap { model in
            let wait = waits.finding(about: model.id) { site in model.sites.contains { $0.site == site } }
            return wait.map(finding)
        }
    }

    private func finding(_ wait: OverdueWait) -> Finding {
        let waited = Lifetime.text(seconds: Int64(wait.waitedSeconds))
        let told = wait.toldSeconds.map { ", and were told \(Lifetime.text(seconds: Int64($0)))" } ?? ""
        let what =
            "users of \(wait.model) have waited \(waited) with \(counted(wait.requests, "request"))\(told); at \(wait.site), \(wait.reason)"
        let since = Timestamp.text(seconds: max(now - Int64(wait.ageSeconds), 0))
        var finding = Finding.fail("wait", what, advice(on: wait)).about(
            site: wait.site, model: wait.model, since: since, alert: .usersWait)
        finding.requests = wait.requests
        return finding
    }

    private func advice(on wait: OverdueWait) -> String {
        let problems = health.nodes.filter { $0.site == wait.site }.flatMap(\.jobProblems)
        let cause = problems.first { $0.model == wait.model } ?? problems.first { $0.waiting.contains(wait.model) }
        guard let cause else {
            return "the log at \(wait.site) says more, and so do meshnode doctor and meshnode jobs there"
        }
        return "\(cause.what): \(cause.advice)"
    }
}
