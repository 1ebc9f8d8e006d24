import Testing

@testable import LocalModels

private let second: UInt64 = 1_000_000_000

private func request(_ body: String) -> RequestFingerprint {
    Array(body.utf8).withUnsafeBytes { RequestFingerprint(user: "ada", body: $0, isForm: false) }
}

@Suite struct SuspectRunsTests {
    /// Its critical period is 4 s.
    private let once = CrashRecord(count: 1, runNanoseconds: 2 * second)
    private let patience = 20 * second

    @Test func onlyTheSuspectWhoseTurnItIsGetsTheBlame() {
        var runs = SuspectRuns()
        let admitted = [("first", 0), ("second", 3), ("second", 4)].map { name, seconds in
            runs.admit(request(name), once, patience: patience, now: UInt64(seconds) * second)
        }
        #expect(admitted == [true, false, true])
        for name in ["first", "second"] { runs.didSend(request(name), now: 0) }
        let accused = runs.accused(ofCrashAfter: 0, now: 5 * second)
        #expect(accused == [request("second")])
        runs.remove(request("second"))
        let accusedLater = runs.accused(ofCrashAfter: 0, now: 6 * second)
        #expect(accusedLater == accused)
    }

    @Test func aSuspectThatStillAwaitsItsHealthCheckExplainsNoCrash() {
        var runs = SuspectRuns()
        _ = runs.admit(request("waiting"), once, patience: patience, now: 0)
        let accused = runs.accused(ofCrashAfter: 0, now: second)
        #expect(accused.isEmpty)
    }

    @Test(arguments: [(8_000, false), (9_900, true), (10_100, true)])
    func aRequestThatCameWithASuspectOrLaterIsANewcomer(sentAtMilliseconds: UInt64, isNewcomer: Bool) {
        var runs = SuspectRuns()
        runs.didSend(request("suspect"), now: 10 * second)
        #expect(runs.isNewcomer(sentAt: sentAtMilliseconds * second / 1000) == isNewcomer)
    }

    @Test(arguments: [(1, true), (2, false)])
    func suspectsRunTogetherAfterALongWaitUnlessTheyHaveSeenTwoCrashes(crashes: Int, runsTogether: Bool) {
        var runs = SuspectRuns()
        _ = runs.admit(request("long"), CrashRecord(count: 1, runNanoseconds: 600 * second), patience: patience, now: 0)
        let record = CrashRecord(count: crashes, runNanoseconds: second)
        let admittedAt = (1...60).first { runs.admit(request("other"), record, patience: patience, now: $0 * second) }
        #expect(admittedAt == (runsTogether ? 21 : nil))
    }
}
