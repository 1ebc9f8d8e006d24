import Gossip
import Testing

@testable import NodeCore

private let node = NodeID(site: "alpha", node: "a1")
private let second: UInt64 = 1_000_000_000

@Suite struct ViewRefreshScheduleTests {
    private func schedule(_ changes: Change..., refreshedAt: UInt64 = 10 * second) -> ViewRefreshSchedule {
        var schedule = ViewRefreshSchedule()
        schedule.didRefresh(at: refreshedAt)
        for change in changes { schedule.note(change) }
        return schedule
    }

    @Test func theFirstViewIsDueAtOnce() {
        #expect(ViewRefreshSchedule().dueAt(nodes: 0) == 0)
    }

    /// Such a refresh only updates the last-contact times.
    @Test(arguments: [(3, 5), (1000, 5), (4000, 20)])
    func unchangedViewIsRefreshedRarely(nodes: Int, seconds: UInt64) {
        #expect(schedule().dueAt(nodes: nodes) == (10 + seconds) * second)
    }

    @Test(arguments: [
        (3, UInt64(100_000_000)), (100, 100_000_000), (1000, second),
    ])
    func loadIntervalGrowsWithMeshSize(nodes: Int, pause: UInt64) {
        #expect(schedule(.record(node, .load)).dueAt(nodes: nodes) == 10 * second + pause)
    }

    @Test(arguments: [
        Change.record(node, .identity), .record(node, .catalog), .nodeState(node, from: .alive, to: .unreachable),
        .forgotten(node),
    ])
    func visibleChangesAreDueSoonAtAnySize(change: Change) {
        #expect(schedule(change).dueAt(nodes: 1000) == 10 * second + 100_000_000)
        // Also after a load that could wait.
        #expect(schedule(.record(node, .load), change).dueAt(nodes: 1000) == 10 * second + 100_000_000)
        #expect(schedule(change, .record(node, .load)).dueAt(nodes: 1000) == 10 * second + 100_000_000)
    }

    @Test func localChangesAreDueImmediately() {
        var schedule = schedule(.record(node, .load))
        schedule.note(.now)
        #expect(schedule.dueAt(nodes: 1000) == 0)
        schedule.didRefresh(at: 11 * second)
        #expect(schedule.dueAt(nodes: 1000) == 16 * second)
    }
}
