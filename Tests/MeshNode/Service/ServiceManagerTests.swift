import Testing
import Transport

@testable import MeshNode

@Suite struct ServiceManagerTests {
    @Test func messagesAreOfOneFieldALine() {
        #expect(ServiceManager.message(.ready, "serves", now: 0) == "READY=1\nSTATUS=serves\n")
        #expect(ServiceManager.message(.reloading, nil, now: 5_000_999) == "RELOADING=1\nMONOTONIC_USEC=5000\n")
        #expect(ServiceManager.message(.alive, nil, now: 0) == "WATCHDOG=1\n")
        // What a file's error says must not become an order to the manager.
        #expect(
            ServiceManager.message(.ready, "a\nMAINPID=1\r\nb", now: 0) == "READY=1\nSTATUS=a MAINPID=1 b\n")
    }

    @Test(
        "a watchdog is kept where it is meant for this process",
        arguments: [
            ("2000", nil, 2_000_000), ("0", nil, nil), ("often", nil, nil), ("2000", "1", nil), (nil, nil, nil),
        ] as [(String?, String?, UInt64?)])
    func watchdog(_ microseconds: String?, _ process: String?, _ expected: UInt64?) {
        let environment = ["WATCHDOG_USEC": microseconds, "WATCHDOG_PID": process]
        #expect(ServiceManager { environment[$0] ?? nil }.watchdog == expected)
    }

    @Test func aLoopThatHangsHasNoPulse() async throws {
        let workers = [try Worker(index: 0), try Worker(index: 1)]
        workers[0].start()
        defer { for worker in workers { worker.stop() } }
        var pulse = WatchdogHeartbeat(of: workers, watchdog: 4)
        let first = pulse.isDue(now: 1)
        await workers[0].run { _ in }
        // One of the loops has not answered.
        let second = pulse.isDue(now: 1_000_000)
        workers[1].start()
        await workers[1].run { _ in }
        let third = pulse.isDue(now: 1_000_000)
        #expect(first && !second && third)
    }
}
