import Testing

@testable import Transport

struct HandshakePaceTests {
    /// The last case is a process that is suspended during each handshake.
    @Test(arguments: [(1, 1200...1260), (100, 12...24), (60_000, 10...20)])
    func handshakesInTenSeconds(costMilliseconds: Int, expected: ClosedRange<Int>) {
        var pace = HandshakePacer()
        var begun = 0
        for millisecond in 0..<UInt64(10_000) where pace.takeTurn(now: millisecond * 1_000_000) {
            begun += 1
            pace.onHandshake(nanoseconds: UInt64(costMilliseconds) * 1_000_000)
        }
        #expect(expected.contains(begun))
    }

    @Test func aQuietTimeEarnsOneBurst() {
        var pace = HandshakePacer()
        let begun = (0..<100).count { _ in pace.takeTurn(now: 3_600_000_000_000) }
        #expect(begun == Int(HandshakePacer.burst))
    }
}
