import Planning
import Testing

@testable import Jobs

struct LauncherTests {
    @Test func slurmsListingIsRead() throws {
        let reports = try SlurmLauncher.reports(
            """
            1000
            1|a|RUNNING|900|1600|1-00:01:40|2|gpu[01-02]|None
            2|b|PENDING|8200|9000|0:00|1-4||ReqNodeNotAvail, UnavailableNodes:gpu01
            3|c|COMPLETING|N/A|N/A|0:00|1|gpu01|None
            4|d|OUT_OF_MEMORY|900|950|0:50|1|gpu01|OutOfMemory
            5|e|SUSPENDED|900|N/A|0:50|1|gpu01|None
            6_[1-9]|array|PENDING|N/A|N/A|0:00|1||Priority
            """)
        #expect(
            reports.map(\.state) == [
                .running(run: "900", elapsedSeconds: 86_500, secondsLeft: 600), .queued(startsInSeconds: 7200), .ending,
                .ended(.exited("OUT_OF_MEMORY")), .queued(startsInSeconds: nil),
            ])
        #expect(reports[0].nodes == 2 && reports[1].reason == "ReqNodeNotAvail")
    }

    @Test(arguments: [
        ("R", 42, JobReport.State.running(run: "2", elapsedSeconds: 100, secondsLeft: 3500)),
        ("R", 41, .queued(startsInSeconds: 0)), ("R", 62, .ending), ("E", 51, .ending),
        ("H", 20, .queued(startsInSeconds: nil)),
    ])
    func pbssListingIsRead(letter: String, substate: Int, state: JobReport.State) throws {
        let reports = try PBSLauncher.reports(
            """
            1796637700
            Job Id: 7.pbs01
                Job_Name = a
                job_state = \(letter)
                exec_host = x1/0*64+x1/1*64+x2/0*64
                Resource_List.walltime = 01:00:00
                stime = Mon Dec  7 10:00:00 2026
                substate = \(substate)
                estimated.start_time = UNKNOWN
                run_count = 2
            """)
        #expect(reports == [JobReport(id: "7.pbs01", name: "a", state: state, nodes: 2, hosts: "x1,x2")])
    }

    @Test func aPrefixThatRunsNothingIsNoEmptyListing() {
        #expect(throws: LaunchError.self) { try LoginShell(prefix: ["true"], environment: []).run("echo") }
    }
}
