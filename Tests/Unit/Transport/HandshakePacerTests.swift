import Testing

@testable import Transport

struct HandshakePacerTests {
    /// The last case is a process that is suspended during each handshake.
    @Test(arguments: [(1, 1200...1260), (100, 12...24), (60_000, 10...20)])
    func handshakesInTenSeconds(costMilliseconds: Int, expected: ClosedRange<Int>) {
        var pacer = HandshakePacer()
        var started = 0
        for millisecond in 0..<UInt64(10_000) where pacer.takeToken(now: millisecond * 1_000_000) {
            started += 1
            pacer.onHandshake(nanoseconds: UInt64(costMilliseconds) * 1_000_000)
        }
        #expect(expected.contains(started))
    }

    @Test func anIdlePeriodAllowsOneBurst() {
        var pacer = HandshakePacer()
        let started = (0..<100).count { _ in pacer.takeToken(now: 3_600_000_000_000) }
        #expect(started == Int(HandshakePacer.burst))
    }
}
