import Base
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
    let (owner, visitor) = (QueuedRequest(Entrant()), QueuedRequest(Entrant(isGuest: true)))
    var ends: [(at: Double, isGuest: Bool)] = []
    var queued: [(at: Double, seconds: Double)] = []
    var (waits, guests, arrivesAt) = ([Double](), 0, 1.0)
    while waits.count < 6000 {
        let first = ends.indices.min { ends[$0].at < ends[$1].at }.flatMap { ends[$0].at < arrivesAt ? $0 : nil }
        let now = first.map { ends[$0].at } ?? arrivesAt
        let clock = UInt64(now * 1e9)
        if let first {
            state.running -= 1
            if ends.remove(at: first).isGuest { state.runningGuests -= 1 }
        } else {
            for _ in 0..<burst {
                state.noteOwner(isBlocked: state.running + state.queue.count >= slots, now: clock)
                _ = state.queue.add(owner, AdmissionRequest())
                queued.append((now, meanSeconds * exponential(&own)))
            }
            arrivesAt += exponential(&own) * meanSeconds * Double(burst) / (ownLoad * Double(slots))
        }
        while hasGuests, state.guestQueue.count < slots { _ = state.guestQueue.add(visitor, AdmissionRequest()) }
        for isGuest in state.admitQueued(now: clock).map(\.entrant.isGuest) {
            let request = isGuest ? (at: now, seconds: meanSeconds * exponential(&guest)) : queued.removeFirst()
            ends.append((now + request.seconds, isGuest))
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
        let gate = Gate(slots: 8, settings: settings)
        #expect((0..<8).count { _ in gate.tryEnter(as: Entrant(isGuest: true)) } == 6)
        #expect((0..<8).count { _ in gate.tryEnter() } == 2)
    }

    @Test func aQueuedGuestClaimsOnlyASlotThatGuestsMayHave() {
        var settings = Gate.Settings()
        settings.reserve = 0.5
        let gate = Gate(slots: 8, settings: settings)
        #expect((0..<8).count { _ in gate.tryEnter(as: Entrant(isGuest: true)) } == 4)
        #expect(gate.tryEnter())
        gate.state.withLock { state in
            state.interactiveQueued = 1
            state.interactiveGuestsQueued = 1
        }
        #expect(!gate.claimYield(isGuest: false, now: Gate.preemptionDelayNanoseconds))
        #expect(gate.claimYield(isGuest: true, now: Gate.preemptionDelayNanoseconds))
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

    @Test(arguments: seeds) func tokensFollowTheWeightsEvenIfTheLightestFloodsTheQueue(seed: UInt64) {
        var (weights, random) = (QueueWeights(), SeededGenerator(seed: seed))
        (weights.sites, weights.projects) = (["a": 3, "b": 0.5], ["climate": 2])
        let senders: [(site: String, project: String?, share: Double)] = [
            ("b", nil, 0.5 / 4.5), ("a", "climate", 2 / 4.5), ("a", "other", 1 / 4.5), ("c", nil, 1 / 4.5),
        ]
        var queue = FairQueue<(sender: Int, tokens: Int)>(settings: .init(capacity: 64))
        var served = senders.map { _ in 0.0 }
        for _ in 0..<4000 {
            for (index, sender) in senders.enumerated() {
                var request = AdmissionRequest(
                    entry: AdmissionRequest.key(sender.site), tokens: .random(in: 300...4000, using: &random))
                request.weigh(site: sender.site, project: sender.project, by: weights)
                for _ in 0..<(index == 0 ? 3 : 1) { _ = queue.addDisplacing((index, request.tokens), request) }
            }
            if let next = queue.next() { served[next.sender] += Double(next.tokens) }
        }
        for (tokens, sender) in zip(served, senders) { #expect(abs(tokens / served.reduce(0, +) / sender.share - 1) < 0.05) }
        #expect(queue.count <= 64)
    }
}
