import Gossip
import Testing

@testable import Routing

@Suite struct StarterTests {
    private func starter(_ edit: (inout Starter.Settings) -> Void = { _ in }) -> Starter {
        var settings = Starter.Settings()
        settings.sites = ["other"]
        settings.expectedSeconds = 100
        edit(&settings)
        return Starter(settings)
    }

    private func at(_ seconds: Double) -> UInt64 { UInt64(seconds * 1e9) }

    private func requestStart(
        _ starter: Starter, from site: String? = nil, _ user: UserIdentity? = nil, at seconds: Double = 1, day: UInt64 = 1
    ) -> Starter.StartResult {
        starter.requestStart(from: site, user, now: at(seconds), wallSeconds: day * 86_400)
    }

    @Test func concurrentRequestsShareOneStart() {
        let starter = starter()
        #expect(requestStart(starter) == .begin(seconds: 100))
        #expect(requestStart(starter, from: "other", at: 31) == .inProgress(seconds: 70))
        #expect(requestStart(starter, at: 150) == .inProgress(seconds: 0))
    }

    @Test func onlyOtherSitesUsersNeedPermission() {
        let group = "5ad2c5a6-0000-4000-8000-000000000001"
        let starter = starter { $0.groups = [group] }
        func user(_ groups: [String]) -> UserIdentity { UserIdentity(subject: "s", username: "u@x.org", groups: groups) }
        #expect(requestStart(starter, from: "third", user([group])) == .refused("it is not started for users of third"))
        #expect(
            requestStart(starter, from: "other", user([])) == .refused("it is started only for members of certain groups"))
        #expect(requestStart(starter, from: "other") == .refused("it is started only for members of certain groups"))
        #expect(requestStart(starter, from: "other", user([group])) == .begin(seconds: 100))
        let closed = self.starter { $0.sites = [] }
        #expect(requestStart(closed, from: "other") != .begin(seconds: 100))
        #expect(requestStart(closed) == .begin(seconds: 100))
    }

    @Test func theDailyBudgetLimitsOtherSites() {
        let starter = starter {
            $0.nodeHoursPerDay = 5
            $0.nodeHours = 2
        }
        func run(at seconds: Double, day: UInt64, from site: String? = "other") -> Bool {
            let result = requestStart(starter, from: site, at: seconds, day: day)
            _ = starter.adjust(Observation(state: .running), now: at(seconds + 1))
            if case .begin = result { return true }
            return false
        }
        #expect(run(at: 10, day: 1) && run(at: 20, day: 1) && !run(at: 30, day: 1))
        #expect(run(at: 40, day: 1, from: nil), "what its own users spend is another's to limit")
        #expect(run(at: 50, day: 2))
    }

    /// A crash neither submits a job twice nor refunds node-hours.
    @Test func theStartAndItsCostSurviveARestart() {
        func makeStarter() -> Starter {
            starter {
                $0.nodeHoursPerDay = 2
                $0.walltimeSeconds = 3600
            }
        }
        let first = makeStarter()
        #expect(requestStart(first, from: "other", at: 1000, day: 5) == .begin(seconds: 100))
        let saved = first.persistedState(now: at(1010), wallSeconds: 5 * 86_400 + 10)
        #expect(saved.startedAt == 5 * 86_400 && saved.spent == 1 && saved.day == 5)
        let again = makeStarter()
        again.restore(saved, now: at(50), wallSeconds: 5 * 86_400 + 40)
        #expect(requestStart(again, from: "other", at: 50, day: 5) == .inProgress(seconds: 60))
        // It runs; a later start would be the second of the two node-hours, and a third is refused.
        #expect(again.adjust(Observation(state: .running), now: at(60)).walltimeRemainingSeconds == 3600)
        let later = makeStarter()
        later.restore(
            again.persistedState(now: at(360), wallSeconds: 5 * 86_400 + 350), now: at(1005), wallSeconds: 5 * 86_400 + 400)
        #expect(later.adjust(Observation(state: .running), now: at(1005)).walltimeRemainingSeconds == 3240)
        _ = later.adjust(Observation(state: .stopped), now: at(1010))
        #expect(requestStart(later, from: "other", at: 1020, day: 5) == .begin(seconds: 100))
        _ = later.adjust(Observation(state: .running), now: at(1030))
        #expect(requestStart(later, from: "other", at: 1040, day: 5) != .begin(seconds: 100))
    }

    /// An operator or the scheduler may start the next job, at an unknown time.
    @Test func walltimeIsForgottenAfterTheJobEnds() {
        let starter = starter { $0.walltimeSeconds = 3600 }
        _ = requestStart(starter, from: nil, at: 10)
        #expect(starter.adjust(Observation(state: .running), now: at(20)).walltimeRemainingSeconds == 3600)
        let stopped = Starter.Poll(raw: .stopped, state: .stopped, isBusy: false, entered: 0, mayStart: true)
        for second in 0..<Starter.stoppedPolls {
            _ = starter.maintenanceAction(after: stopped, now: at(3700 + Double(second)))
        }
        #expect(starter.adjust(Observation(state: .running), now: at(4000)).walltimeRemainingSeconds == nil)
    }

    /// A node that was away for ten hours has not seen a start take ten hours.
    @Test func anUnobservedStartDoesNotUpdateTheEstimate() {
        let first = starter()
        _ = requestStart(first, from: nil, at: 1000)
        let again = starter()
        again.restore(first.persistedState(now: at(1010), wallSeconds: 10_000), now: at(50_000), wallSeconds: 46_000)
        _ = again.adjust(Observation(state: .running), now: at(50_001))
        #expect(again.offer.knownSeconds == 100)
    }

    @Test func concurrentStartsForOtherSitesAreLimited() {
        let others = RemoteStartLimiter(limit: 2)
        #expect(["a", "b", "a", "c"].map(others.begin) == [.begun, .begun, .inProgress, .tooMany])
        others.end("a")
        #expect(["c", "a"].map(others.begin) == [.begun, .tooMany])
    }

    @Test func aPinKeepsTheModelRunning() {
        let starter = starter()
        #expect(!starter.isKept && !starter.offer.isKept)
        starter.pin(true)
        #expect(starter.isKept && starter.offer.isKept && starter.persistedState(now: 1, wallSeconds: 1).pinned == true)
        starter.pin(false)
        #expect(!starter.isKept)
    }

    @Test func aStartIsReportedAsStartingUntilTheModelRuns() {
        let starter = starter()
        let stopped = Observation(state: .stopped)
        #expect(starter.adjust(stopped, now: at(1)) == stopped)
        _ = requestStart(starter, at: 10)
        var adjusted = starter.adjust(stopped, now: at(40))
        #expect(adjusted.state == .starting && adjusted.etaSeconds == 70)
        // The scheduler's state takes precedence.
        adjusted = starter.adjust(Observation(state: .queued, etaSeconds: 500), now: at(41))
        #expect(adjusted.state == .queued && adjusted.etaSeconds == 500)
        #expect(starter.adjust(Observation(state: .running), now: at(60)).state == .running)
        #expect(starter.adjust(stopped, now: at(61)).state == .stopped)
        // It took 50 s: the next is expected to take less than 100.
        #expect(starter.offer.seconds == 85)
    }

    @Test func noEstimateIsReportedUntilOneIsMeasured() {
        let starter = starter { $0.expectedSeconds = nil }
        #expect(starter.offer == StartOffer(sites: ["other"], seconds: 600, isGuess: true))
        #expect(
            requestStart(starter, at: 10) == .begin(seconds: nil)
                && requestStart(starter, at: 20) == .inProgress(seconds: nil))
        let adjusted = starter.adjust(Observation(state: .stopped), now: at(30))
        #expect(adjusted.state == .starting && adjusted.etaSeconds == nil)
        #expect(starter.adjust(Observation(state: .stopped), now: at(1800)).state == .starting)
        _ = starter.adjust(Observation(state: .running), now: at(1805))
        #expect(starter.offer == StartOffer(sites: ["other"], seconds: 1795))
    }

    @Test func anOfflineModelWithAStartCommandIsStopped() {
        #expect(starter().adjust(Observation(state: .offline), now: at(1)).state == .offline)
        let started = starter { $0.command = ["start"] }
        #expect(started.adjust(Observation(state: .offline), now: at(1)).state == .stopped)
    }

    @Test func aStartThatTimesOutFailsAndBacksOff() {
        let starter = starter()
        _ = requestStart(starter, at: 10)
        #expect(starter.adjust(Observation(state: .stopped), now: at(309)).state == .starting)
        #expect(starter.adjust(Observation(state: .stopped), now: at(311)).state == .stopped)
        #expect(requestStart(starter, at: 312) == .refused("its last start failed: it did not answer 301 s after its start"))
        #expect(
            starter.adjust(Observation(state: .stopped), now: at(313)).reason == "it did not answer 301 s after its start")
        #expect(requestStart(starter, at: 372) == .begin(seconds: 100))
        starter.failed("no such program", now: at(373))
        #expect(requestStart(starter, at: 374) == .refused("its last start failed: no such program"))
        #expect(requestStart(starter, at: 434) == .begin(seconds: 100))
    }
}

struct AbandonedStartTests {
    @Test(arguments: [nil, ["scancel"]] as [[String]?])
    func aJobThatMayStillWaitIsNotDoubled(stop: [String]?) {
        var settings = Starter.Settings()
        (settings.command, settings.stop, settings.expectedSeconds) = (["sbatch"], stop, 100)
        let starter = Starter(settings)
        let second: UInt64 = 1_000_000_000
        _ = starter.requestStart(from: nil, nil, now: second, wallSeconds: 0)
        #expect(starter.adjust(Observation(state: .offline), now: 400 * second).state == .stopped)
        let again = starter.requestStart(from: nil, nil, now: 4000 * second, wallSeconds: 0)
        #expect((again == .begin(seconds: 100)) == (stop != nil))
        #expect(starter.takeLeftover())
    }
}
