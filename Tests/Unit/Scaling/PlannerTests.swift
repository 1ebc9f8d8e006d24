import Testing

@testable import Scaling

private struct Generator: RandomNumberGenerator {
    var state: UInt64

    mutating func next() -> UInt64 {
        state &+= 0x9e37_79b9_7f4a_7c15
        let mixed = (state ^ state >> 30) &* 0xbf58_476d_1ce4_e5b9
        return (mixed ^ mixed >> 27) &* 0x94d0_49bb_1331_11eb
    }
}

/// New in each run. A failure names its seed.
private let seeds = (0..<6).map { _ in UInt64.random(in: 0 ... .max) }

struct PlannerTests {
    private func warm(requests: Int, _ cluster: VirtualCluster = VirtualCluster()) -> VirtualCluster {
        var cluster = cluster
        cluster.requests = requests
        cluster.run(200)
        return cluster
    }

    @Test(arguments: seeds) func walltimesLeaveNoGap(seed: UInt64) {
        var random = Generator(state: seed)
        var cluster = warm(requests: 5)
        let before = cluster.secondsWithoutServer
        for _ in 0..<10 {
            cluster.queueSeconds = .random(in: 0...200, using: &random)
            cluster.run(3600)
            #expect(cluster.live.count <= 2)
        }
        #expect(cluster.secondsWithoutServer == before)
        #expect((11...14).contains(cluster.entries.count))
    }

    @Test(arguments: seeds) func noJobIsLostOrDoubled(seed: UInt64) {
        var random = Generator(state: seed)
        var cluster = VirtualCluster(max: 3) { $0.idleSeconds = 600 }
        for _ in 0..<100 {
            let victim = cluster.live.randomElement(using: &random).flatMap { Int($0.id) }
            switch (Int.random(in: 0..<8, using: &random), victim) {
            case (0, _): cluster.restart()
            case (1, _): cluster.diesAtSubmission = true
            case (2, _): cluster.isSchedulerUp.toggle()
            case (3, let index?): cluster.entries[index].isOver = true
            case (4, let index?): cluster.entries[index].startsAt = cluster.now + 120
            default: cluster.requests = .random(in: 0...50, using: &random)
            }
            for _ in 0..<Int.random(in: 1...300, using: &random) {
                cluster.step()
                let recorded = cluster.planner.memory.jobs.filter { !$0.hasEnded }
                let isSound =
                    cluster.live.allSatisfy { entry in recorded.contains { $0.name == entry.name } }
                    && recorded.count { $0.release?.cancelledAt == nil } <= 6
                guard isSound else {
                    Issue.record("\(cluster.live) against \(recorded)")
                    return
                }
            }
        }
        (cluster.requests, cluster.isSchedulerUp) = (0, true)
        cluster.run(2000)
        #expect(cluster.live.isEmpty)
    }

    @Test(arguments: [3300.0, 10_000]) func aClockStepAndEmptyListingsCostNoJob(step: Double) {
        var cluster = warm(requests: 5, VirtualCluster(min: 1))
        cluster.restart(clockStep: step)
        cluster.areListingsEmpty = true
        cluster.run(100)
        #expect(cluster.serving == 1)
        #expect(cluster.entries.count == 1)
        #expect(cluster.planner.memory.jobs[0].hours.nodes * 3600 <= 300 + Thresholds.maxCounterLagSeconds)
    }

    @Test(arguments: 0..<2) func aRestartedNodeKeepsTheServerThatStillAnswers(lost: Int) {
        var cluster = VirtualCluster(min: 2, max: 2)
        cluster.run(200)
        var settings = cluster.planner.settings
        (settings.servers.min, settings.servers.max) = (1, 1)
        cluster.planner.onSettings(settings)
        cluster.restart()
        cluster.list()
        _ = cluster.planner.onTick(Planner.Situation(), now: cluster.now)
        cluster.entries[lost].isOver = true
        cluster.run(60)
        #expect(cluster.live.map(\.id) == ["\(1 - lost)"])
    }

    @Test func aJobThatEndedWhileTheNodeWasDownIsReplacedWithoutAFailure() {
        var cluster = warm(requests: 5, VirtualCluster(min: 1))
        cluster.now += 4000
        cluster.restart()
        cluster.areListingsEmpty = true
        cluster.run(30)
        #expect(cluster.planner.memory.jobs[0].state == .ended)
        #expect(cluster.entries.count > 1)
    }

    @Test func threefoldLoadGetsThreeServersAndThenOneAgain() {
        var cluster = warm(requests: 10)
        cluster.requests = 30
        cluster.run(600)
        #expect(cluster.serving == 3)
        cluster.requests = 10
        cluster.run(600)
        #expect(cluster.live.count == 1 && cluster.entries.count == 3)
    }

