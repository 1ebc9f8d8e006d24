import Testing

@testable import Routing
@testable import Selection

@Suite("First-byte timeout")
struct FirstByteRuleTests {
    private static let second: UInt64 = 1_000_000_000
    private let configured = 300 * Self.second

    private func measured(_ seconds: [Double], tokens: Int = 100, every: UInt64 = Self.second) -> FirstByteEstimate {
        var estimate = FirstByteEstimate()
        for (index, taken) in seconds.enumerated() {
            estimate.add(seconds: taken, promptTokens: tokens, now: (UInt64(index) + 1) * every)
        }
        return estimate
    }

    private func firstByteTimeout(_ estimate: FirstByteEstimate, tokens: Int = 100, queueTime: UInt64 = 0) -> Double {
        let firstByteTimeout = FirstByteRule().firstByteTimeout(
            estimate, promptTokens: tokens, queueTime: queueTime, configured: configured)
        return Double(firstByteTimeout) / 1e9
    }

    @Test("with few samples it is two minutes, and more for a long prompt", arguments: 0...4)
    func unmeasured(_ count: Int) {
        let few = measured(Array(repeating: 0.1, count: count))
        #expect(abs(firstByteTimeout(few) - 120.1) < 1e-6 && abs(firstByteTimeout(few, tokens: 10_000) - 130) < 1e-6)
        #expect(firstByteTimeout(few, tokens: .max) == 300)
    }

    @Test("for non-streamed responses it grows with their length")
    func nonStreamed() {
        let times = measured([10, 10, 10, 10, 10], tokens: 500)
        func firstByteTimeout(_ tokens: Int, _ estimate: FirstByteEstimate) -> UInt64 {
            FirstByteRule.nonStreamed.firstByteTimeout(estimate, promptTokens: tokens, queueTime: 0, configured: configured)
                / Self.second
        }
        #expect(
            firstByteTimeout(500, times) == 40 && firstByteTimeout(1000, times) == 80 && firstByteTimeout(10, times) == 40)
        #expect(firstByteTimeout(500, measured([0.1, 0.1, 0.1, 0.1, 0.1], tokens: 500)) == 30)
        #expect(firstByteTimeout(500, measured([])) == 170)
    }

    @Test(
        "it is four times the measurement, between two seconds and the configured timeout",
        arguments: [
            (0.0, 2.0), (0.1, 2), (0.5, 2), (1, 4), (20, 80), (74, 296), (76, 300), (86_400, 300), (1e300, 300), (-5, 2),
        ])
    func factor(_ seconds: Double, _ expected: Double) {
        #expect(abs(firstByteTimeout(measured(Array(repeating: seconds, count: 5))) - expected) < 1e-6)
    }

    @Test(
        "a longer prompt raises it, and a shorter one does not lower it",
        arguments: [(100, 4.0), (10, 4), (0, 4), (-7, 4), (200, 8), (1_000, 40), (100_000, 300), (.max, 300)])
    func prompt(_ tokens: Int, _ expected: Double) {
        #expect(abs(firstByteTimeout(measured(Array(repeating: 1, count: 5)), tokens: tokens) - expected) < 1e-6)
    }

    @Test(
        "the allowed queue time is added",
        arguments: [(0, 4.0), (30, 34), (400, 300)] as [(UInt64, Double)])
    func queueTime(_ seconds: UInt64, _ expected: Double) {
        #expect(firstByteTimeout(measured(Array(repeating: 1, count: 5)), queueTime: seconds * Self.second) == expected)
        #expect(firstByteTimeout(measured(Array(repeating: 1, count: 5)), queueTime: .max) == 300)
    }

    @Test("a slow response counts at once, and fast ones gradually")
    func peak() {
        var estimate = measured([1, 1, 1, 1, 10])
        #expect(estimate.seconds == 10)
        estimate.add(seconds: 1, promptTokens: 100, now: 6 * Self.second)
        #expect(estimate.seconds > 9)
        estimate.add(seconds: 1, promptTokens: 100, now: 66 * Self.second)
        #expect((5...6).contains(estimate.seconds))
        estimate.add(seconds: 1, promptTokens: 100, now: 100_000 * Self.second)
        #expect(estimate.seconds < 1.01)
    }

    @Test("a timeout raises the next one")
    func learns() {
        var estimate = measured([0.1, 0.1, 0.1, 0.1, 0.1])
        #expect(firstByteTimeout(estimate) == 2)
        estimate.add(seconds: 2, promptTokens: 100, now: 7 * Self.second)
        #expect(firstByteTimeout(estimate) == 8)
    }

    @Test("clock skew between event loops does no harm")
    func backwards() {
        var estimate = measured([1, 1, 1, 1, 1], every: 10 * Self.second)
        estimate.add(seconds: 0.5, promptTokens: 100, now: 3)
        #expect(estimate.seconds == 1)
    }
}

/// The wait began at second 0. It may fail over from 30 on, and at 100 if the server is alive; `firstByteSeconds` is 300, the deadline 900.
@Test(
    arguments: [
        // Alone: for as long as the client waits, or `firstByteSeconds` without a sign of life.
        (false, true, true, 300, 305), (false, true, true, 898, 900), (false, true, true, 900, nil),
        (false, false, true, 300, nil),
        (true, true, true, 30, 35), (true, true, true, 100, nil), (true, false, true, 30, nil),
        // No retry is left.
        (true, true, false, 100, 105), (true, false, false, 30, 35), (true, false, false, 300, nil),
    ] as [(Bool, Bool, Bool, UInt64, UInt64?)])
func aLiveServerIsWaitedFor(hasAlternative: Bool, isAlive: Bool, mayRetry: Bool, at seconds: UInt64, until: UInt64?) {
    let second: UInt64 = 1_000_000_000
    let wait = FirstByteWait(
        time: nil, promptTokens: 1, answerTokens: 1, hasAlternative: hasAlternative, startedAt: 0, deadline: 30 * second,
        patientDeadline: 100 * second, finalDeadline: 300 * second)
    let extended = wait.extended(isAlive: isAlive, mayRetry: mayRetry, clientDeadline: 900 * second, now: seconds * second)
    #expect(extended == until.map { $0 * second })
}
