import Gossip
import Testing

@testable import Routing

/// Automatic starts and releases.
@Suite struct StarterMaintenanceTests {
    private func starter(_ edit: (inout Starter.Settings) -> Void) -> Starter {
        var settings = Starter.Settings()
        settings.command = ["start"]
        edit(&settings)
        return Starter(settings)
    }

    private static func releases(_ settings: inout Starter.Settings) {
        settings.stop = ["stop"]
        settings.idleSeconds = 100
    }

    private func at(_ seconds: Double) -> UInt64 { UInt64(seconds * 1e9) }

    /// Polls the model as `LocalModel.runMaintenance` does.
    private func poll(
        _ starter: Starter, _ raw: ModelState, at seconds: Double, busy: Bool = false, entered: Int = 0,
        mayStart: Bool = true
    ) -> Starter.MaintenanceAction {
        let adjusted = starter.adjust(Observation(state: raw), now: at(seconds))
        return starter.maintenanceAction(
            after: Starter.Poll(raw: raw, state: adjusted.state, isBusy: busy, entered: entered, mayStart: mayStart),
            now: at(seconds))
    }

    @Test func aPinnedModelIsStartedWhenFoundStopped() {
        let starter = starter { $0.isKept = true }
        #expect(starter.offer.isKept)
        // A busy server may miss a poll.
        #expect(poll(starter, .offline, at: 1) == .none && poll(starter, .offline, at: 2) == .none)
        #expect(poll(starter, .running, at: 3) == .none)
        #expect(poll(starter, .offline, at: 4) == .none && poll(starter, .offline, at: 5) == .none)
        #expect(poll(starter, .offline, at: 6) == .start)
        #expect(poll(starter, .offline, at: 7) == .none)
        // A request joins the start in progress.
        #expect(starter.requestStart(from: nil, nil, now: at(8), wallSeconds: 0) == .inProgress(seconds: nil))
        #expect(poll(starter, .running, at: 30) == .none)
        #expect(starter.counts.starts == 1)
        // It ended, as jobs do.
        #expect(poll(starter, .stopped, at: 90_000) == .none && poll(starter, .stopped, at: 90_002) == .none)
        #expect(poll(starter, .stopped, at: 90_004) == .start)
    }

