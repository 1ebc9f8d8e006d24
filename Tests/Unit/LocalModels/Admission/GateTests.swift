import CLinux
import Dispatching
import Selection
import Synchronization
import Testing

@testable import LocalModels
@testable import Transport

/// A worker with a connected stream on it, for waits that end when the client goes.
private func withClient<Result: Sendable>(
    _ body: @escaping @Sendable (RequestCancellation, Stream) async -> Result
) async throws -> Result {
    let worker = try Worker(index: 0)
    worker.start()
    defer { worker.stop() }
    let socket = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 1)
    let result = await worker.run { context in
        let accepted = Accepted()
        let acceptor = Acceptor(descriptor: socket.descriptors[0], isShared: false, loop: context.loop) { descriptor in
            accepted.stream = Stream(descriptor: descriptor, loop: context.loop)
            accepted.alarm?.ring()
        }
        acceptor.start()
        defer { acceptor.close() }
        guard let clientEnd = try? await connect(context.loop, to: socket.address, deadline: .max) else {
            return nil as Result?
        }
        let alarm = Alarm(loop: context.loop)
        accepted.alarm = alarm
        while accepted.stream == nil { await alarm.sleep(nanoseconds: 20_000_000) }
        guard let stream = accepted.stream else { return nil }
        let client = RequestCancellation(loop: context.loop)
        stream.receiver = client
        let result = await body(client, clientEnd)
        stream.close()
        clientEnd.close()
        return result
    }
    return try #require(result)
}

/// Interrupts a request when its timer expires.
private final class Interrupter: TimerNode {
    let client: RequestCancellation
    init(_ client: RequestCancellation) {
        self.client = client
        super.init()
    }
    override func expired() { client.interrupt(TransportError(.revoked, "called off")) }
}

/// Whether a wait is over.
private final class GivenUp: Sendable {
    let flag = Atomic<Bool>(false)
}

private final class Accepted {
    var stream: Stream?
    var alarm: Alarm?
}

private func makeGate(slots: Int, queueLimit: Int, rejectsLate: Bool = true) -> TestGate {
    var settings = Gate.Settings()
    settings.queueLimit = queueLimit
    settings.queueNanoseconds = 600_000_000_000
    settings.rejectsLate = rejectsLate
    return TestGate(slots: slots, settings: settings)
}

@Suite struct GateTests {
    @Test func slotsAreNeverExceeded() {
        let test = makeGate(slots: 2, queueLimit: 4)
        #expect(test.tryEnter())
        #expect(test.tryEnter())
        #expect(!test.tryEnter())
        test.leave()
        #expect(test.tryEnter())
        #expect(test.counts == (2, 2, 0))
    }

