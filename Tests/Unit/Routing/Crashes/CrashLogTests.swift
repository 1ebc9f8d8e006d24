import Testing

@testable import LocalModels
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
