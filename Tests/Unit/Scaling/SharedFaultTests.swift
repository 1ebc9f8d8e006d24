import Testing

@testable import Scaling

struct FaultyGPUTests {
    @Test(arguments: [0.25, 1, 2]) func aFailedStartIsFollowedAtOnceByOneOnOtherGPUs(size: Double) {
        var host = VirtualHost(["a": size])
        host.faultyGPUs = [0]
        host.ask("a", patienceSeconds: 20)
        #expect(host.isServed("a") && host.gpus(of: "a").count == 2 && host.leftOut == [])
    }

    @Test(arguments: 0..<4) func aModelOfThreeFindsTheSoundOnes(faulty: Int) {
        var host = VirtualHost(["a": 3])
        host.faultyGPUs = [faulty]
        host.ask("a")
        #expect(host.isServed("a"))
    }

    @Test(arguments: [[0, 2], [0, 3], [1, 2], [1, 3]] as [Set<Int>]) func aModelOfTwoFindsTheOnlySoundPair(faulty: Set<Int>)
    {
        var host = VirtualHost(["a": 2])
        host.faultyGPUs = faulty
        host.ask("a", patienceSeconds: 300)
        #expect(host.isServed("a"))
    }

    @Test func aFreeGPUThatHasFailedDoesNotSpareAnIdleModel() {
        var host = VirtualHost(gpus: 2, ["idle": 1, "a": 1])
        host.faultyGPUs = [1]
        host.ask("idle")
        host.ask("a")
        #expect(host.gpus(of: "a") == [[1], [0]])
    }

    @Test(arguments: [true, false]) func aGPUIsLeftOutAndTriedAgainLater(isRepaired: Bool) {
        var host = VirtualHost(["a": 1, "b": 1, "c": 1, "d": 1])
        host.faultyGPUs = [0]
        for model in ["a", "b", "c"] { host.ask(model) }
        #expect(host.leftOut == [0] && host.gpus(of: "c") == [[3]] && !host.isReplaced)
        if isRepaired { host.faultyGPUs = [] }
        host.run(1800)
        host.ask("d")
        #expect(host.isServed("d") && host.gpus(of: "d").first == [0])
        #expect(host.leftOut == (isRepaired ? [] : [0]))
    }

    @Test func onlyTheGPUIsBlamedThatExplainsAllFailures() {
        var host = VirtualHost(["all": 4, "two": 2, "one": 1])
        host.faultyGPUs = [0]
        for model in ["all", "two", "one"] { host.ask(model, patienceSeconds: 20) }
        #expect(host.leftOut == [0])
    }

    @Test func modelsThatFailEverywhereCondemnNothingAndEvictNobody() {
        var host = VirtualHost(["sound": 1, "a": 1, "b": 1])
        host.brokenModels = ["a", "b"]
        host.ask("sound")
        host.asked = ["a", "b", "sound"]
        for _ in 0..<1000 {
            host.run(1)
            #expect(host.leftOut == [] && !host.isReplaced)
        }
        #expect(host.gpus(of: "sound") == [[0]] && host.gpus(of: "a").count < 10)
    }

    @Test(arguments: [2, 4], [20, 200]) func anOutageThatPassesCondemnsNothing(gpus: Int, seconds: Int) {
        var host = VirtualHost(gpus: gpus, ["a": 0.5, "b": 0.5])
        host.brokenModels = ["a", "b"]
        host.asked = ["a", "b"]
        host.run(seconds)
        host.brokenModels = []
        host.run(300)
        #expect(host.isServed("a") && host.isServed("b") && host.leftOut == [])
    }

    @Test func aJobWithOneSoundGPUServesInTurnsAndIsReplaced() {
        var host = VirtualHost(["a": 1, "b": 1])
        host.faultyGPUs = [0, 1, 2]
        host.ask("a", patienceSeconds: 100)
        host.ask("b", patienceSeconds: 100)
        #expect(host.isServed("b") && host.leftOut == [0, 1, 2])
        host.ask("a", patienceSeconds: 2)
        #expect(host.isReplaced)
    }

    @Test func aHostOnWhichNoModelStartsIsReplaced() {
        var host = VirtualHost(["a": 1, "b": 1])
        host.faultyGPUs = [0, 1, 2, 3]
        host.asked = ["a", "b"]
        host.run(60)
        #expect(host.isReplaced && host.leftOut == [])
    }

    @Test func aGPUThatFailsItsCheckGetsNoServer() {
        var host = VirtualHost(["a": 1, "all": 4])
        host.inventory.names = ["4", "5", "6", "7"]
        host.inventory.faulty = [0: "ECC error", 99: "no such GPU"]
        host.ask("a")
        #expect(host.gpus(of: "a") == [[1]] && !host.isReplaced)
        #expect(host.placement.problems.map(\.text) == ["job 0 on gpu0 leaves out GPU 4 (its check has failed: ECC error)"])
        host.ask("all", patienceSeconds: 5)
        #expect(host.isReplaced && host.isServed("a"))
    }

