import Base
import Gossip
import Scaling
import ServerProfiles
import Testing

@testable import Backends
@testable import LocalModels

/// A single server whose clock the test sets.
private final class Rig {
    private final class Clock: Sendable { let seconds = Locked(0.0) }

    enum Action: Equatable { case start, stop, stopped, staysInUse, failed }

    let server: SingleServer
    private let clock = Clock()
    private var job = ""
    /// A midnight.
    private static let epoch = 86_400.0 * 20_000

    init(at seconds: Double = 0, _ edit: (inout StartSettings) -> Void = { _ in }) {
        var settings = StartSettings()
        settings.sites = ["other"]
        settings.expectedSeconds = 100
        edit(&settings)
        clock.seconds.withLock { $0 = Self.epoch + seconds }
        server = SingleServer(settings) { [clock] in clock.seconds.withLock { $0 } }
    }

    func set(_ seconds: Double) { clock.seconds.withLock { $0 = Self.epoch + seconds } }

    @discardableResult
    func request(by requester: Requester = .own, at seconds: Double) -> Planner.StartAnswer {
        set(seconds)
        return server.requestStart(by: requester)
    }

    @discardableResult
    func observe(_ state: ModelState, at seconds: Double) -> Observation {
        set(seconds)
        return server.adjust(Observation(state: state))
    }

    @discardableResult
    func poll(_ state: ModelState, at seconds: Double, isBusy: Bool = false, entered: Int = 0, mayStart: Bool = true)
        -> [Action]
    {
        observe(state, at: seconds)
        server.didPoll(isBusy: isBusy, entered: entered, mayStart: mayStart)
        return takeActions()
    }

    /// Polls once a second.
    @discardableResult
    func poll(_ state: ModelState, _ seconds: ClosedRange<Int>, isBusy: Bool = false, entered: Int = 0) -> [Action] {
        seconds.flatMap { poll(state, at: Double($0), isBusy: isBusy, entered: entered) }
    }

    func takeActions() -> [Action] {
        server.takeDirectives().compactMap { directive in
            switch directive {
            case .submit(let found), .cancel(let found):
                job = found.name
                return found.release == nil ? .start : .stop
            case .report(let event, _, _): return [.ended: .stopped, .resumed: .staysInUse, .failed: .failed][event]
            }
        }
    }

    func failLaunch(_ reason: String) {
        _ = takeActions()
        server.apply { $0.onLaunchFailed(job, reason: reason, now: $1) }
    }

    func finishStop() {
        server.apply { planner, now in
            planner.onCancelled(job, now: now)
            return []
        }
    }
}

@Suite struct DirectStartTests {
    @Test func concurrentRequestsShareOneStart() {
        let rig = Rig()
        #expect(rig.request(at: 1) == .starting(seconds: 100))
        #expect(rig.request(by: .guest, at: 31) == .starting(seconds: 70))
        #expect(rig.request(at: 150) == .starting(seconds: 0))
        #expect(rig.takeActions() == [.start])
    }

    @Test func otherSitesUsersNeedPermission() {
        let group = "5ad2c5a6-0000-4000-8000-000000000001"
        let server = Rig { $0.groups = [group] }.server
        func user(_ groups: [String]) -> UserIdentity { UserIdentity(subject: "s", username: "u@x.org", groups: groups) }
        #expect(server.refusal(of: user([group]), from: "third") == "it is not started for users of third")
        #expect(server.refusal(of: user([]), from: "other") == "it is started only for members of certain groups")
        #expect(server.refusal(of: nil, from: "other") != nil && server.refusal(of: user([group]), from: "other") == nil)
    }

    @Test func theDailyBudgetLimitsOtherSites() {
        let rig = Rig {
            $0.nodeHoursPerDay = 5
            $0.nodeHours = 2
        }
        func starts(at seconds: Double, by requester: Requester = .guest) -> Bool {
            rig.request(by: requester, at: seconds)
            rig.observe(.running, at: seconds + 1)
            return rig.takeActions() == [.start]
        }
        #expect([10, 20, 30].map { starts(at: $0) } == [true, true, false])
        #expect(starts(at: 40, by: .own) && starts(at: 86_450))
    }