    @Test func anUnpinnedModelIsNotStarted() {
        let starter = starter { _ in }
        for second in 1...20 { #expect(poll(starter, .offline, at: Double(second)) == .none) }
    }

    @Test(arguments: [ModelState.starting, .queued, .failed, .maintenance, .unknown])
    func aPinStartsOnlyAStoppedModel(state: ModelState) {
        let starter = starter { $0.isKept = true }
        for second in 1...20 { #expect(poll(starter, state, at: Double(second)) == .none) }
    }

    @Test func aPinWaitsWhileTheNodeIsDrained() {
        let starter = starter { $0.isKept = true }
        for second in 1...10 { #expect(poll(starter, .stopped, at: Double(second), mayStart: false) == .none) }
        #expect(poll(starter, .stopped, at: 11) == .start)
    }

    /// A job that fails is not submitted every few seconds.
    @Test func aPinBacksOffLongerAfterEachFailure() {
        let starter = starter { $0.isKept = true }
        var now = 10.0
        var starts: [Double] = []
        while starts.count < 10 {
            if poll(starter, .stopped, at: now) == .start {
                starts.append(now)
                starter.failed("no node", now: at(now))
            }
            now += 1
        }
        let backoffs = zip(starts.dropFirst(), starts).map { $0 - $1 }
        #expect(backoffs == [60, 120, 240, 480, 960, 1920, 3600, 3600, 3600])
        // A start that succeeds begins the count anew.
        now += 4000
        let actions = (0..<3).map { poll(starter, .stopped, at: now + Double($0)) }
        #expect(actions == [.none, .none, .start])
        _ = poll(starter, .running, at: now + 5)
        for second in 6...8 { _ = poll(starter, .stopped, at: now + Double(second)) }
        starter.failed("no node", now: at(now + 9))
        for second in 10...68 { #expect(poll(starter, .stopped, at: now + Double(second)) == .none) }
        #expect(poll(starter, .stopped, at: now + 69) == .start)
    }

    @Test func anIdleModelIsReleased() {
        let starter = starter(Self.releases)
        #expect(poll(starter, .running, at: 10) == .none)
        #expect(poll(starter, .running, at: 50, entered: 1) == .none)
        #expect(poll(starter, .running, at: 149, entered: 1) == .none)
        #expect(poll(starter, .running, at: 150, entered: 1) == .release)
    }

    @Test func aBusyModelIsNotReleased() {
        let starter = starter(Self.releases)
        for second in 1...500 { #expect(poll(starter, .running, at: Double(second), busy: true) == .none) }
        #expect(poll(starter, .running, at: 599) == .none)
        #expect(poll(starter, .running, at: 600) == .release)
    }

    @Test func aPinnedModelIsNeverReleased() {
        let starter = starter {
            Self.releases(&$0)
            $0.isKept = true
        }
        for second in 1...1000 { #expect(poll(starter, .running, at: Double(second)) == .none) }
    }

    @Test func aModelWithoutAStopCommandIsNeverReleased() {
        let starter = starter { _ in }
        for second in 1...1000 { #expect(poll(starter, .running, at: Double(second)) == .none) }
    }

    /// Even with a short `idleSeconds`, the requests that waited for it need time to arrive.
    @Test func aNewModelGetsAGracePeriod() {
        let starter = starter {
            Self.releases(&$0)
            $0.idleSeconds = 1
        }
        #expect(poll(starter, .running, at: 10) == .none && poll(starter, .running, at: 39) == .none)
        #expect(poll(starter, .running, at: 39.5, entered: 1) == .none)
        #expect(poll(starter, .running, at: 41, entered: 1) == .release)
    }

    @Test func aReleasedModelIsStoppedAtOnceAndStaysStopped() {
        let starter = starter(Self.releases)
        _ = poll(starter, .running, at: 1)
        #expect(poll(starter, .running, at: 102) == .release)
        starter.beginStop(now: at(102))
        // Its server answers still.
        let adjusted = starter.adjust(Observation(state: .running), now: at(103))
        #expect(adjusted.state == .stopped && adjusted.reason == "released: no request for 100 s")
        #expect(poll(starter, .running, at: 104) == .none)
        // The program has not ended yet.
        #expect(poll(starter, .offline, at: 105) == .none)
        starter.stopEnded()
        #expect(poll(starter, .offline, at: 106) == .released(startsAgain: false))
        for second in 107...400 { #expect(poll(starter, .offline, at: Double(second)) == .none) }
        #expect(starter.adjust(Observation(state: .offline), now: at(401)).reason == "released: no request for 100 s")
        #expect(starter.counts.releases == 1 && starter.counts.starts == 0)
        #expect(starter.requestStart(from: nil, nil, now: at(402), wallSeconds: 0) == .begin(seconds: nil))
        #expect(starter.adjust(Observation(state: .offline), now: at(403)).reason == nil)
    }

    /// A start must not overlap the stop.
    @Test func aRequestDuringAStopRestartsTheModel() {
        let starter = starter {
            Self.releases(&$0)
            $0.sites = ["other"]
            $0.nodeHoursPerDay = 1
        }
        starter.beginStop(now: at(10))
        #expect(
            starter.requestStart(from: "third", nil, now: at(11), wallSeconds: 0)
                == .refused("it is not started for users of third"))
        #expect(starter.requestStart(from: "other", nil, now: at(11), wallSeconds: 0) == .inProgress(seconds: nil))
        #expect(
            starter.requestStart(from: "other", nil, now: at(12), wallSeconds: 0) == .inProgress(seconds: nil),
            "it is spent once")
        #expect(starter.adjust(Observation(state: .running), now: at(12)).state == .starting)
        #expect(poll(starter, .running, at: 13) == .none)
        starter.stopEnded()
        #expect(poll(starter, .offline, at: 14) == .released(startsAgain: true))
        #expect(starter.adjust(Observation(state: .offline), now: at(15)).state == .starting)
        #expect(starter.requestStart(from: nil, nil, now: at(16), wallSeconds: 0) == .inProgress(seconds: nil))
        #expect(starter.counts.starts == 1)
    }

    @Test func aFailedStopIsRetriedLater() {
        let starter = starter {
            Self.releases(&$0)
            $0.idleSeconds = 10
        }
        _ = poll(starter, .running, at: 1, entered: 1)
        _ = poll(starter, .running, at: 2, entered: 2)
        #expect(poll(starter, .running, at: 20, entered: 2) == .release)
        starter.beginStop(now: at(20))
        starter.stopFailed(now: at(21))
        #expect(starter.adjust(Observation(state: .running), now: at(22)).state == .running)
        #expect(poll(starter, .running, at: 80, entered: 2) == .none)
        #expect(poll(starter, .running, at: 82, entered: 2) == .release)
        // A scheduler has its time to end a job, but not for ever.
        starter.beginStop(now: at(82))
        starter.stopEnded()
        #expect(poll(starter, .running, at: 380, entered: 2) == .none)
        #expect(poll(starter, .running, at: 383, entered: 2) == .stillRunning)
        #expect(poll(starter, .running, at: 384, entered: 2) == .none)
    }
}