    @Test func aQueueInsideTheServerCountsAlthoughTheNodesLimitIncludesIt() {
        var cluster = warm(requests: 10)
        cluster.estimatedSlots = 30
        cluster.requests = 30
        cluster.run(200)
        #expect(cluster.serving == 3)
    }

    @Test func aRushThatIsOverBeforeAServerCouldComeGetsNone() {
        var cluster = warm(requests: 5)
        for _ in 0..<10 {
            cluster.requests = 40
            cluster.run(20)
            cluster.requests = 5
            cluster.run(100)
        }
        #expect(cluster.entries.count == 1)
    }

    @Test(arguments: seeds) func loadAroundAServersCapacityDoesNotFlap(seed: UInt64) {
        var random = Generator(state: seed)
        var cluster = warm(requests: 10)
        for _ in 0..<2500 {
            cluster.requests = .random(in: 7...17, using: &random)
            cluster.step()
        }
        #expect(cluster.entries.count == 2 && cluster.serving == 2)
    }

    @Test func aSchedulerThatDoesNotAnswerChangesNothing() {
        var cluster = warm(requests: 5, VirtualCluster { $0.idleSeconds = 60 })
        (cluster.requests, cluster.isSchedulerUp) = (0, false)
        cluster.run(1000)
        #expect(cluster.serving == 1)
        cluster.isSchedulerUp = true
        cluster.run(20)
        #expect(cluster.live.isEmpty)
    }

    @Test func thePauseAfterAFailureDoubles() {
        var cluster = VirtualCluster(min: 1)
        (cluster.crashes, cluster.queueSeconds) = (true, 0)
        cluster.run(1000)
        let gaps = zip(cluster.entries, cluster.entries.dropFirst()).map { $1.startsAt - $0.startsAt }
        #expect(gaps.map { Int($0 / 30) } == [1, 2, 4, 8, 16])
        #expect(cluster.planner.status(now: cluster.now).state == .failed)
    }

    @Test(arguments: [0.0, 20, 50, 100]) func submissionsThatTimeOutButArriveAreBackedOff(lateSeconds: Double) {
        var cluster = VirtualCluster(min: 1)
        cluster.lateSubmissionSeconds = lateSeconds
        cluster.run(3600)
        let gaps = zip(cluster.entries, cluster.entries.dropFirst()).map { $1.startsAt - $0.startsAt }
        #expect(gaps.count > 5)
        #expect(gaps.suffix(5).allSatisfy { $0 >= Thresholds.maxRejectionBackoffSeconds })
        cluster.lateSubmissionSeconds = nil
        cluster.run(600)
        #expect(cluster.serving == 1)
        #expect(cluster.live.count == 1)
    }

    @Test func usersWhoMayNotStartTheModelCauseNoJob() {
        var cluster = warm(requests: 5, VirtualCluster { $0.idleSeconds = 600 })
        (cluster.requester, cluster.requests) = (.bystander, 5)
        cluster.run(600)
        cluster.requests = 40
        cluster.run(2800)
        #expect(cluster.entries.count == 1 && cluster.serving == 1)
    }

    @Test func guestsSpendTheirNodeHoursAndNoMore() {
        var cluster = VirtualCluster { $0.guestBudget.nodeHours = 0.5 }
        (cluster.requester, cluster.requests) = (.guest, 5)
        cluster.run(4000)
        #expect(cluster.entries.count == 1 && cluster.live.isEmpty)
        #expect((0.49...0.5).contains(cluster.planner.memory.guestHours.nodes))
    }

    @Test func aJobThatIsFirstListedAsEndingHasGPUHours() throws {
        var cluster = VirtualCluster(min: 1)
        cluster.areListingsEmpty = true
        cluster.run(2)
        let entry = try #require(cluster.entries.first)
        var report = JobReport(id: entry.id, name: entry.name, state: .ending)
        report.gpus = 4
        report.run = JobReport.Run(number: 1, usedSeconds: 900, secondsLeft: 0)
        let listedAt = entry.startsAt + 900
        _ = cluster.planner.onListing([report], beganAt: listedAt, now: listedAt)
        let hours = cluster.planner.memory.jobs[0].hours
        #expect(hours.nodes == 0.25)
        #expect(hours.gpus == 1)
    }

    @Test func guestsSpendTheirGPUHoursAndNoMore() {
        var cluster = VirtualCluster { $0.guestBudget.gpuHours = 2 }
        cluster.requester = .guest
        cluster.requests = 5
        cluster.run(4000)
        #expect(cluster.entries.count == 1 && cluster.live.isEmpty)
        #expect((1.96...2).contains(cluster.planner.memory.guestHours.gpus))
    }

