import Base
import Glibc
import Testing

@testable import Transport

@Suite struct OffLoopTests {
    private struct Failure: Error {}

    @Test(arguments: [
        (WorkSize.parsing(100_000), false), (.parsing(200_000), true), (.scanning(200_000), false),
        (.scanning(2 << 20), true), (.outlining(200_000), false), (.outlining(1 << 20), true),
    ])
    func onlyLongWorkChangesItsThread(_ size: WorkSize, _ leaves: Bool) async {
        #expect(await offLoop(size) { withUnsafeCurrentTask { $0 == nil } } == leaves)
    }

    @Test func anErrorReachesTheCaller() async {
        await #expect(throws: Failure.self) {
            try await offLoop(.parsing(1 << 20)) { () throws(Failure) -> Int in throw Failure() }
        }
    }

    @Test func aThreadStaysForTheNextJob() async {
        let threads = WorkThreads(count: 1)
        var ids: Set<String> = []
        for _ in 0..<100 {
            let id = await withCheckedContinuation { done in
                threads.submit(.parsing(1 << 20)) { done.resume(returning: Self.threadID) }
            }
            ids.insert(id)
        }
        #expect(ids.count == 1 && ids != [""])
    }

    /// The kernel's, because a later thread may get the same `pthread_t`.
    private static var threadID: String {
        var path = [UInt8](repeating: 0, count: 64)
        let count = path.withUnsafeMutableBytes { bytes in
            bytes.withMemoryRebound(to: CChar.self) { $0.baseAddress.map { readlink("/proc/thread-self", $0, 64) } ?? 0 }
        }
        return String(decoding: path.prefix(max(count, 0)), as: UTF8.self)
    }

    @Test func ordinaryWorkOvertakesHugeWork() async {
        let threads = WorkThreads(count: 2)
        let order = Locked<[String]>([])
        await withCheckedContinuation { done in
            threads.submit(.parsing(30 << 20)) {
                threads.submit(.parsing(30 << 20)) {
                    order.withLock { $0.append("second huge") }
                    done.resume()
                }
                threads.submit(.parsing(1 << 20)) { order.withLock { $0.append("ordinary") } }
                while order.withLock({ $0.isEmpty }) { sched_yield() }
                order.withLock { $0.append("first huge") }
            }
        }
        #expect(order.withLock { $0 } == ["ordinary", "first huge", "second huge"])
    }
}
