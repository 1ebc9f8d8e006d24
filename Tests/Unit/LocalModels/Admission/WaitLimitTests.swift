import Dispatching
import Testing

@testable import LocalModels

@Suite struct WaitLimitTests {
    private static let second: UInt64 = 1_000_000_000
    private static let now = 1000 * second

    private func waitSeconds(of request: AdmissionRequest, written: UInt64? = nil) -> UInt64 {
        (request.waitLimit(written: written, now: Self.now) - Self.now) / Self.second
    }

    @Test func aRequestWaitsTenMinutesUnlessItHasAnAlternative() {
        var request = AdmissionRequest()
        #expect(waitSeconds(of: request) == 600)
        request.patience = .brief
        #expect(waitSeconds(of: request) == 30)
    }

    @Test func aDeadlineLengthensAWaitButNotBeyondAWrittenLimit() {
        var request = AdmissionRequest(deadline: Self.now + 3000 * Self.second)
        request.patience = .deadline
        #expect(waitSeconds(of: request) == 3000)
        #expect(waitSeconds(of: request, written: 7 * Self.second) == 7)
        #expect(waitSeconds(of: AdmissionRequest(), written: 7 * Self.second) == 7)
    }
}
