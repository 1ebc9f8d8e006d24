import Gossip
import Scaling
import Testing

@testable import Routing

struct WaitLogTests {
    private let waits = WaitLog()
    private let second: UInt64 = 1_000_000_000

    private func refuse(_ model: String = "m", at times: [UInt64]) {
        let delay = WaitLog.Delay(site: "a", reason: "it is queued", estimate: 14, running: [])
        for time in times { waits.noteStart(of: model, delay, isNewRequest: true, now: time * second) }
    }

    @Test func onlyARequestThatComesTooLateShowsThatUsersWait() {
        refuse(at: [0, 70])
        #expect(waits.overdue(now: 200 * second) == [])
        refuse(at: [200])
        #expect(waits.overdue(now: 200 * second).map(\.requests) == [3])
        #expect(waits.overdue(now: 1101 * second) == [])
    }

    @Test func aWaitEndsWhenItsModelLeavesTheCatalogOrAnswers() {
        refuse("gone", at: [0, 100])
        refuse(at: [0, 100])
        waits.followCatalog(now: 100 * second) { $0 == "m" ? [] : nil }
        #expect(waits.overdue(now: 100 * second).map(\.model) == ["m"])
        RecentRequests(waits: waits).answered("m", at: "a", now: 100 * second)
        #expect(waits.overdue(now: 100 * second) == [])
    }

    @Test(arguments: [2, 3] as [UInt64]) func severalClientsMustGiveUpOnARunningModel(clients: UInt64) {
        let delay = WaitLog.Delay(site: "a", reason: "it is running", estimate: nil, running: [])
        for index in 0..<clients { waits.noteUnanswered(by: "m", delay, since: index * second, now: 200 * second) }
        #expect(waits.overdue(now: 200 * second).count == (clients == 3 ? 1 : 0))
    }

    @Test func theLogAndItsReportAreLimited() {
        for index in 0..<WaitLog.maxModels { refuse("m\(index)", at: [0, 100]) }
        refuse("beyond", at: [0, 50, 100])
        let report = waits.overdue(now: 100 * second)
        #expect(report.count == OverdueWait.maxCount && report[0].model == "m0")
    }
}
