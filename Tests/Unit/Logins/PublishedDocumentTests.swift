import Base
import Testing

@testable import Logins

struct PublishedDocumentTests {
    /// Publishes the number of the fetch. Sleeping moves its clock.
    private final class Provider: Sendable {
        let state = Locked((seconds: 0.0, fetches: 0, isDown: false))

        var document: PublishedDocument<Int> {
            let clock = ServiceClock(
                monotonic: { self.state.withLock { UInt64($0.seconds * 1e9) } }, wallSeconds: { 0 },
                sleep: { seconds in self.state.withLock { $0.seconds += seconds } })
            return PublishedDocument(freshSeconds: 300, staleSeconds: 3600, clock: clock) { () throws(ServiceError) in
                self.state.withLock { $0.fetches += 1 }
                let state = self.state.withLock { $0 }
                if state.isDown { throw ServiceError(.unreachable, "down") }
                return state.fetches
            }
        }
    }

    @Test func isRefreshedAndOutlastsAnOutageForAWhile() async throws {
        let provider = Provider()
        let document = provider.document
        for (seconds, isDown, expected) in [(0.0, false, 1), (299, false, 1), (300, false, 2), (3899, true, 2)] {
            provider.state.withLock { ($0.seconds, $0.isDown) = (seconds, isDown) }
            #expect(try await document.current() == expected)
        }
        provider.state.withLock { $0.seconds = 3900 }
        await #expect(throws: ServiceError.self) { try await document.current() }
    }

    @Test func isFetchedOnceASecondAtMost() async throws {
        let provider = Provider()
        let document = provider.document
        for _ in 0..<10 { _ = try await document.latest() }
        #expect(provider.state.withLock { $0.seconds } == 9)
    }
}
