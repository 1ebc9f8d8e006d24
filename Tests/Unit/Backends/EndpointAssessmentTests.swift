import Gossip
import LocalModels
import ServerProfiles
import Testing

@testable import Backends

/// The state derived from the endpoint's heartbeat, the status function and our own requests.
struct AssessmentCase: Sendable, CustomTestStringConvertible {
    var name: String
    var endpoint: EndpointAssessment.Endpoint
    var report: EndpointAssessment.Report?
    var consoleNodes: Int?
    var history = TaskHistory()
    var expected: ModelState
    var testDescription: String { name }
}

private func report(_ state: ModelState, eta: Double? = nil, walltime: Double? = nil, reason: String? = nil)
    -> EndpointAssessment.Report
{
    EndpointAssessment.Report(state: state, etaSeconds: eta, walltimeRemainingSeconds: walltime, reason: reason)
}

private let second: UInt64 = 1_000_000_000

private let now = 10_000 * second
private let templated = EndpointAssessment.Endpoint.online(managers: nil, waiting: 0)
private let answered = TaskEvent.answered(byCallback: true)
private let unreachable = TaskEvent.failed(TaskFailure(functionCode: "upstream_unreachable", message: "refused"))
private let noKey = TaskEvent.failed(TaskFailure(functionCode: "missing_key", message: "no key"))

private func history(_ events: [TaskEvent], secondsAgo: UInt64, isStalled: Bool = false) -> TaskHistory {
    var history = TaskHistory()
    for event in events { history.on(event, now: now - secondsAgo * second) }
    if isStalled { _ = history.onStall() }
    return history
}

private let cases: [AssessmentCase] = [
    AssessmentCase(name: "offline", endpoint: .offline, expected: .offline),
    AssessmentCase(name: "the service is unreachable", endpoint: .unknown, expected: .disconnected),
    AssessmentCase(name: "templated: no sign of a job", endpoint: templated, expected: .stopped),
    AssessmentCase(
        name: "templated: served lately", endpoint: templated, history: history([answered], secondsAgo: 119),
        expected: .running),
    AssessmentCase(
        name: "templated: idle too long", endpoint: templated, history: history([answered], secondsAgo: 121),
        expected: .stopped),
    AssessmentCase(name: "the console shows a node", endpoint: templated, consoleNodes: 1, expected: .running),
    AssessmentCase(
        name: "the console shows none", endpoint: templated, consoleNodes: 0, history: history([answered], secondsAgo: 61),
        expected: .stopped),
    AssessmentCase(
        name: "a task has stalled", endpoint: templated, consoleNodes: 1,
        history: history([answered], secondsAgo: 6, isStalled: true), expected: .queued),
    AssessmentCase(
        name: "stalled while the job runs", endpoint: templated, report: report(.running),
        history: history([], secondsAgo: 0, isStalled: true), expected: .starting),
    AssessmentCase(
        name: "stalled, and the job has had a worker", endpoint: templated,
        report: EndpointAssessment.Report(state: .running, elapsedSeconds: 100),
        history: history([answered], secondsAgo: 90, isStalled: true), expected: .disconnected),
    AssessmentCase(
        name: "stalled, and only an earlier job had a worker", endpoint: templated,
        report: EndpointAssessment.Report(state: .running, elapsedSeconds: 80),
        history: history([answered], secondsAgo: 90, isStalled: true), expected: .starting),
    AssessmentCase(
        name: "stalled, and the job is long past loading", endpoint: templated,
        report: EndpointAssessment.Report(state: .running, elapsedSeconds: 2000),
        history: history([], secondsAgo: 0, isStalled: true), expected: .disconnected),
    AssessmentCase(
        name: "one setup failure", endpoint: templated, history: history([.started, noKey], secondsAgo: 1),
        expected: .failed),
    AssessmentCase(
        name: "the pause is over, and the failed job is still listed", endpoint: templated, report: report(.failed),
        history: history([noKey], secondsAgo: 61), expected: .stopped),
    AssessmentCase(name: "a node is up", endpoint: .online(managers: 1, waiting: 0), expected: .running),
    AssessmentCase(name: "no node, nothing waits", endpoint: .online(managers: 0, waiting: 0), expected: .stopped),
    AssessmentCase(name: "no node, tasks wait", endpoint: .online(managers: 0, waiting: 3), expected: .queued),
    AssessmentCase(
        name: "the scheduler queues it", endpoint: .online(managers: 0, waiting: 0), report: report(.queued, eta: 90),
        expected: .queued),
    AssessmentCase(
        name: "the job runs, the endpoint has no node", endpoint: .online(managers: 0, waiting: 0), report: report(.running),
        expected: .disconnected),
    AssessmentCase(
        name: "the job runs, managers not reported", endpoint: .online(managers: nil, waiting: 0), report: report(.running),
        expected: .running),
    AssessmentCase(
        name: "starting", endpoint: .online(managers: 1, waiting: 0), report: report(.starting), expected: .starting),
    AssessmentCase(
        name: "served a moment ago, whatever others say", endpoint: .offline, report: report(.queued),
        history: history([answered], secondsAgo: 5), expected: .running),
    AssessmentCase(
        name: "served two minutes ago", endpoint: .offline, history: history([answered], secondsAgo: 120),
        expected: .offline),
    AssessmentCase(
        name: "three failures in a row", endpoint: .online(managers: 1, waiting: 0),
        history: history([answered, unreachable, unreachable, unreachable], secondsAgo: 1), expected: .failed),
    AssessmentCase(
        name: "two failures are not enough", endpoint: .online(managers: 1, waiting: 0),
        history: history([unreachable, answered, unreachable, unreachable], secondsAgo: 1), expected: .running),
    AssessmentCase(
        name: "retried after the pause", endpoint: .online(managers: 1, waiting: 0),
        history: history([unreachable, unreachable, unreachable], secondsAgo: 31), expected: .running),
]

@Suite struct EndpointAssessmentTests {
    @Test(arguments: cases)
    func derivesState(_ row: AssessmentCase) {
        let assessment = EndpointAssessment(
            endpoint: row.endpoint, report: row.report, consoleNodes: row.consoleNodes, history: row.history, now: now)
        #expect(assessment.observation.state == row.expected)
    }

    @Test func eachFailedJobDoublesThePauseUpToALimit() {
        var history = TaskHistory()
        var time = now
        for minutes: UInt64 in [1, 2, 4, 8, 16, 16] {
            for _ in 0..<5 { history.on(noKey, now: time) }
            time += minutes * 60 * second
            #expect(history.failure(now: time - 1) == "no key")
            #expect(history.failure(now: time) == nil)
        }
    }

    @Test func reportsETAReasonAndWalltime() {
        let queued = EndpointAssessment(
            endpoint: .online(managers: 0, waiting: 0), report: report(.queued, eta: 90, walltime: 3_659, reason: "Held"),
            now: now
        ).observation
        #expect(queued.etaSeconds == 90)
        #expect(queued.reason == "Held")
        #expect(queued.walltimeRemainingSeconds == 3_600, "whole minutes: each change goes to the whole federation")
    }
}
