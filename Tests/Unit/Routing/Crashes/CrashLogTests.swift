import Testing

@testable import Routing

private let second: UInt64 = 1_000_000_000

private func request(_ body: String, user: String = "ada", isForm: Bool = false) -> RequestFingerprint {
    Array(body.utf8).withUnsafeBytes { RequestFingerprint(user: user, body: $0, isForm: isForm) }
}

@Suite struct CrashLogTests {
    private let proven = CrashRecord(count: 2, runNanoseconds: second, isProven: true)

    @Test func aRecordHoldsForOneUserAndBody() {
        let log = CrashLog()
        #expect(log.isEmpty(now: 0))
        log.add(proven, of: request("one"), now: 0)
        #expect(log.record(of: request("one"), now: second) == proven)
        #expect(!log.record(of: request("two"), now: second).isSuspect)
        #expect(!log.record(of: request("one", user: "bob"), now: second).isSuspect)
        log.remove(request("one"))
        #expect(log.isEmpty(now: second))
    }

    @Test func aFormIsRecognizedUnderAnotherBoundary() {
        func form(_ boundary: String, _ file: String) -> RequestFingerprint {
            request("--\(boundary)\r\nName: file\r\n\r\n\(file)\r\n--\(boundary)--\r\n", isForm: true)
        }
        #expect(form("aaaa", "audio") == form("bbbb", "audio"))
        #expect(form("aaaa", "audio") != form("aaaa", "video"))
    }

    @Test func aRefusalEndsHoweverOftenTheRequestIsSent() {
        let log = CrashLog()
        #expect(log.add(proven, of: request("one"), now: 0))
        #expect(!log.add(proven, of: request("one"), now: CrashLog.refusalNanoseconds - 1))
        let later = log.record(of: request("one"), now: CrashLog.refusalNanoseconds)
        #expect(later.isSuspect && !later.isProven)
        #expect(!log.record(of: request("one"), now: CrashLog.suspicionNanoseconds).isSuspect)
        #expect(log.isEmpty(now: CrashLog.suspicionNanoseconds))
    }

    @Test func aFullLogForgetsTheOldest() {
        let log = CrashLog()
        for number in 0...CrashLog.maxEntries { log.add(proven, of: request("\(number)"), now: UInt64(number)) }
        #expect(!log.record(of: request("0"), now: second).isSuspect)
        #expect(log.record(of: request("\(CrashLog.maxEntries - 1)"), now: second).isProven)
    }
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

    @Test(arguments: [(1, true), (2, false)])
    func suspectsRunTogetherAfterALongWaitUnlessTheyHaveSeenTwoCrashes(crashes: Int, runsTogether: Bool) {
        var runs = SuspectRuns()
        _ = runs.admit(request("long"), CrashRecord(count: 1, runNanoseconds: 600 * second), patience: patience, now: 0)
        let record = CrashRecord(count: crashes, runNanoseconds: second)
        let admittedAt = (1...60).first { runs.admit(request("other"), record, patience: patience, now: $0 * second) }
        #expect(admittedAt == (runsTogether ? 21 : nil))
    }
}

@Suite struct AttemptHistoryTests {
    @Test func itsTextParsesBack() {
        let history = AttemptHistory(attemptsLeft: 1, crashes: CrashRecord(count: 2, runNanoseconds: second, isProven: true))
        #expect(history.text == "left=1; crashes=2; ran=1000; proven=1; stop=0")
        #expect(AttemptHistory(history.text) == history)
    }

    @Test(arguments: [
        "", "left=1", "left=-1; crashes=0; ran=0; proven=0; stop=0", "left=1; crashes=0; ran=0; proven=2; stop=0",
        "left=1; crashes=0; ran=99999999999999999999; proven=0; stop=0", "left=1; crashes=0; ran=0; proven=0; stop=0; more",
    ])
    func otherTextIsRejected(_ text: String) { #expect(AttemptHistory(text) == nil) }

    @Test func aPeerCannotRaiseTheBudget() throws {
        let claimed = try #require(AttemptHistory("left=999; crashes=0; ran=0; proven=0; stop=0"))
        #expect(claimed.attemptsLeft == AttemptHistory.maxAttempts)
        var history = AttemptHistory(attemptsLeft: 1)
        history.merge(claimed)
        #expect(history.attemptsLeft == 1)
    }
}
