import Testing

@testable import Scaling

struct SlurmListingTests {
    private func report(_ line: String) throws -> JobReport { try #require(try SlurmListing.reports("1000\n\(line)").first) }

    @Test(arguments: [
        ("RUNNING", JobReport.State.running), ("SUSPENDED", .suspended), ("STOPPED", .suspended), ("COMPLETING", .ending),
        ("OUT_OF_MEMORY", .ended(.exited("OUT_OF_MEMORY"))), ("TIMEOUT", .ended(.walltime)),
    ])
    func aJobOnHostsHasItsRun(word: String, state: JobReport.State) throws {
        let found = try report("1|a|\(word)|900|1600|1-00:01:40|2|gpu[01-02]|None|N/A|N/A|N/A|0:0|")
        #expect(found.state == state && found.nodes == 2)
        #expect(found.run == JobReport.Run(number: 900, usedSeconds: 86_500, secondsLeft: 600))
    }

    @Test(arguments: [
        ("Priority", JobReport.WaitCause.ordinary),
        ("Nodes required for job are DOWN, DRAINED or reserved for jobs in higher priority partitions", .ordinary),
        ("ReqNodeNotAvail, Reserved for maintenance", .deferred), ("BeginTime", .deferred),
        ("QOSMaxJobsPerUserLimit", .limit), ("AssocGrpCPURunMinutesLimit", .limit), ("MaxGRESPerAccount", .limit),
        ("JobHeldAdmin", .held), ("job requeued in held state", .held), ("launch failed requeued held", .launchFailed),
        ("JobHoldMaxRequeue", .launchFailed), ("PartitionTimeLimit", .unrunnable),
        ("QOSMaxWallDurationPerJobLimit", .unrunnable), ("AssocGrpBillingMinutes", .unrunnable), ("QOSMinGRES", .unrunnable),
    ])
    func aReasonHasItsKindAndItsWords(reason: String, cause: JobReport.WaitCause) throws {
        let found = try report("2|b|PENDING|8200|9000|0:00|1-4||\(reason)|N/A|N/A|N/A|0:0|")
        #expect(found.state == .queued(cause, startsInSeconds: 7200) && found.reason == reason && found.run == nil)
    }

    @Test(arguments: [
        ("cpu=8,gres/gpu:a100=4,gres/gpu=4|N/A|N/A|", 4), ("cpu=1,node=2|gres:gpu:3|N/A|", 3), ("cpu=1|N/A|gres:gpu|", 2),
        ("cpu=1|N/A|gres/gpu:a100:2|", 4), ("cpu=1,gres/gpumem=80|N/A|N/A|", nil), ("N/A|N/A|N/A|", nil),
    ])
    func gpusAreCounted(resources: String, gpus: Int?) throws {
        #expect(try report("1|a|RUNNING|900|1600|1:40|2|gpu[01-02]|None|\(resources)").gpus == gpus)
    }

    @Test(arguments: [("cpu=2,node=2,billing=2", 2), ("cpu=1", 1), ("node=-2", 1)])
    func anEndingJobHasAllItsNodes(allocated: String, nodes: Int) throws {
        let found = try report("1|a|COMPLETING|900|1000|1:40|1|gpu02|None|\(allocated)|N/A|gres:gpu:4|")
        #expect(found.nodes == nodes)
        #expect(found.gpus == 4 * nodes)
    }

    @Test func anEmptyListingWithAnErrorIsNoListing() throws {
        #expect(throws: LaunchError("squeue: error: Invalid user: 31004")) {
            try SlurmListing.reports("1000\n! squeue: error: Invalid user: 31004\n")
        }
        #expect(try SlurmListing.reports("1000\n! squeue: error: Ignoring obsolete CacheGroups option.\n").isEmpty)
        #expect(try SlurmListing.reports("1000\n6_[1-9]|array|PENDING|N/A|N/A|0:00|1||Priority|N/A|N/A|N/A|0:0|").isEmpty)
    }
}

struct PBSListingTests {
    private func report(_ attributes: String) throws -> JobReport {
        let lines = attributes.split(separator: ";").map { "    \($0)\n" }.joined()
        let listing = """
            1796637700
            Job Id: 7.pbs01
                Job_Name = a
                exec_host = x1/0*64+x1/1*64+x2/0*64
                Resource_List.ngpus = 8
                Resource_List.walltime = 01:00:00
                stime = Mon Dec  7 10:00:00 2026
                estimated.start_time = UNKNOWN
                run_count = 2
            \(lines)
            """
        return try #require(try PBSListing.reports(listing).first)
    }

