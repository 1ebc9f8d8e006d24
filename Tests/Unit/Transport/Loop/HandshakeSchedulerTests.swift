import CLinux
import Glibc
import Testing

@testable import Transport

private func onWorker(_ body: @escaping @Sendable (WorkerContext) async -> Void) async throws {
    let worker = try Worker(index: 0)
    worker.start()
    defer { worker.stop() }
    await worker.run(body)
}

/// A connected pair of sockets.
private final class SocketPair {
    private var ends: [Int32] = [-1, -1]
    var near: Int32 { ends[0] }

    init() { #expect(socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0, &ends) == 0) }
    deinit { for end in ends { close(end) } }

    func hangUp() { shutdown(ends[1], Int32(SHUT_RDWR)) }
}

/// Keeps a loop busy: its socket is always writable.
private final class BusySource: Source {
    override func ready(_ events: UInt32) {}
}

private func compute(nanoseconds: UInt64) {
    let end = mesh_thread_cpu_ns() + nanoseconds
    while mesh_thread_cpu_ns() < end {}
}

/// Holds the loop, as overload does, until what was queued counts as backed up.
private func backUp(_ loop: Loop) {
    while mesh_monotonic_ns() <= loop.now + WaitQueue<Int>.maxFairWait { usleep(10_000) }
}

@Suite struct HandshakeSchedulerTests {
    @Test(arguments: [false, true])
    func handshakesGetASmallShareOfABusyLoopAndAllOfAnIdleOne(isBusy: Bool) async throws {
        try await onWorker { context in
            let pair = SocketPair()
            let source = BusySource(descriptor: pair.near)
            if isBusy { #expect(context.loop.add(source, events: MESH_EPOLLOUT)) }
            let queue = HandshakeQueue(loop: context.loop)
            let (steps, stepNanoseconds): (UInt64, UInt64) = (8, 2_000_000)
            let startedAt = mesh_thread_cpu_ns()
            for _ in 0..<steps {
                await queue.awaitTurn()
                context.loop.handshakes.charge { compute(nanoseconds: stepNanoseconds) }
            }
            let share = Double(steps * stepNanoseconds) / Double(mesh_thread_cpu_ns() - startedAt)
            #expect((share < 0.1) == isBusy, "\(share)")
            if isBusy { context.loop.remove(source) }
            withExtendedLifetime(pair) {}
        }
    }

    @Test func aFloodAtOneQueueDoesNotDelayAnother() async throws {
        try await onWorker { context in
            let pair = SocketPair()
            var order: [String] = []
            for (name, count) in [("flood", 100), ("gossip", 1)] {
                let queue = HandshakeQueue(loop: context.loop)
                for _ in 0..<count { queue.add(.init(descriptor: pair.near, deadline: .max) { _ in order.append(name) }) }
            }
            await waitOn(context) { order.count == 101 }
            #expect(order.firstIndex(of: "gossip") == 1)
            withExtendedLifetime(pair) {}
        }
    }

    @Test(arguments: [
        (false, ["gone", "expired", "older", "newer", "newest and gone"]),
        (true, ["shed gone", "shed expired", "shed newest and gone", "newer", "older"]),
    ])
    func aBackedUpQueueShedsStaleArrivalsAndServesTheNewest(isBackedUp: Bool, expected: [String]) async throws {
        try await onWorker { context in
            let (open, closed) = (SocketPair(), SocketPair())
            closed.hangUp()
            let queue = HandshakeQueue(loop: context.loop)
            var order: [String] = []
            for name in ["gone", "expired", "older", "newer", "newest and gone"] {
                let descriptor = name.hasSuffix("gone") ? closed.near : open.near
                queue.add(
                    .init(descriptor: descriptor, deadline: name == "expired" ? 0 : .max) {
                        order.append($0 ? name : "shed \(name)")
                    })
            }
            let queuedAt = context.loop.now
            if isBackedUp { backUp(context.loop) }
            await waitOn(context) { order.count == 5 }
            // A busy machine can back the queue up by itself.
            #expect(order == expected || !isBackedUp && context.loop.now >= queuedAt + WaitQueue<Int>.maxFairWait)
            withExtendedLifetime((open, closed)) {}
        }
    }

    @Test func aBackedUpQueueTakesArrivalsOnlyAsItAdmitsOthers() async throws {
        try await onWorker { context in
            let pair = SocketPair()
            let queue = HandshakeQueue(loop: context.loop)
            var admitted = 0
            func arrive() {
                for _ in 0..<20 { queue.add(.init(descriptor: pair.near, deadline: .max) { _ in admitted += 1 }) }
            }
            arrive()
            #expect(queue.hasRoom)
            backUp(context.loop)
            await context.loop.yield()
            arrive()
            #expect(!queue.hasRoom)
            let before = admitted
            var admittedUntilRoom: Int?
            queue.onceThereIsRoom { admittedUntilRoom = admitted - before }
            await waitOn(context) { admitted == 40 }
            #expect(admittedUntilRoom == 1)
            withExtendedLifetime(pair) {}
        }
    }
}