    /// A crash neither submits a job twice nor refunds node-hours.
    @Test func theStartAndItsCostSurviveARestart() {
        func restarted(_ old: Rig?, at seconds: Double) -> Rig {
            let rig = Rig(at: seconds) {
                $0.nodeHoursPerDay = 2
                $0.walltimeSeconds = 3600
            }
            if let old { rig.server.restore(old.server.record) }
            return rig
        }
        let first = restarted(nil, at: 0)
        first.request(by: .guest, at: 0)
        let again = restarted(first, at: 40)
        #expect(again.request(by: .guest, at: 40) == .starting(seconds: 60) && again.takeActions().isEmpty)
        #expect(again.observe(.running, at: 50).walltimeRemainingSeconds == 3600)
        let later = restarted(again, at: 400)
        #expect(later.observe(.running, at: 400).walltimeRemainingSeconds == 3240)
        later.observe(.stopped, at: 410)
        #expect(later.request(by: .guest, at: 420) == .starting(seconds: 100))
        later.observe(.running, at: 430)
        #expect(
            later.request(by: .guest, at: 440) == .refused("the 2.0 node-hours per day allowed for other sites are spent"))
    }

    /// An operator or the scheduler may start the next job, at an unknown time.
    @Test func walltimeIsForgottenAfterTheJobEnds() {
        let rig = Rig { $0.walltimeSeconds = 3600 }
        rig.request(at: 10)
        #expect(rig.observe(.running, at: 20).walltimeRemainingSeconds == 3600)
        #expect(rig.poll(.stopped, 3700...3720) == [.start], "only the first one")
        #expect(rig.observe(.running, at: 4000).walltimeRemainingSeconds == nil)
    }

    /// A node that was away for ten hours has not seen a start take ten hours.
    @Test func anUnobservedStartDoesNotUpdateTheEstimate() {
        let first = Rig()
        first.request(at: 1000)
        let again = Rig(at: 37_000)
        again.server.restore(first.server.record)
        again.observe(.running, at: 37_001)
        #expect(again.server.offer?.knownSeconds == 100)
    }

    @Test func aStartIsReportedAsStartingUntilTheModelRuns() {
        let rig = Rig()
        #expect(rig.observe(.stopped, at: 1) == Observation(state: .stopped))
        rig.request(at: 10)
        #expect(rig.observe(.stopped, at: 40) == Observation(state: .starting, etaSeconds: 70))
        // The scheduler's state takes precedence.
        let queued = Observation(state: .queued, etaSeconds: 500)
        #expect(rig.server.adjust(queued) == queued)
        #expect(rig.observe(.running, at: 60).state == .running && rig.observe(.stopped, at: 61).state == .stopped)
        #expect(rig.server.offer?.seconds == 50)
    }

    @Test func noEstimateIsReportedUntilOneIsMeasured() {
        let rig = Rig { $0.expectedSeconds = nil }
        #expect(rig.server.offer == StartOffer(sites: ["other"], seconds: 600, isGuess: true))
        #expect(rig.request(at: 10) == .starting(seconds: nil))
        #expect(rig.observe(.stopped, at: 1800) == Observation(state: .starting))
        rig.observe(.running, at: 1805)
        #expect(rig.server.offer == StartOffer(sites: ["other"], seconds: 1795))
    }

    @Test func anOfflineModelWithAStartCommandIsStopped() {
        #expect(Rig().observe(.offline, at: 1).state == .offline)
        #expect(Rig { $0.command = ["start"] }.observe(.offline, at: 1).state == .stopped)
    }

    @Test func aStartThatTimesOutFailsAndBacksOff() {
        let rig = Rig()
        rig.request(at: 10)
        #expect(rig.poll(.stopped, 11...309) == [.start] && rig.poll(.stopped, at: 310) == [.failed])
        #expect(rig.request(at: 312) == .refused("its last start failed: it did not answer 300 s after its start"))
        #expect(rig.observe(.stopped, at: 313).reason == "it did not answer 300 s after its start")
        #expect(rig.request(at: 340) == .starting(seconds: 100))
        rig.failLaunch("no such program")
        #expect(rig.request(at: 399) == .refused("its last start failed: no such program"))
        #expect(rig.request(at: 400) == .starting(seconds: 100))
    }

    @Test(arguments: [nil, ["scancel"]] as [[String]?])
    func aJobThatMayStillWaitIsNotDoubled(stop: [String]?) {
        let rig = Rig {
            $0.command = ["sbatch"]
            $0.stop = stop
        }
        rig.request(at: 1)
        #expect(rig.poll(.offline, 2...400) == [.start, .failed])
        #expect((rig.request(at: 4000) == .starting(seconds: 100)) == (stop != nil))
        #expect((rig.server.problem(of: "m") == nil) == (stop != nil) && rig.server.takeCleanup() == stop)
    }

    @Test func eachStartThatTimesOutDoublesTheNextOnesTime() {
        let rig = Rig {
            $0.command = ["sbatch"]
            $0.stop = ["scancel"]
            $0.isKept = true
        }
        #expect(rig.poll(.offline, 1...900) == [.start, .failed, .start] && rig.poll(.offline, 901...940) == [.failed])
    }
}

/// Automatic starts and releases.
@Suite struct DirectMaintenanceTests {
    private func kept() -> Rig {
        Rig {
            $0.command = ["start"]
            $0.isKept = true
        }
    }

    private func releasing(after seconds: Double = 100, _ edit: (inout StartSettings) -> Void = { _ in }) -> Rig {
        Rig {
            $0.command = ["start"]
            $0.stop = ["stop"]
            $0.idleSeconds = seconds
            edit(&$0)
        }
    }

