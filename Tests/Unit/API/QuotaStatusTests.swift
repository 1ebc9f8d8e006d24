import Gossip
import Testing

@testable import API

@Suite struct QuotaStatusTests {
    @Test(
        "durations as OpenAI writes them, never shorter than they are",
        arguments: [
            (0.0, "0s"), (0.001, "1s"), (59.0, "59s"), (59.2, "1m0s"), (360.0, "6m0s"), (3600.0, "1h0m0s"),
            (86_399.0, "23h59m59s"), (-1.0, "0s"), (Double.infinity, "744h0m0s"),
        ])
    func durations(_ seconds: Double, _ text: String) {
        #expect(QuotaStatus(limit: 1, remaining: 1, resetSeconds: seconds).resetText == text)
    }

    @Test func aLateResponseReportsTheRemainingTime() {
        let status = QuotaStatus(limit: 1, remaining: 1, resetSeconds: 12.5)
        #expect(status.later(from: 1000, to: 3500).resetSeconds == 10)
        #expect(status.later(from: 1000, to: 60_000).resetSeconds == 0)
        // A clock that was set back.
        #expect(status.later(from: 1000, to: 0) == status)
    }

    @Test func timesAsAnthropicWritesThem() {
        let status = QuotaStatus(limit: 1, remaining: 1, resetSeconds: 12.5)
        #expect(status.resetTime(now: 2_000_000_000_900) == "2033-05-18T03:33:33Z")
    }
}
