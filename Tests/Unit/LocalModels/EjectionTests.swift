import Testing

@testable import LocalModels

private let second: UInt64 = 1_000_000_000

@Suite struct EjectionTests {
    @Test func onlyFailuresInARowEject() {
        var ejection = Ejection()
        for _ in 0..<3 {
            ejection.onAnswer()
            for _ in 1..<Ejection.maxFailures { ejection.onFailure(now: 0) }
            #expect(!ejection.isEjected)
        }
        ejection.onFailure(now: 0)
        #expect(ejection.isEjected)
        ejection.onAnswer()
        #expect(!ejection.isEjected)
    }

    @Test func testsBecomeRarerUpToALimit() {
        var ejection = Ejection()
        ejection.onHang(now: 0)
        var tests: [UInt64] = []
        for seconds in 0..<UInt64(200) where ejection.isTestDue(now: seconds * second) {
            ejection.onTest(now: seconds * second)
            tests.append(seconds)
        }
        #expect(tests == [8, 24, 56, 120, 184])
    }

    @Test func oneOverdueRequestAsksForASecondOpinion() {
        var ejection = Ejection()
        let isHung = [1, 1].map { ejection.onOverdue(sentAt: $0, isAlone: true) }
        #expect(isHung == [false, false] && ejection.isTestDue(now: 2) && !ejection.isEjected)
        ejection.onTest(now: 2)
        #expect(!ejection.isTestDue(now: 3))
        let isConfirmed = ejection.onOverdue(sentAt: 2, isAlone: false)
        #expect(isConfirmed)
    }
}
