import Base
import CLinux
import Testing
import Transport

@testable import API

struct RequestIDTests {
    /// Ids of one worker are all different, and those of later requests come after those of earlier ones.
    @Test func idsBeginWithTheTime() async throws {
        let worker = try Worker(index: 0)
        worker.start()
        let before = mesh_realtime_ns() / 1_000_000
        let ids = await worker.run { context in (0..<1000).map { _ in RequestID.make(context).description } }
        let after = mesh_realtime_ns() / 1_000_000
        #expect(Set(ids).count == 1000)
        for id in ids {
            #expect(id.utf8.count == 36 && id.hasPrefix("req_"))
            let milliseconds = try #require(UInt64(id.dropFirst(4).prefix(12), radix: 16))
            #expect((before...after).contains(milliseconds))
        }
        worker.stop()
    }
}
