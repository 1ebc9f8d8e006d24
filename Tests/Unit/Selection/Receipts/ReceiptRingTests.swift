import Base
import Gossip
import Testing

@testable import Selection

@Suite struct ReceiptRingTests {
    private func limits(_ edit: (inout ReceiptRing.Limits) -> Void) -> ReceiptRing.Limits {
        var limits = ReceiptRing.Limits()
        edit(&limits)
        return limits
    }

    private func candidates(_ count: Int) -> [Candidate] {
        (0..<count).map {
            Candidate(
                node: NodeID(site: "s\($0)", node: "n1"), isLocal: false, nodeState: .alive, isDraining: false,
                variant: Variant(id: "m", state: .running, backend: "openai"), load: LiveLoad())
        }
    }

    @discardableResult
    private func add(
        _ ring: ReceiptRing, _ name: String, _ candidates: [Candidate] = [], outcome: ReceiptTrail.Outcome = .answered,
        user: String = "u"
    ) -> ReceiptTrail {
        var trail = ReceiptTrail()
        trail.begin(
            requestID: RequestID(name), user: user, entry: NodeID(site: "a", node: "a1"), needs: RequestNeeds(model: "m"),
            candidates: candidates, at: 0, now: 1)
        var attemptPlan = AttemptPlan()
        var random = SplitMix64(seed: 1)
        _ = trail.next(&attemptPlan, Choice(), for: RequestNeeds(model: "m"), now: 1, random: &random)
        trail.outcome = outcome
        return ring.add(TrailSlot(trail))?.trail ?? ReceiptTrail()
    }

    @Test func keepsTheLatestNewestFirst() {
        let ring = ReceiptRing(limits: limits { $0.count = 4 })
        for number in 0..<10 { add(ring, "r\(number)") }
        #expect(ring.latest(10).trails.map(\.requestID) == ["r9", "r8", "r7", "r6"])
        #expect(ring.latest(10).oldest == 7)
        #expect(ring.latest(2).trails.map(\.requestID) == ["r9", "r8"])
        #expect(ring.latest(2) { $0.requestID < "r9" }.trails.map(\.requestID) == ["r8", "r7"])
        #expect(ring.latest(-1).trails.isEmpty)
    }

    @Test func listsTrailsSinceAnID() {
        let ring = ReceiptRing(limits: limits { $0.count = 4 })
        #expect(ring.since(0, atMost: 3).trails.isEmpty && ring.since(0, atMost: 3).next == 1)
        for number in 1...6 { add(ring, "r\(number)") }
        #expect(ring.since(5, atMost: 9).trails.map(\.requestID) == ["r5", "r6"])
        #expect(ring.since(0, atMost: 9).trails.map(\.requestID) == ["r3", "r4", "r5", "r6"])
        #expect(ring.since(4, atMost: 2).trails.map(\.requestID) == ["r5", "r6"])
        #expect(ring.since(7, atMost: 2).trails.isEmpty && ring.since(4, atMost: 0).next == 7)
    }

