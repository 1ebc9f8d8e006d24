import Testing

@testable import Scaling

struct AllocationTests {
    private let now = 1_800_000_000.0

    private func allocation(gpus: Int, _ tenants: [Tenant]) -> Allocation {
        let job = Job(name: "j", submittedAt: now, reason: "", recipe: "", visibleAt: now)
        let run = Job.Run(number: 1, startedAt: now, hosts: "", clock: RunClock(counter: 0, listedAt: now))
        var allocation = Allocation(job, run, inventory: nil, declaredGPUs: gpus)
        allocation.tenants = tenants
        return allocation
    }

    private func tenant(_ name: String, on gpus: [Int], share: Int = 1000, _ change: (inout Tenant) -> Void = { _ in })
        -> Tenant
    {
        var tenant = Tenant(name: name, model: name, gpus: gpus, share: share)
        change(&tenant)
        return tenant
    }

    private func waiter(_ gpus: Double, _ priority: Waiter.Priority = .own) -> Waiter {
        Waiter(model: "new", need: GPUNeed(gpus: gpus), priority: priority)
    }

    @Test func aShareGoesToTheFullestGPUWithRoom() {
        let gpus = allocation(gpus: 3, [tenant("a", on: [1], share: 500), tenant("b", on: [2], share: 900)])
        #expect(gpus.vacancy(for: waiter(0.5), now: now)?.gpus == [1])
        #expect(gpus.vacancy(for: waiter(0.1), now: now)?.gpus == [2])
    }

    @Test func onlyAsManyTenantsGoAsAreNeeded() {
        let small = tenant("small", on: [0], share: 100)
        let large = tenant("large", on: [0], share: 900) { $0.value = 1 }
        #expect(allocation(gpus: 1, [small, large]).vacancy(for: waiter(0.5), now: now)?.victims == [1])
        let wide = tenant("wide", on: [0, 2]) { $0.value = 3 }
        let gpus = allocation(gpus: 3, [wide, tenant("other", on: [1]) { $0.value = 4 }])
        #expect(gpus.vacancy(for: waiter(2), now: now)?.victims == [0])
    }

    @Test func freeGPUsAreKeptForALargeModelThatWaits() throws {
        var gpus = allocation(gpus: 2, [tenant("busy", on: [0]) { $0.turnSeconds = 60 }])
        let vacancy = try #require(gpus.vacancy(for: waiter(2), now: now))
        #expect(!vacancy.isFree && vacancy.turnSeconds == 60)
        gpus.reserve(vacancy, for: waiter(2))
        #expect(gpus.vacancy(for: waiter(0.25), now: now) == nil)
    }

    @Test func pinnedSharesStayTogetherEvenIfAnotherMustGo() {
        let pinned = tenant("pinned", on: [0], share: 500) { $0.isPinned = true }
        let vacancy = allocation(gpus: 2, [pinned, tenant("other", on: [0], share: 500)]).vacancy(
            for: waiter(0.5, .pinned), now: now)
        #expect(vacancy?.gpus == [0] && vacancy?.victims == [1])
    }

    @Test(arguments: [([4.0, 4], 1), ([8, 0.01], 2), ([0.34, 0.33, 0.33, 7], 1), ([5, 5, 3, 3], 2), ([], 0)])
    func serversArePackedIntoJobs(sizes: [Double], jobs: Int) {
        #expect(GPUNeed.jobs(for: sizes.map(GPUNeed.init), gpusPerJob: 8) == jobs)
    }
}

struct SpareJobsTests {
    @Test func aJobThatWasJustNeededOutlastsOneThatWasSpareBefore() {
        var jobs = SpareJobs()
        jobs.note(needed: 1, of: 2, now: 0)
        jobs.note(needed: 0, of: 2, now: 48)
        #expect(jobs.countToKeep(now: 59) == nil)
        #expect(jobs.countToKeep(now: 60) == 1)
        jobs.note(needed: 0, of: 1, now: 64)
        #expect(jobs.countToKeep(now: 107) == nil)
        #expect(jobs.countToKeep(now: 108) == 0)
    }