    @Test func aKeptModelIsStartedWhenFoundStopped() {
        let rig = kept()
        // A busy server may miss a poll.
        #expect(rig.poll(.offline, 1...2).isEmpty && rig.poll(.running, at: 3).isEmpty && rig.poll(.offline, 4...5).isEmpty)
        #expect(rig.poll(.offline, at: 6) == [.start] && rig.poll(.offline, at: 7).isEmpty)
        rig.request(at: 8)
        #expect(rig.poll(.running, at: 30).isEmpty && rig.server.counts.starts == 1)
        #expect(rig.poll(.stopped, 90_000...90_001).isEmpty && rig.poll(.stopped, at: 90_002) == [.start])
    }

    @Test func aPinOverridesKeep() {
        let rig = kept()
        rig.server.pin(false)
        #expect(rig.poll(.offline, 1...20).isEmpty && rig.server.offer?.isKept == false && rig.server.record.pinned == false)
        rig.server.pin(true)
        #expect(rig.poll(.offline, at: 21) == [.start])
    }

    @Test(arguments: [ModelState.starting, .queued, .failed, .maintenance, .unknown])
    func onlyAStoppedModelIsStarted(state: ModelState) { #expect(kept().poll(state, 1...20).isEmpty) }

    @Test func aKeptModelWaitsWhileTheNodeIsDrained() {
        let rig = kept()
        for second in 1...10 { #expect(rig.poll(.stopped, at: Double(second), mayStart: false).isEmpty) }
        #expect(rig.poll(.stopped, at: 11) == [.start])
    }

    @Test func aKeptModelBacksOffLongerAfterEachFailure() {
        let rig = kept()
        var starts: [Int] = []
        for second in 1...1100 where rig.poll(.stopped, at: Double(second)).contains(.start) {
            starts.append(second)
            rig.failLaunch("no node")
        }
        #expect(zip(starts.dropFirst(), starts).map { $0 - $1 } == [30, 60, 120, 240, 300, 300])
    }

    @Test func anIdleModelIsReleasedAndABusyOneIsNot() {
        let rig = releasing()
        #expect(rig.poll(.running, 1...500, isBusy: true).isEmpty && rig.poll(.running, 501...549).isEmpty)
        #expect(rig.poll(.running, 550...649, entered: 1).isEmpty && rig.poll(.running, at: 650, entered: 1) == [.stop])
    }

    @Test func aModelIsNotReleasedIfItIsKeptOrHasNoIdleTime() {
        #expect(releasing { $0.isKept = true }.poll(.running, 1...1000).isEmpty)
        let rig = releasing {
            $0.idleSeconds = nil
            $0.isKept = true
        }
        rig.poll(.stopped, 1...3)
        rig.server.pin(false)
        #expect(rig.poll(.stopped, 4...50).isEmpty && rig.poll(.running, 51...9000).isEmpty)
    }

    /// Even with a short `idleSeconds`, the requests that waited for it need time to arrive.
    @Test func aNewModelGetsAGracePeriod() {
        let rig = releasing(after: 1)
        #expect(rig.poll(.running, 10...38).isEmpty && rig.poll(.running, at: 38.5, entered: 1).isEmpty)
        #expect(rig.poll(.running, at: 39.5, entered: 1) == [.stop])
    }

    @Test func aReleasedModelIsStoppedAtOnceAndStaysStopped() {
        let rig = releasing()
        let released = Observation(state: .stopped, reason: "released: no request for 100 s")
        #expect(rig.poll(.running, 1...102) == [.stop] && rig.observe(.running, at: 103) == released)
        // The program has not ended yet.
        #expect(rig.poll(.offline, 104...150).isEmpty)
        rig.finishStop()
        #expect(rig.poll(.offline, 151...400) == [.stopped] && rig.observe(.offline, at: 401) == released)
        #expect(rig.server.counts == (starts: 0, releases: 1) && rig.server.takeCleanup() == nil)
        rig.request(at: 402)
        #expect(rig.takeActions() == [.start] && rig.observe(.offline, at: 403).reason == nil)
    }

    @Test func aRequestDuringAStopRestartsTheModelAfterIt() {
        let rig = releasing { $0.nodeHoursPerDay = 1 }
        #expect(rig.poll(.running, 1...102) == [.stop])
        for _ in 1...2 { #expect(rig.request(by: .guest, at: 103) == .starting(seconds: 100), "it is paid for once") }
        #expect(rig.observe(.running, at: 104).state == .starting && rig.poll(.running, 105...110).isEmpty)
        rig.finishStop()
        #expect(rig.poll(.offline, at: 111) == [.stopped, .start] && rig.observe(.offline, at: 112).state == .starting)
    }

    @Test func aFailedStopIsRetriedLater() {
        let rig = releasing(after: 10)
        #expect(rig.poll(.running, 1...31) == [.stop])
        rig.server.apply { $0.onStopFailed("no", now: $1) }
        #expect(rig.observe(.running, at: 32).state == .running)
        #expect(rig.poll(.running, 33...90) == [.staysInUse] && rig.poll(.running, at: 91) == [.stop])
        // A scheduler has its time to end a job, but not for ever.
        rig.finishStop()
        #expect(rig.poll(.running, 92...391).isEmpty && rig.poll(.running, 392...400) == [.staysInUse])
    }
}
