import Base
import Testing

@Suite struct BackoffTests {
    @Test func pausesDoubleUpToTheLimitUntilAReset() {
        var backoff = Backoff(first: 1, limit: 5)
        let pauses = (1...5).map { _ in backoff.next() }
        #expect(pauses == [1, 2, 4, 5, 5])
        backoff.reset()
        #expect(backoff.current == 1)
    }

    @Test(arguments: [(Int.min, 0.5), (0, 0.5), (1, 0.5), (2, 1), (5, 8), (6, 15), (.max, 15)])
    func pauseAfterCountedFailures(_ failures: Int, _ seconds: Double) {
        #expect(Backoff(first: 0.5, limit: 15).pause(afterFailures: failures) == seconds)
    }

    @Test(arguments: [(UInt64(3), UInt64.max, UInt64.max), (0, 9, 0), (10, 4, 4)])
    func extremeValuesNeitherOverflowNorHang(_ first: UInt64, _ limit: UInt64, _ last: UInt64) {
        #expect(Backoff(first: first, limit: limit).pause(afterFailures: .max) == last)
    }
}