    @Test func oneIsFoundByEitherId() {
        let ring = ReceiptRing(limits: limits { $0.count = 4 }, firstID: 1000)
        #expect(ring.find(id: 1000) == nil && ring.latest(1).oldest == 1000)
        for number in 0..<6 { add(ring, "r\(number)") }
        #expect(ring.find(id: 1005)?.requestID == "r5" && ring.find(id: 1002)?.requestID == "r2")
        for id: UInt64 in [0, 1, 1001, 1006, .max] { #expect(ring.find(id: id) == nil) }
        #expect(ring.find(requestID: "r3")?.id == 1003)
        #expect(ring.find(requestID: "r1") == nil)
    }

    @Test func purgingAUserRemovesTheirTrails() {
        let ring = ReceiptRing(limits: limits { $0.count = 4 })
        for number in 1...6 { add(ring, "r\(number)", candidates(3), user: number % 2 == 0 ? "alice" : "bob") }
        #expect(ring.purge(user: "alice") == [4, 6] && ring.purge(user: "alice").isEmpty)
        #expect(ring.find(id: 6) == nil && ring.find(requestID: "r4") == nil && ring.find(id: 5)?.requestID == "r5")
        #expect(ring.latest(10).trails.map(\.requestID) == ["r5", "r3"])
        for number in 7...10 { add(ring, "r\(number)") }
        #expect(ring.latest(10).trails.map(\.requestID) == ["r10", "r9", "r8", "r7"] && ring.size.bytes > 0)
    }

    @Test func itIsBoundedInBytes() {
        let ring = ReceiptRing(
            limits: limits {
                $0.count = 1000
                $0.bytes = 200_000
            })
        for number in 0..<600 {
            // A list of their own each: the view changes all the time.
            add(ring, "r\(number)", candidates(20))
            #expect(ring.size.bytes <= 200_000)
        }
        let held = ring.latest(1000).trails
        #expect(held.count == ring.size.count && held.count > 2 && held.count < 50)
        #expect(held.map(\.requestID) == (0..<held.count).map { "r\(599 - $0)" })
        // One that is too large by itself is there all the same: it is the latest.
        add(ring, "large", candidates(64), outcome: .failed(String(repeating: "x", count: 300_000)))
        #expect(ring.latest(10).trails.map(\.requestID) == ["large"])
        add(ring, "small")
        #expect(ring.latest(10).trails.map(\.requestID) == ["small"])
    }

    @Test func aSharedCandidateListIsCountedOnce() {
        let ring = ReceiptRing(limits: limits { $0.count = 100 })
        let shared = candidates(20)
        add(ring, "first", shared)
        let one = ring.size.bytes
        for number in 0..<300 { add(ring, "r\(number)", shared) }
        #expect(ring.size.count == 100)
        #expect(ring.size.bytes < one + 100 * 6000)
        // And given back: the count does not drift.
        for number in 0..<300 { add(ring, "e\(number)") }
        let empty = ring.size.bytes
        for number in 0..<300 { add(ring, "f\(number)", number % 2 == 0 ? shared : candidates(9)) }
        for number in 0..<300 { add(ring, "g\(number)") }
        #expect(ring.size.bytes == empty)
    }

    @Test func evictedStorageIsReused() {
        let ring = ReceiptRing(limits: limits { $0.count = 16 })
        for number in 0..<16 { add(ring, "r\(number)", candidates(30)) }
        let back = add(ring, "more", candidates(30))
        #expect(back.samples.capacity >= 30 && back.samples.isEmpty && back.requestID.isEmpty)
    }

    @Test(arguments: [0, 0.01, 0.3, 1]) func theSampledShareIsPersisted(share: Double) {
        let onPersist = Locked(0)
        let ring = ReceiptRing(limits: limits { $0.sampledShare = share }, firstID: 77) { _ in onPersist.withLock { $0 += 1 }
        }
        for number in 0..<10_000 { add(ring, "r\(number)") }
        let expected = 10_000 * share
        #expect((expected * 0.9...expected * 1.1).contains(Double(onPersist.withLock { $0 })))
    }

    @Test func failuresAreAlwaysPersisted() {
        let onPersist = Locked<[String]>([])
        let ring = ReceiptRing(limits: limits { $0.sampledShare = 0 }) { trail in
            onPersist.withLock { $0.append("\(trail.requestID) \(trail.id) \(trail.candidates.count)") }
        }
        add(ring, "good", candidates(3))
        add(ring, "bad", candidates(3), outcome: .failed("why"))
        add(ring, "cut", candidates(3), outcome: .interrupted("why"))
        #expect(onPersist.withLock { $0 } == ["bad 2 3", "cut 3 3"])
    }

    @Test func concurrentAdditions() async {
        let ring = ReceiptRing(limits: limits { $0.count = 64 })
        let shared = candidates(5)
        await withTaskGroup(of: Void.self) { group in
            for worker in 0..<8 {
                group.addTask { for number in 0..<500 { add(ring, "\(worker)-\(number)", shared) } }
            }
        }
        let (held, oldest) = ring.latest(100)
        #expect(held.count == 64 && oldest == 4000 - 63)
        #expect(held.map(\.id) == (oldest...4000).reversed().map { $0 })
    }
}
