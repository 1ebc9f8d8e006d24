import Testing

@testable import Scaling

@Suite struct FailedStartTests {
    private func failStart(in cluster: inout VirtualCluster, saying line: String) throws {
        while cluster.planner.memory.jobs.last?.state != .loading { cluster.step() }
        let name = try #require(cluster.live.last?.name)
        cluster.carryOut(cluster.planner.onServerFault(name, cause: "ended (exit code 1)", now: cluster.now))
        cluster.planner.onErrorLine(line, of: name, now: cluster.now)
    }

    private func avoided(by cluster: VirtualCluster) -> [String]? {
        cluster.planner.memory.jobs.last?.constraints.avoidedHosts
    }

    @Test func aMistakeInTheJobBlamesNoHostAndIsQuotedToOperatorsOnly() throws {
        var cluster = VirtualCluster(min: 1)
        cluster.onlyHost = "gpu3"
        for _ in 0..<3 { try failStart(in: &cluster, saying: "OSError: no such weights") }
        let problem = try #require(cluster.planner.problems(now: cluster.now).first)
        #expect(problem.textForOperators.contains("no such weights") && !problem.text.contains("weights"))
        #expect(cluster.planner.status(now: cluster.now).reason?.contains("weights") == false)
        cluster.run(130)
        #expect(cluster.entries.count == 4 && avoided(by: cluster) == [])
    }

    @Test func aFaultyHostIsAvoidedForAnHourAlsoByAQueuedJob() throws {
        var cluster = VirtualCluster(min: 1)
        try failStart(in: &cluster, saying: "RuntimeError: CUDA error: uncorrectable ECC error encountered")
        cluster.queueSeconds = 86_400
        cluster.run(3500)
        let job = try #require(cluster.planner.memory.jobs.last)
        #expect(cluster.planner.avoidedHosts(of: job, now: cluster.now).map(\.hosts) == ["gpu0"])
        cluster.run(120)
        #expect(cluster.live.count == 1 && avoided(by: cluster) == [])
    }

    @Test(arguments: [(20.0, ["gpu3"]), (86_400.0, [String]())])
    func aHostWhereAProvenJobFailsTwiceIsAvoidedIfAnotherIsNear(queueSeconds: Double, expected: [String]) throws {
        var cluster = VirtualCluster(min: 1)
        cluster.onlyHost = "gpu3"
        cluster.run(130)
        cluster.planner.onAttached(cluster.live[0].name)
        cluster.entries[0].isOver = true
        for _ in 0..<2 { try failStart(in: &cluster, saying: "Killed") }
        cluster.queueSeconds = queueSeconds
        cluster.run(100)
        #expect(cluster.live.count == 1 && avoided(by: cluster) == expected)
    }

    @Test(
        arguments: [
            (
                "usage: vllm\nvllm: error: unrecognized arguments: --x\nmeshnode: the server has ended",
                "vllm: error: unrecognized arguments: --x"
            ),
            (
                "\u{1B}[0;36m(Worker_TP0 pid=9)\u{1B}[0m ERROR 01-04 12:00:00 [core.py:10] torch.OutOfMemoryError: CUDA out of memory.\n"
                    + "    raise RuntimeError:\nRuntimeError: Engine core initialization failed. See root cause above.",
                "torch.OutOfMemoryError: CUDA out of memory."
            ),
            (
                "llama_model_load: error loading model: bad magic\nmain: exiting",
                "llama_model_load: error loading model: bad magic"
            ),
            ("no modules\r\n\nmeshnode: setup ended with exit code 3", "no modules"),
            (
                "OSError: https://me:secret@hub/x?sig=secret refuses hf_0123456789abcdefgh",
                "OSError: https://…@hub/x?… refuses hf_…"
            ),
            ("\n \n", nil),
        ] as [(String, String?)])
    func theErrorsLineIsFound(log: String, line: String?) { #expect(ErrorLine.find(in: log) == line) }

    @Test(arguments: [("69:0", true), ("17664", true), ("1:0", false), ("256", false)])
    func slurmTellsThatAJobCouldNotReachItsNode(exitCode: String, isUnreached: Bool) throws {
        let reports = try SlurmListing.reports("100\n7|m-1|FAILED|10|90|1:20|1|gpu1|None||||\(exitCode)|\n")
        #expect((reports.first?.state == .ended(.unreached)) == isUnreached)
    }
}
