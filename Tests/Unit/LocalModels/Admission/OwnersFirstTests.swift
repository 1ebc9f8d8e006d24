import Base
import Dispatching
import Gossip
import Scaling
import Selection
import Testing
import Transport

@testable import LocalModels

/// New in each run. A failure names its seed.
private let seeds = (0..<1).map { _ in UInt64.random(in: 0 ... .max) }

/// Runs a gate's state in virtual time, and returns a percentile of the owners' wait in seconds, and the guests' requests.
///
/// - Parameter burst: the owners' requests that arrive together.
private func simulate(slots: Int, ownLoad: Double, burst: Int, hasGuests: Bool, seed: UInt64) -> (wait: Double, guests: Int)
{
    var settings = Gate.Settings()
    (settings.isLending, settings.queueLimit) = (true, 100_000)
    var state = Gate(slots: slots, settings: settings).state.withLock { $0 }
    var (own, guest) = (SeededGenerator(seed: seed), SeededGenerator(seed: ~seed))
    func exponential(_ random: inout SeededGenerator) -> Double { -binaryLogarithm(1 - random.unit()) * 0.693 }
    let meanSeconds = 8.0
    var visitor = DispatchRequest()
    visitor.isGuest = true
    var guestTickets: Set<Dispatcher.Ticket> = []
    var ends: [(at: Double, ticket: Dispatcher.Ticket)] = []
    var queued: [(at: Double, seconds: Double)] = []
    var (waits, guests, arrivesAt) = ([Double](), 0, 1.0)
    while waits.count < 6000 {
        let first = ends.indices.min { ends[$0].at < ends[$1].at }.flatMap { ends[$0].at < arrivesAt ? $0 : nil }
        let now = first.map { ends[$0].at } ?? arrivesAt
        let clock = UInt64(now * 1e9)
        if let first {
            state.dispatcher.onEnd(of: ends.remove(at: first).ticket)
        } else {
            for _ in 0..<burst {
                state.noteOwner(isBlocked: state.running + state.dispatcher.queue.count >= slots, now: clock)
                _ = state.dispatcher.enqueue(DispatchRequest())
                queued.append((now, meanSeconds * exponential(&own)))
            }
            arrivesAt += exponential(&own) * meanSeconds * Double(burst) / (ownLoad * Double(slots))
        }
        while hasGuests, state.dispatcher.guestQueue.count < slots, let ticket = state.dispatcher.enqueue(visitor)?.ticket {
            guestTickets.insert(ticket)
        }
        for ticket in state.dispatcher.dispatch(now: now) {
            let isGuest = guestTickets.remove(ticket) != nil
            let request = isGuest ? (at: now, seconds: meanSeconds * exponential(&guest)) : queued.removeFirst()
            ends.append((now + request.seconds, ticket))
            if isGuest { guests += 1 } else { waits.append(now - request.at) }
        }
    }
    // The requests of a burst wait together, so a run has too few independent samples for their p99.
    return (waits.sorted()[waits.count * (burst == 1 ? 99 : 96) / 100], guests)
}

@Suite struct OwnersFirstTests {
    @Test(arguments: [(16, 0.25, 1), (16, 0.25, 4), (64, 0.5, 1), (64, 0.25, 12), (4, 0.1, 1)], seeds)
    func guestsHardlyRaiseTheOwnersWait(shape: (slots: Int, load: Double, burst: Int), seed: UInt64) {
        let (alone, shared) = (
            simulate(slots: shape.slots, ownLoad: shape.load, burst: shape.burst, hasGuests: false, seed: seed),
            simulate(slots: shape.slots, ownLoad: shape.load, burst: shape.burst, hasGuests: true, seed: seed)
        )
        #expect(shared.wait <= max(1.1 * alone.wait, alone.wait + 1))
        #expect(shared.guests > 50)
    }

    @Test func guestsGetEverySlotOutsideTheReserveWhileNoOwnerIsAbout() {
        var settings = Gate.Settings()
        settings.reserve = 0.25
        let test = TestGate(slots: 8, settings: settings)
        #expect((0..<8).count { _ in test.tryEnter(isGuest: true) } == 6)
        #expect((0..<8).count { _ in test.tryEnter() } == 2)
    }

    @Test func aQueuedGuestClaimsOnlyASlotThatGuestsMayHave() {
        var settings = Gate.Settings()
        settings.reserve = 0.5
        let test = TestGate(slots: 8, settings: settings)
        #expect((0..<8).count { _ in test.tryEnter(isGuest: true) } == 4)
        #expect(test.tryEnter())
        var guest = DispatchRequest()
        guest.isGuest = true
        test.gate.state.withLock { [guest] in _ = $0.dispatcher.enqueue(guest) }
        #expect(!test.gate.claimYield(isGuest: false, now: Gate.preemptionDelayNanoseconds))
        #expect(test.gate.claimYield(isGuest: true, now: Gate.preemptionDelayNanoseconds))
    }

    @Test func theSlotsKeptAfterABurstAreLentAgainWhenTheOwnersPause() {
        var reserve = OwnerReserve(share: 0)
        for position in 1...8 {
            reserve.onOwnRequest(now: 100)
            reserve.onOwnerBlocked(position: position, seconds: nil, slots: 16, guests: 14)
        }
        let admitted = [110.0, 120].map { now in
            (0..<16).count { reserve.admitsGuest(slots: 16, running: $0, guests: $0, now: now) }
        }
        #expect(admitted == [6, 14])
    }

    @Test func withoutLendingOrAReserveNobodyComesFirst() {
        #expect(!Gate(slots: 8).putsOwnersFirst)
    }
}