    /// Batches may use all slots until an interactive request arrives. Then some are reserved.
    @Test func batchesLeaveSlotsForInteractiveRequests() {
        let test = makeGate(slots: 16, queueLimit: 4)
        for _ in 0..<16 { #expect(test.tryEnter(.row)) }
        #expect(!test.tryEnter(.row) && !test.tryEnter())
        test.leave()
        test.leave()
        #expect(!test.tryEnter(.row) && test.tryEnter() && test.tryEnter())
        for _ in 0..<3 { test.leave() }
        #expect(test.tryEnter(.row) && !test.tryEnter(.row))
        // A single slot is never reserved.
        let single = makeGate(slots: 1, queueLimit: 4)
        #expect(single.tryEnter())
        single.leave()
        #expect(single.tryEnter(.row))
    }

    /// One batch request is preempted per queued interactive request, after a delay.
    @Test func batchRequestsArePreemptedForInteractiveOnes() async throws {
        let test = makeGate(slots: 2, queueLimit: 4)
        for _ in 0..<2 {
            #expect(test.tryEnter(.row))
            test.gate.beginPreemptible()
        }
        #expect(!test.gate.claimYield(now: .max), "nobody waits")
        async let hasEntered = withClient { client, _ in
            (try? await test.enter(AdmissionRequest(deadline: .max), for: client)) != nil
        }
        while test.counts.waiting == 0 { await Task.yield() }
        let now = mesh_monotonic_ns()
        #expect(!test.gate.claimYield(now: now - min(now, 60_000_000_000)))
        #expect(test.gate.claimYield(now: now + 10 * Gate.preemptionDelayNanoseconds))
        #expect(!test.gate.claimYield(now: now + 20 * Gate.preemptionDelayNanoseconds), "one is enough")
        test.leave()
        test.gate.endPreemptible(hasYielded: true)
        #expect(try await hasEntered)
        #expect(test.counts == (2, 2, 0))
        #expect(!test.gate.claimYield(now: .max), "nobody waits any more")
    }

    @Test func closesOnlyWhenIdleAndThenRejects() async throws {
        let test = makeGate(slots: 2, queueLimit: 4)
        #expect(test.tryEnter())
        #expect(!test.gate.closeIfIdle() && test.tryEnter())
        test.leave()
        test.leave()
        #expect(test.gate.closeIfIdle() && test.gate.isClosed && !test.tryEnter())
        let refusal = try await withClient { client, _ in
            do throws(Gate.Refusal) {
                try await test.enter(AdmissionRequest(deadline: .max), for: client)
                return "entered"
            } catch { return "\(error)" }
        }
        #expect(refusal == "closed" && test.counts == (2, 0, 0))
        test.gate.open()
        #expect(test.tryEnter())
    }

    @Test func cancellationEndsTheWait() async throws {
        let test = makeGate(slots: 1, queueLimit: 1)
        #expect(test.tryEnter())
        let (refusal, isStillConnected) = try await withClient { client, _ in
            let caller = Interrupter(client)
            client.loop.arm(caller, at: client.loop.now + 1_000_000)
            do throws(Gate.Refusal) {
                try await test.enter(AdmissionRequest(deadline: .max), for: client)
                return ("entered", true)
            } catch { return ("\(error)", !client.receiverIsGone && client.interruption?.code == .revoked) }
        }
        #expect(refusal == "clientGone" && isStillConnected)
        #expect(test.counts == (1, 1, 0))
    }

    @Test func theDeadlineEndsTheWait() async throws {
        let test = makeGate(slots: 1, queueLimit: 1)
        #expect(test.tryEnter())
        let refusal = try await withClient { client, _ in
            do throws(Gate.Refusal) {
                try await test.enter(AdmissionRequest(deadline: client.loop.now + 30_000_000), for: client)
                return "entered"
            } catch { return "\(error)" }
        }
        #expect(refusal == "timedOut")
        #expect(test.counts == (1, 1, 0))
    }

    @Test func aDisconnectedClientLeavesTheQueue() async throws {
        let test = makeGate(slots: 1, queueLimit: 1)
        #expect(test.tryEnter())
        let refusal = try await withClient { client, peer in
            peer.close()
            do throws(Gate.Refusal) {
                try await test.enter(AdmissionRequest(deadline: client.loop.now + 60_000_000_000), for: client)
                return "entered"
            } catch { return "\(error)" }
        }
        #expect(refusal == "clientGone")
        #expect(test.counts == (1, 1, 0))
    }

    @Test func theQueueIsBounded() async throws {
        let test = makeGate(slots: 1, queueLimit: 0)
        #expect(test.tryEnter())
        let refusal = try await withClient { client, _ in
            do throws(Gate.Refusal) {
                try await test.enter(AdmissionRequest(deadline: .max), for: client)
                return "entered"
            } catch { return "\(error)" }
        }
        #expect(refusal == "queueFull")
    }

    /// Slots are held for about half a second, so a request with a millisecond left is rejected.
    @Test func requestsThatWouldTimeOutAreRejectedAtOnce() async throws {
        let test = makeGate(slots: 1, queueLimit: 8)
        #expect(test.tryEnter())
        let end = mesh_monotonic_ns() + 500_000_000
        while mesh_monotonic_ns() < end {}
        test.leave()
        #expect(test.tryEnter())
        let refusals = try await withClient { client, _ in
            var refusals: [Gate.Refusal] = []
            for deadline in [client.loop.now + 1_000_000, client.loop.now, 0] {
                do throws(Gate.Refusal) {
                    try await test.enter(AdmissionRequest(deadline: deadline), for: client)
                } catch { refusals.append(error) }
            }
            return refusals
        }
        #expect(refusals == [.late, .late, .late])
        #expect(test.gate.snapshot.statistics.refused == [.late: 3])
        #expect(test.gate.retryAfterSeconds >= 1)
        test.leave()
    }

    @Test func theQueueTimeoutEndsTheWait() async throws {
        var settings = Gate.Settings()
        settings.queueNanoseconds = 5_000_000
        let test = TestGate(slots: 1, settings: settings)
        #expect(test.tryEnter())
        let refusal = try await withClient { client, _ in
            do throws(Gate.Refusal) {
                try await test.enter(AdmissionRequest(), for: client)
                return nil as Gate.Refusal?
            } catch { return error }
        }
        #expect(refusal == .timedOut)
        #expect(test.gate.snapshot.statistics.refused == [.timedOut: 1])
    }

    @Test func theLimitAdaptsUntilTheServerReportsOne() {
        var settings = Gate.Settings()
        settings.feedback = .whereUnknown
        let test = TestGate(slots: nil, settings: settings)
        #expect(test.counts.slots == 256 && test.gate.load.sample().slots == 256)
        let limit = ServerLimit()
        func poll(running: Int, waiting: Int) {
            test.gate.setMeasuredLimit(
                limit.observe((running, waiting), demands: [test.gate.takeDemand()], interval: 1, now: 1))
        }
        for _ in 0..<2 { poll(running: 2, waiting: 9) }
        #expect(test.counts.slots == 4 && test.gate.load.sample().slots == 4)
        while test.tryEnter() {}
        poll(running: 4, waiting: 0)
        #expect(test.counts.slots == 6)
        test.gate.resize(slots: 9)
        for _ in 0..<2 { poll(running: 2, waiting: 9) }
        #expect(test.counts.slots == 9 && test.gate.load.sample().slots == 9)
    }

    @Test func admissionsAndRejectionsAreCounted() {
        let test = makeGate(slots: 1, queueLimit: 1)
        #expect(test.tryEnter())
        #expect(!test.tryEnter() && !test.tryEnter(waitsForSlot: true))
        let snapshot = test.gate.snapshot
        #expect(snapshot.statistics.admittedImmediately == 1 && snapshot.statistics.refused == [.full: 1])
        #expect(snapshot.slots == 1 && snapshot.running == 1 && snapshot.expectedSeconds == nil)
    }

    @Test(arguments: [false, true]) func aFreedOrNewSlotGoesToTheWaiter(byResize: Bool) async throws {
        let test = makeGate(slots: 1, queueLimit: 1)
        #expect(test.tryEnter())
        let outcome = try await withClient { client, _ in
            // From another thread, once somebody waits.
            startThread(name: "leaver") {
                while test.counts.waiting == 0 {}
                if byResize { test.gate.resize(slots: 2) } else { test.leave() }
            }
            do throws(Gate.Refusal) {
                try await test.enter(AdmissionRequest(deadline: client.loop.now + 60_000_000_000), for: client)
                return "entered"
            } catch { return "\(error)" }
        }
        #expect(outcome == "entered")
        #expect(test.counts == (byResize ? (2, 2, 0) : (1, 1, 0)))
    }

    /// The slot is granted just as the wait times out. It must be used or returned.
    @Test func noSlotIsLostWhenAWaiterTimesOut() async throws {
        let test = makeGate(slots: 1, queueLimit: 8, rejectsLate: false)
        try await withClient { client, _ in
            for _ in 0..<60 {
                guard test.tryEnter() else {
                    Issue.record("a slot is lost")
                    return
                }
                let gaveUp = GivenUp()
                startThread(name: "leaver") {
                    // A thread that starts late finds nobody who waits any more.
                    while test.counts.waiting == 0, !gaveUp.flag.load(ordering: .acquiring) {}
                    // Spins until about the deadline below.
                    let until = mesh_monotonic_ns() + 15_000_000
                    while mesh_monotonic_ns() < until {}
                    test.leave()
                }
                do throws(Gate.Refusal) {
                    try await test.enter(AdmissionRequest(deadline: client.loop.now + 1_000_000), for: client)
                    test.leave()
                } catch {
                    gaveUp.flag.store(true, ordering: .releasing)
                    let alarm = Alarm(loop: client.loop)
                    while test.counts.running != 0 { await alarm.sleep(nanoseconds: 1_000_000) }
                }
            }
        }
        #expect(test.counts == (1, 0, 0))
    }
}
