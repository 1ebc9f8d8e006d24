import Testing

@testable import Scaling

/// When jobs end, and when none takes their place.
@Suite struct HoursTests {
    private func clusterAfterOneRequest(_ change: (inout Planner.Settings) -> Void = { _ in }) -> VirtualCluster {
        var cluster = VirtualCluster(min: 0, max: 1, change)
        cluster.requests = 1
        while cluster.serving == 0 { cluster.step() }
        cluster.run(2)
        cluster.requests = 0
        cluster.run(2)
        return cluster
    }

    enum Ending: CaseIterable {
        case stop, cancel, atScheduler

        func apply(to cluster: inout VirtualCluster) {
            let name = cluster.live[0].name
            switch self {
            case .stop: cluster.carryOut(cluster.planner.onStop(reason: "stopped", now: cluster.now))
            case .cancel: cluster.carryOut(cluster.planner.onCancel(name, reason: "cancelled", now: cluster.now))
            case .atScheduler:
                cluster.planner.onWarning(name, now: cluster.now)
                cluster.run(4)
                cluster.entries[0].isOver = true
            }
        }
    }

    @Test(arguments: Ending.allCases) func aJobThatAPersonEndsIsReplacedOnlyForARequest(ending: Ending) {
        var cluster = clusterAfterOneRequest()
        ending.apply(to: &cluster)
        cluster.run(600)
        #expect(cluster.entries.count == 1 && cluster.live.isEmpty)
        cluster.requests = 1
        cluster.run(200)
        #expect(cluster.serving == 1)
    }

    @Test(arguments: [Ending.cancel, .atScheduler]) func aPinnedModelGetsAnotherJob(ending: Ending) {
        var cluster = clusterAfterOneRequest { $0.isKept = true }
        #expect(cluster.planner.refusalToStop("m", now: cluster.now)?.contains("meshnode pin m --off") == true)
        ending.apply(to: &cluster)
        cluster.run(200)
        #expect(cluster.entries.count == 2 && cluster.serving == 1)
    }

    @Test func aJobThatIsWarnedAndGoesOnGetsItsSuccessor() {
        var cluster = clusterAfterOneRequest()
        cluster.planner.onWarning(cluster.live[0].name, now: cluster.now)
        cluster.run(20)
        #expect(cluster.entries.count == 2)
    }

    @Test func theFirstListingAfterAClockStepCorrectsTheHours() {
        var cluster = VirtualCluster(min: 1, max: 1)
        cluster.run(300)
        cluster.restart(clockStep: 120)
        cluster.run(1)
        let ranSeconds = cluster.now - cluster.entries[0].startsAt
        #expect(abs(cluster.planner.memory.jobs[0].hours.nodes * 3600 - ranSeconds) <= 1)
    }

    @Test func aClockStepBringsNoSuccessorBeforeHalfTheWalltime() {
        var cluster = VirtualCluster(min: 1, max: 1)
        cluster.queueSeconds = 2000
        cluster.run(2200)
        cluster.restart(clockStep: 10_000)
        cluster.run(1500)
        #expect(cluster.entries.count == 1)
        cluster.run(200)
        #expect(cluster.entries.count == 2)
    }

    @Test func aJobThatHasJustResumedGetsNoSuccessorForItsFormerEnd() {
        var cluster = VirtualCluster(min: 1, max: 1)
        cluster.run(1000)
        cluster.suspendJobs(for: 2500)
        cluster.run(60)
        #expect(cluster.entries.count == 1)
        cluster.run(2500)
        #expect(cluster.entries.count == 2)
    }

    @Test(arguments: [(JobReport.State.running, 1), (.suspended, 0), (.ending, 0)])
    func onlyAJobThatIsFirstListedRunningShowsItsTimeInTheQueue(state: JobReport.State, samples: Int) {
        var cluster = VirtualCluster(min: 1, max: 1)
        cluster.run(5)
        cluster.now += 700
        cluster.list(startedJobsAs: state)
        #expect(cluster.planner.memory.queueSeconds.values.count == samples)
    }

    @Test func aQueuedJobLastsUntilTheStartThatARequestWasTold() {
        var cluster = VirtualCluster(min: 0, max: 1) { $0.idleSeconds = 60 }
        cluster.queueSeconds = 5000
        cluster.requests = 1
        cluster.run(10)
        cluster.requests = 0
        cluster.run(2500)
        cluster.restart()
        cluster.run(2620)
        #expect(cluster.serving == 1 && cluster.entries.count == 1)
        cluster.run(60)
        #expect(cluster.live.isEmpty)
    }

    @Test func aQueuedJobWhoseStartKeepsMovingIsGivenUp() {
        var cluster = VirtualCluster(min: 0, max: 1) { $0.idleSeconds = 60 }
        cluster.queueSeconds = 1000
        cluster.requests = 1
        cluster.run(10)
        cluster.requests = 0
        cluster.run(100)
        cluster.entries[0].startsAt += 50_000
        cluster.run(1300)
        #expect(cluster.live.isEmpty)
    }

    /// The user asks now and then, never stops anything, and sometimes restarts the node.
    @Test(arguments: [(idle: 170.0, walltime: 240.0), (1500, 900), (600, 14_400)])
    func inADayOfAForgetfulUserNoJobIdlesLongerThanItsIdleTime(idle: Double, walltime: Double) {
        var cluster = VirtualCluster(min: 0, max: 2) { $0.idleSeconds = idle }
        cluster.walltimeSeconds = walltime
        let asks: Set = [10, 3000, 3100, 14_000, 27_500, 41_000, 41_700, 60_000]
        var answeredAt = cluster.now
        var longestIdleSeconds = 0.0
        for second in 0..<86_400 {
            if asks.contains(second) { cluster.requests = 1 }
            if second % 9000 == 8999 { cluster.restart() }
            let isAtRest = cluster.requests == 0 && cluster.planner.memory.demanded == 0 && cluster.live.isEmpty
            if isAtRest, !second.isMultiple(of: 60) {
                cluster.now += 1
                continue
            }
            let isAnswered = cluster.serving > 0
            cluster.step()
            if cluster.requests > 0 { answeredAt = cluster.now }
            if isAnswered { cluster.requests = 0 }
            if !cluster.live.isEmpty { longestIdleSeconds = max(longestIdleSeconds, cluster.now - answeredAt) }
        }
        #expect(longestIdleSeconds <= idle + 2)
        #expect(longestIdleSeconds >= idle - 2)
    }
}
