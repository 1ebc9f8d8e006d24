import Testing
import Transport

@testable import MeshNode
@testable import OperatingSystem

@Suite struct ServiceManagerTests {
    @Test func messagesHaveOneFieldPerLine() {
        #expect(ServiceManager.message(.ready, "serves", now: 0) == "READY=1\nSTATUS=serves\n")
        #expect(ServiceManager.message(.reloading, nil, now: 5_000_999) == "RELOADING=1\nMONOTONIC_USEC=5000\n")
        #expect(ServiceManager.message(.alive, nil, now: 0) == "WATCHDOG=1\n")
        // An error message must not inject fields.
        #expect(
            ServiceManager.message(.ready, "a\nMAINPID=1\r\nb", now: 0) == "READY=1\nSTATUS=a MAINPID=1 b\n")
    }

    @Test(
        "the watchdog applies only if it is meant for this process",
        arguments: [
            ("2000", nil, 2_000_000), ("0", nil, nil), ("often", nil, nil), ("2000", "1", nil), (nil, nil, nil),
        ] as [(String?, String?, UInt64?)])
    func watchdog(_ microseconds: String?, _ process: String?, _ expected: UInt64?) {
        let environment = ["WATCHDOG_USEC": microseconds, "WATCHDOG_PID": process]
        #expect(ServiceManager { environment[$0] ?? nil }.watchdog == expected)
    }

    @Test func aHungLoopStopsTheHeartbeat() async throws {
        let workers = [try Worker(index: 0), try Worker(index: 1)]
        workers[0].start()
        defer { for worker in workers { worker.stop() } }
        var heartbeat = WatchdogHeartbeat(of: workers, watchdog: 4)
        let first = heartbeat.isDue(now: 1)
        await workers[0].run { _ in }
        // One of the loops has not answered.
        let second = heartbeat.isDue(now: 1_000_000)
        workers[1].start()
        await workers[1].run { _ in }
        let third = heartbeat.isDue(now: 1_000_000)
        #expect(first && !second && third)
    }
}

@Suite struct SocketActivationTests {
    private func descriptors(_ count: String, _ names: String?, pid: String = "7") throws(CommandFailure) -> [String:
        [Int32]]
    {
        let environment = ["LISTEN_FDS": count, "LISTEN_PID": pid, "LISTEN_FDNAMES": names]
        return try SocketActivation({ environment[$0] ?? nil }, process: 7).descriptors
    }

    @Test(
        "sockets are assigned by name, or by order if no name is known",
        arguments: [
            ("1", "api", ["api": [3]]), ("2", "mesh:api", ["api": [4], "mesh": [3]]),
            ("3", "api:mesh:api", ["api": [3, 5], "mesh": [4]]), ("1", "admin", ["admin": [3]]),
            ("1", nil, ["api": [3]]), ("2", "meshnode.socket:meshnode.socket", ["api": [3], "mesh": [4]]),
            ("3", "", ["api": [3], "mesh": [4], "admin": [5]]), ("0", nil, [:]), ("none", nil, [:]), ("-1", nil, [:]),
        ] as [(String, String?, [String: [Int32]])])
    func assigned(_ count: String, _ names: String?, _ expected: [String: [Int32]]) throws {
        #expect(try descriptors(count, names) == expected)
    }

    @Test(
        "rejects a socket that would not be served",
        arguments: [("2", "api:metrics"), ("2", "api"), ("4", nil), ("65", nil)] as [(String, String?)])
    func refused(_ count: String, _ names: String?) {
        #expect { try descriptors(count, names) } throws: { ($0 as? CommandFailure)?.exitCode == 2 }
    }

    @Test func ignoresSocketsMeantForAnotherProcess() throws {
        #expect(try descriptors("2", "api:mesh", pid: "8") == [:])
    }
}