    @Test func jobsThatBecameSpareTogetherGoTogether() {
        var jobs = SpareJobs()
        jobs.note(needed: 1, of: 4, now: 0)
        #expect(jobs.countToKeep(now: 60) == 1)
    }

    @Test func aJobThatIsNeededForAMomentBeginsAgain() {
        var jobs = SpareJobs()
        jobs.note(needed: 1, of: 3, now: 0)
        jobs.note(needed: 2, of: 3, now: 30)
        jobs.note(needed: 1, of: 3, now: 34)
        #expect(jobs.countToKeep(now: 60) == 2)
        #expect(jobs.countToKeep(now: 94) == 1)
    }
}

struct EmptyJobTests {
    private func runningJob() -> VirtualCluster {
        var cluster = VirtualCluster()
        cluster.requests = 1
        cluster.run(200)
        return cluster
    }

    /// A model whose server has just failed, for this many times in a row.
    private func model(failures: Int, now: Double) -> Planner {
        var settings = Planner.Settings()
        settings.tenancy = Planner.Tenancy(sharedJob: "shared", need: GPUNeed(gpus: 1), command: nil)
        var model = Planner(settings, Planner.Memory(prefix: "model-"), now: now)
        model.memory.backoff.count = failures - 1
        model.memory.backoff.record(JobFailures.Failure(stage: .service, cause: "ended", at: now))
        return model
    }

    /// Nil if the job is still wanted after an hour.
    private func secondsUntilRelease(of cluster: VirtualCluster, models: [Planner]) -> Int? {
        var placement = Placement(gpus: 4)
        return (0...3600).first { second in
            let now = cluster.now + Double(second)
            let claims = models.compactMap { $0.claim(of: "model", on: "shared", now: now) }
            _ = placement.plan(claims, jobs: cluster.planner, inventories: [:], now: now)
            return placement.demand.count == 0
        }
    }

    @Test(arguments: [(1, 30), (3, 120), (4, 240)])
    func aJobOutlastsAShortPauseByAMinute(failures: Int, pauseSeconds: Int) {
        let cluster = runningJob()
        let models = [model(failures: failures, now: cluster.now)]
        #expect(secondsUntilRelease(of: cluster, models: models) == pauseSeconds + 60)
    }

    @Test func aModelThatKeepsFailingHoldsNoJob() {
        let cluster = runningJob()
        #expect(secondsUntilRelease(of: cluster, models: [model(failures: 5, now: cluster.now)]) == 60)
    }

    @Test func aPauseCallsForNoNewJob() {
        var cluster = VirtualCluster()
        cluster.requests = 1
        cluster.run(5)
        #expect(cluster.planner.memory.demanded == 1)
        #expect(secondsUntilRelease(of: cluster, models: [model(failures: 3, now: cluster.now)]) == 0)
    }
}

struct ServerRoomTests {
    /// A server with room for one, which has taken 10 s to load `a`, and runs a request for it since.
    private func busyRoom(capacity: Int? = 1) -> ServerRoom {
        var room = ServerRoom()
        room.onPoll(loaded: [], capacity: capacity, beganAt: 0, now: 0)
        _ = room.onAsk(for: "a", by: .own, now: 0)
        _ = room.nextStep(toLoad: "a", now: 0)
        room.endLoad(of: "a", hasSucceeded: true, now: 10)
        _ = room.beginRequest(for: "a", by: .own, now: 11)
        return room
    }

    @Test func aBusyModelHasItsTurnAndThenFinishesItsRequests() {
        var room = busyRoom()
        _ = room.onAsk(for: "b", by: .own, now: 12)
        #expect(room.nextStep(toLoad: "b", now: 29) == .wait && room.isOpen("a"))
        #expect(room.nextStep(toLoad: "b", now: 30) == .wait && !room.isOpen("a"))
        #expect(room.nextStep(toLoad: "b", now: 200) == .wait)
        room.endRequest(for: "a", now: 201)
        #expect(room.nextStep(toLoad: "b", now: 201) == .load(replacing: ["a"]))
    }

