// Swift 6.3's pass `optimize-hop-to-executor` removes hops that are needed. This program prints each case in which code
// then runs on the wrong executor. test_lost_hops.py compiles it with and without that pass.

import Dispatch

final class QueueExecutor: SerialExecutor {
    private let queue = DispatchQueue(label: "home")
    private let key = DispatchSpecificKey<Bool>()

    init() { queue.setSpecific(key: key, value: true) }

    var isCurrent: Bool { DispatchQueue.getSpecific(key: key) ?? false }

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        queue.async { job.runSynchronously(on: self.asUnownedSerialExecutor()) }
    }
}

let home = QueueExecutor()

struct StoreError: Error {}

actor Store {
    private var writes = 0

    func write() { writes += 1 }

    @inline(never) func fail() throws {
        writes += 1
        if writes > 0 { throw StoreError() }
    }
}

@inline(never) @concurrent func workElsewhere(_ store: Store) async { await store.write() }

@inline(never) func expectHome(_ name: StaticString) {
    if !home.isCurrent { print(name) }
}

/// Inherits its caller's isolation, so it relies on the caller to be on the right executor.
@inline(never) func expectHomeAsync(_ name: StaticString) async { expectHome(name) }

@inline(never) func callAfterActorWhileInheriting(_ store: Store) async {
    await store.write()
    await expectHomeAsync("callAfterActorWhileInheriting")
}

/// Reported as https://github.com/swiftlang/swift/issues/88259. It happens in unoptimized builds too.
@inline(never) func throwAfterActor(_ store: Store) async throws { try await store.fail() }

/// Compiles correctly, and the check must not name it. It returns its result through an address, which comes before its actor.
@inline(never) public func workAfterActor<Value>(_ value: Value) async -> Value {
    await Store().write()
    expectHome("workAfterActor")
    await expectHomeAsync("workAfterActor")
    return value
}

actor Caller {
    nonisolated var unownedExecutor: UnownedSerialExecutor { home.asUnownedSerialExecutor() }

    @inline(never) func callAfterActor(_ store: Store) async {
        await store.write()
        await expectHomeAsync("callAfterActor")
    }

    @inline(never) func callAfterConcurrent(_ store: Store) async {
        await workElsewhere(store)
        await expectHomeAsync("callAfterConcurrent")
    }

    @inline(never) func runInheriting(_ store: Store) async { await callAfterActorWhileInheriting(store) }

    @inline(never) func runCorrect(_ store: Store) async { _ = await workAfterActor(store) }

    @inline(never) func runThrowing(_ store: Store) async {
        do { try await throwAfterActor(store) } catch { expectHome("throwAfterActor") }
    }
}

@main
enum LostHops {
    static func main() async {
        let caller = Caller()
        let store = Store()
        await caller.callAfterActor(store)
        await caller.callAfterConcurrent(store)
        await caller.runInheriting(store)
        await caller.runCorrect(store)
        await caller.runThrowing(store)
    }
}