    @Test func aSmallBudgetKeepsOnlyItsLastQuarterForDraining() {
        var cluster = VirtualCluster {
            $0.guestBudget.nodeHours = 40.0 / 3600
            $0.expectedSeconds = 5
        }
        cluster.loadSeconds = 5
        cluster.requester = .guest
        cluster.requests = 1
        cluster.run(200)
        let seconds = cluster.planner.memory.guestHours.nodes * 3600
        #expect(cluster.entries.count == 1 && cluster.live.isEmpty && (29.9...32).contains(seconds), "\(seconds)")
    }

    @Test func aBudgetBelowAnUnknownLoadTimeIsNotSpentBeforeTheFirstJob() {
        var cluster = VirtualCluster {
            $0.guestBudget.nodeHours = 0.1
            $0.expectedSeconds = nil
        }
        #expect(cluster.planner.onRequest(by: .guest, now: cluster.now) == .starting(seconds: nil))
    }

    @Test(arguments: [(JobReport.WaitCause.held, JobProblem.Kind.held), (.unrunnable, .unrunnable)])
    func aJobThatOnlyAPersonCanStartIsAProblem(cause: JobReport.WaitCause, kind: JobProblem.Kind) {
        var cluster = VirtualCluster(min: 1)
        cluster.run(5)
        cluster.entries[0].obstacle = cause
        cluster.run(20)
        #expect(cluster.planner.problems(now: cluster.now).map(\.kind) == [kind])
        #expect(cluster.planner.status(now: cluster.now).state == .failed && cluster.entries.count == 1)
        cluster.run(3000)
        cluster.entries[0].obstacle = nil
        cluster.run(200)
        #expect(cluster.planner.problems(now: cluster.now).isEmpty && cluster.planner.startSeconds ?? .infinity < 120)
    }

    @Test func aShorterWalltimeReplacesAJobThatCanNeverStart() {
        var cluster = VirtualCluster(min: 1)
        cluster.run(5)
        cluster.entries[0].obstacle = .unrunnable
        cluster.run(20)
        var settings = cluster.planner.settings
        settings.walltimeSeconds = 1800
        cluster.planner.onSettings(settings)
        cluster.run(200)
        #expect(cluster.live.map(\.id) == ["1"] && cluster.serving == 1)
    }

    @Test func oneLongWaitDoesNotReplaceFreshJobs() {
        var cluster = VirtualCluster(min: 1)
        cluster.queueSeconds = 5000
        cluster.run(5200)
        cluster.queueSeconds = 20
        cluster.run(3000)
        #expect(cluster.entries.count == 2)
    }

    @Test func aWalltimeIsShortenedToFitBeforeMaintenance() {
        var cluster = VirtualCluster(min: 1)
        cluster.maintenanceAt = cluster.now + 1830
        cluster.walltimeSeconds = 1800
        cluster.run(1800)
        #expect(cluster.planner.memory.jobs.map(\.constraints.walltimeSeconds) == [900...1800])
    }

    @Test func aPeriodThatIsShorterThanTheStartCountsUntilItEnds() {
        var servers = ServerCount()
        var period = ServerCount.Period()
        period.from = 600
        period.to = 660
        servers.schedule = [period]
        let minimums = [7.0, 9, 10.5, 11].map { servers.highestMinimum(from: $0 * 3600, to: ($0 + 2.5) * 3600) }
        #expect(minimums == [0, 1, 1, 0])
    }

    @Test(arguments: [(0.0, 0), (21.9, 0), (22, 2), (29.9, 2), (30, 0), (46, 0), (190, 2)])
    func aPeriodMayEndOnTheNextDay(hoursAfterThursday: Double, minimum: Int) {
        var (servers, period) = (ServerCount(), ServerCount.Period())
        (period.days, period.from, period.to, period.min) = ([.thu], 22 * 60, 6 * 60, 2)
        servers.schedule = [period]
        #expect(servers.minimum(at: hoursAfterThursday * 3600) == minimum)
    }

    @Test(arguments: [false, true]) func aSecondCancelledJobInARowIsAFailure(restarts: Bool) throws {
        var cluster = VirtualCluster(min: 1)
        cluster.loadSeconds = 500
        for index in 0..<2 {
            cluster.run(100)
            try #require(cluster.entries.count == index + 1)
            #expect(cluster.planner.memory.backoff.count == 0)
            if restarts { cluster.restart() }
            cluster.entries[index].isOver = true
        }
        cluster.run(100)
        #expect(cluster.planner.memory.backoff.count == 1)
    }
}
