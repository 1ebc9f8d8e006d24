import Testing

@testable import Base

struct LockedTests {
    private final class Counter: Sendable {
        let count = Locked(0)
    }

    /// Each task locks, is continued on whichever thread is free, and locks again: no change may be lost, and no lock left behind.
    @Test func tasksThatChangeThreadsExcludeEachOther() async {
        let counter = Counter()
        let (tasks, rounds) = (32, 500)
        await withTaskGroup(of: Void.self) { group in
            for _ in 0..<tasks {
                group.addTask {
                    for _ in 0..<rounds {
                        counter.count.withLock { $0 += 1 }
                        await Task.yield()
                        counter.count.withLock { $0 += 1 }
                    }
                }
            }
        }
        #expect(counter.count.withLock { $0 } == tasks * rounds * 2)
    }

    @Test func anErrorIsPassedOnAndTheLockReleased() {
        struct Refusal: Error {}
        let value = Locked(["a"])
        #expect(throws: Refusal.self) {
            try value.withLock { (held) throws(Refusal) in
                held.append("b")
                throw Refusal()
            }
        }
        #expect(value.withLock { $0 } == ["a", "b"])
    }
}