    @Test(arguments: [true, false]) func itLearnsWhetherTwoFit(doBothFit: Bool) {
        var room = busyRoom(capacity: nil)
        _ = room.onAsk(for: "b", by: .own, now: 30)
        #expect(room.nextStep(toLoad: "b", now: 30) == .wait)
        #expect(room.nextStep(toLoad: "b", now: 40) == .load(replacing: ["a"]))
        room.endLoad(of: "b", hasSucceeded: true, now: 41)
        room.onPoll(loaded: doBothFit ? ["a", "b"] : ["b"], capacity: nil, beganAt: 42, now: 42)
        #expect(room.isOpen("a") == doBothFit && room.isOpen("b"))
    }

    @Test func aModelThatItsServerDropsAtOnceStaysOpenForThoseWhoWaited() {
        var room = busyRoom()
        room.endRequest(for: "a", now: 12)
        room.onPoll(loaded: [], capacity: 1, beganAt: 19, now: 21)
        #expect(room.isOpen("a"))
        room.onPoll(loaded: [], capacity: 1, beganAt: 21, now: 21)
        #expect(!room.isOpen("a"))
    }

    @Test(arguments: [1, nil] as [Int?]) func aLoadThatHangsMakesRoom(capacity: Int?) {
        var room = ServerRoom()
        room.onPoll(loaded: [], capacity: capacity, beganAt: 0, now: 0)
        #expect(room.nextStep(toLoad: "hangs", now: 0) == .load(replacing: []))
        #expect(room.nextStep(toLoad: "b", now: 299) == .wait)
        #expect(room.nextStep(toLoad: "b", now: 300) == .load(replacing: ["hangs"]))
    }

    @Test(arguments: [false, true]) func aLoadThatWasGivenUpGetsMoreTime(anotherWaits: Bool) {
        var room = ServerRoom()
        #expect(room.hungLoadSeconds(of: "slow") == 300)
        #expect(room.nextStep(toLoad: "slow", now: 0) == .load(replacing: []))
        if anotherWaits { #expect(room.nextStep(toLoad: "b", now: 300) == .load(replacing: ["slow"])) }
        room.endLoad(of: "slow", hasSucceeded: false, now: 300)
        #expect(room.hungLoadSeconds(of: "slow") == 900)
    }

    @Test func askingAgainDoesNotProlongALoadThatHangs() {
        var room = ServerRoom()
        room.onPoll(loaded: [], capacity: 1, beganAt: 0, now: 0)
        for now in [0.0, 200] { #expect(room.nextStep(toLoad: "hangs", now: now) == .load(replacing: [])) }
        #expect(room.nextStep(toLoad: "b", now: 300) == .load(replacing: ["hangs"]))
    }

    @Test func aGuestWaitsForTheNextTurnThatAnOwnerAsksFor() {
        var room = busyRoom()
        room.endRequest(for: "a", now: 12)
        _ = room.onAsk(for: "b", by: .own, now: 30)
        #expect(room.nextStep(toLoad: "b", now: 30) == .load(replacing: ["a"]))
        room.endLoad(of: "b", hasSucceeded: true, now: 31)
        #expect(room.onAsk(for: "a", by: .guest, now: 100) == nil)
        #expect(room.nextStep(toLoad: "a", now: 100) == .wait && room.isOpen("b"))
        _ = room.onAsk(for: "a", by: .own, now: 101)
        #expect(room.nextStep(toLoad: "a", now: 101) == .load(replacing: ["b"]))
    }

    @Test(arguments: [Requester.guest, .batch]) func othersEvictNothingThatOwnersUse(requester: Requester) {
        var room = busyRoom()
        room.endRequest(for: "a", now: 12)
        #expect(room.onAsk(for: "b", by: requester, now: 300) != nil)
        #expect(room.onAsk(for: "b", by: requester, now: 320) == nil)
        room.setPinned(true, "a")
        #expect(room.onAsk(for: "b", by: .own, now: 320)?.hasSuffix("pinned") == true)
    }
}