    @Test(arguments: [true, false]) func aDefectDuringAnOutageCountsOnlyIfItLasts(lasts: Bool) {
        var cluster = VirtualCluster(min: 1, max: 1)
        cluster.run(200)
        cluster.isSchedulerUp = false
        cluster.run(60)
        var demand = JobDemand()
        demand.count = 1
        demand.defects[cluster.live[0].name] = "fails to start a"
        cluster.jobDemand = demand
        cluster.run(60)
        if !lasts { cluster.jobDemand?.defects = [:] }
        cluster.isSchedulerUp = true
        cluster.run(60)
        #expect(cluster.entries.count == (lasts ? 2 : 1))
    }

    @Test func theHistoryOfAModelIsLimited() {
        var history = GPUHistory()
        for run in 1...100 as ClosedRange<UInt64> {
            var server = Job(name: "s", submittedAt: 0, reason: "", recipe: "", visibleAt: 0)
            server.assignment = GPUAssignment(job: "j", run: run, gpus: [0], share: 1000, since: 0, jobSeconds: 0)
            history.add(.failed, of: server, now: 0)
        }
        #expect(history.entries.map(\.run) == Array(85...100))
    }
}

struct EndingJobTests {
    @Test func aJobIsStillWantedWhileItsModelsWaitForTheCauseOfItsEnd() {
        var host = VirtualHost(["a": 1])
        host.ask("a")
        host.signalJob()
        host.run(3)
        #expect(!host.isServed("a"))
        #expect(host.placement.demand.count == 1)
    }
}

struct SlowLoadTests {
    @Test func aLoadThatNobodyWaitsForMakesRoomAndGetsMoreTimeUntilItFinishes() {
        var host = VirtualHost(["large": 4, "small": 1])
        host.loadSeconds["large"] = 250
        var waits: [Int] = []
        for _ in 0..<3 {
            host.ask("large", patienceSeconds: 5)
            waits.append(host.ask("small", patienceSeconds: 1000) ?? 0)
            host.run(60)
        }
        #expect((75...95).contains(waits[0]) && (150...180).contains(waits[1]))
        #expect(host.planners["large"]?.memory.loadSeconds.typical == 251)
    }

    @Test func aLoadThatSomebodyWaitsForFinishesAndOthersReadThatItIsLate() {
        var host = VirtualHost(["large": 4, "small": 1])
        host.loadSeconds["large"] = 900
        host.asked = ["large", "small"]
        host.run(100)
        #expect(host.status(of: "small")?.etaSeconds == 0 && host.placement.problems.map(\.kind) == [.loading])
        host.run(810)
        #expect(host.isServed("large") && host.gpus(of: "large").count == 1)
    }

    @Test(arguments: [(1, 12.0), (2, 0)]) func sharesLoadOneAfterAnotherUnlessAGPUIsEmpty(gpus: Int, gapSeconds: Double) {
        var host = VirtualHost(gpus: gpus, ["a": 0.4, "b": 0.4])
        host.asked = ["a", "b"]
        host.run(40)
        #expect(abs(host.starts[1].at - host.starts[0].at - gapSeconds) <= 1)
    }

    @Test(arguments: 0..<10) func aLoadIsMeasuredRightWhileItsJobsClockIsSetBack(phaseOfListings: Int) throws {
        var host = VirtualHost(["a": 1])
        host.run(phaseOfListings)
        host.loadSeconds["a"] = 100
        host.overestimateJob(by: 600)
        host.ask("a", patienceSeconds: 200)
        let measured = try #require(host.planners["a"]?.memory.loadSeconds.typical)
        #expect(abs(measured - 100) <= 2)
    }

    @Test func aLoadDoesNotAgeWhileItsJobMayBeSuspended() {
        var host = VirtualHost(["a": 1])
        host.loadSeconds["a"] = 2100
        host.ask("a", patienceSeconds: 50)
        host.loseTouch(for: 2000)
        #expect(host.ask("a", patienceSeconds: 100) != nil)
        #expect(host.starts.count == 1)
    }

    @Test func aHungLoadThatIsAwaitedLetsItsNeighboursLoadAfterFiveMinutes() {
        var host = VirtualHost(gpus: 1, ["a": 0.4, "b": 0.4])
        host.loadSeconds["a"] = .infinity
        host.asked = ["a"]
        let seconds = host.ask("b", patienceSeconds: 400)
        #expect((300...320).contains(seconds ?? 0))
    }

    @Test func aWaiterLearnsThatABusyModelWillUseItsWholeTurn() throws {
        var host = VirtualHost(gpus: 1, ["a": 1, "b": 1])
        host.loadSeconds = ["a": 200, "b": 20]
        host.ask("a", patienceSeconds: 300)
        host.asked = ["a", "b"]
        host.run(40)
        let estimate = try #require(host.status(of: "b")?.etaSeconds)
        let seconds = host.ask("b", patienceSeconds: 600)
        #expect(abs(Double(seconds ?? 0) - estimate) < 10)
    }
}