    /// The attributes are those that OpenPBS prints in each state.
    @Test(arguments: [
        ("job_state = R;substate = 42", JobReport.State.running),
        ("job_state = R;substate = 41", .queued(.ordinary, startsInSeconds: 0)), ("job_state = R;substate = 62", .ending),
        ("job_state = R;substate = 42;comment = Job run on (gpu01:ncpus=1) and terminated by alice@login", .ending),
        ("job_state = E;substate = 53", .ending), ("job_state = S;substate = 45", .suspended),
        ("job_state = H;substate = 20;Hold_Types = u", .queued(.held)), ("job_state = H;substate = 22", .queued(.deferred)),
        ("job_state = H;substate = 20;comment = job held, too many failed attempts to run", .queued(.launchFailed)),
        ("job_state = Q;comment = Not Running: User has reached queue one running job limit.", .queued(.limit)),
        ("job_state = Q;comment = Not Running: Queue not started.", .queued(.deferred)),
        ("job_state = Q;comment = Can Never Run: Insufficient amount of resource: ngpus", .queued(.unrunnable)),
        ("job_state = W;Execution_Time = Mon Dec  7 11:01:40 2026", .queued(.deferred, startsInSeconds: 3600)),
        ("job_state = F;Exit_status = -29", .ended(.walltime)),
        ("job_state = F;Exit_status = 271;comment = Job run and terminated by Scheduler@login", .ended(.preempted)),
        ("job_state = F;Exit_status = 271;comment = Job run and terminated by root@login", .ended(.cancelled)),
        ("job_state = F;Exit_status = 1", .ended(.exited("exit status 1"))),
    ])
    func eachStateIsRead(attributes: String, state: JobReport.State) throws {
        let found = try report(attributes)
        #expect(found.state == state && found.nodes == 2 && found.hosts == "x1,x2" && found.gpus == 8)
    }

    @Test func theTimeUsedIsPBSsOwnCount() throws {
        let counted = try report("job_state = R;substate = 42;resources_used.walltime = 00:00:16")
        #expect(counted.run == JobReport.Run(number: 2, usedSeconds: 16, secondsLeft: 3584, maxLagSeconds: 120))
        #expect(try report("job_state = R;substate = 42").run?.usedSeconds == 100)
    }

    @Test func aSelectionThatHasNotReachedTheServerIsNoListing() {
        #expect(throws: LaunchError.self) {
            try PBSListing.reports("1000\n! pbsconf error: not found\n! qselect: cannot connect to server  (errno=0)\n")
        }
    }
}

struct SchedulerTextTests {
    @Test(arguments: [
        ("qsub: illegal -a value\nusage: qsub [-a date_time]\n\t[-C x]\n       qsub --version\n", "qsub: illegal -a value"),
        ("qsub: No allocation.\nSee the guide.\nContact us.\n", "qsub: No allocation.; See the guide.; Contact us."),
        (
            "Welcome\nsbatch: error: Invalid account\n------\nsbatch: see us\n",
            "sbatch: error: Invalid account; sbatch: see us"
        ),
        ("ssh: connect to host x: No route\r\n", "ssh: connect to host x: No route"), ("\n", nil),
    ])
    func theReasonIsFoundInAnErrorOutput(output: String, reason: String?) {
        #expect(SchedulerText.reason(inErrorOutput: output.utf8) == reason)
    }
}

struct RunClockTests {
    @Test func aCounterThatLagsIsRunAheadOf() {
        var clock = RunClock(counter: 0, listedAt: 0)
        for second in stride(from: 10.0, through: 300, by: 10) {
            clock.observe(counter: (second / 120).rounded(.down) * 120, listedAt: second, hasRun: true)
            #expect(clock.seconds == second)
        }
    }

    @Test func aPrologueIsTakenBackOnceTheSchedulerCounts() {
        var clock = RunClock(counter: 70, listedAt: 0)
        clock.observe(counter: 6, listedAt: 10, hasRun: true)
        #expect(clock.seconds <= 16)
    }
}
