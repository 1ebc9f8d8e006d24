import APITypes
import Base
import Gossip
import LocalModels
import Synchronization
import Testing
import Transport

@testable import Routing

private func record(_ number: Int) -> RequestRecord {
    let node = NodeID(site: "alpha", node: "a1")
    let labels = RequestLabels(
        user: "somebody@example.org", subject: "", model: "m", route: .chat, entry: node, server: node, outcome: .answered,
        status: 200)
    return RequestRecord(
        id: RequestID("a request with a long id \(number)"), at: UInt64(number), labels: SharedLabels(labels),
        tokens: TokenCount(input: 1, output: number, isEstimated: false), milliseconds: 1)
}

@Suite struct RecordRingTests {
    @Test func aFullRingRejectsRecordsUntilDrained() {
        let ring = RecordRing(capacity: 4)
        for round in 0..<3 {
            for number in 0..<4 { #expect(ring.put(record(round * 4 + number))) }
            #expect(!ring.put(record(99)))
            var taken: [RequestRecord] = []
            ring.take(into: &taken)
            #expect(taken.map(\.tokens.output) == (0..<4).map { round * 4 + $0 })
            #expect(ring.isEmpty)
        }
        // Remaining records are freed with the ring.
        #expect(ring.put(record(1)))
    }

    /// Each record arrives once, intact and in order.
    @Test func nothingIsLostBetweenTwoThreads() async {
        let ring = RecordRing(capacity: 8)
        let count = 50_000
        async let writer: Void = Task.detached {
            for number in 0..<count { while !ring.put(record(number)) { await Task.yield() } }
        }.value
        var taken: [RequestRecord] = []
        var next = 0
        while next < count {
            ring.take(into: &taken)
            for one in taken {
                guard one.tokens.output == next, one.id.description == "a request with a long id \(next)" else {
                    Issue.record("\(one.id) came where \(next) was expected")
                    return
                }
                next += 1
            }
            taken.removeAll(keepingCapacity: true)
            await Task.yield()
        }
        await writer
        #expect(ring.isEmpty)
    }
}

@Suite struct RequestJournalTests {
    @Test func drainDeliversAllRecordsInOrder() {
        let journal = RequestJournal()
        let seen = Locked<[Int]>([])
        journal.addReader { records, lost in
            #expect(lost == 0)
            seen.withLock { $0 += records.map(\.tokens.output) }
        }
        for round in 0..<100 {
            for number in 0..<10 { journal.put(record(round * 10 + number)) }
            journal.drain()
            #expect(seen.withLock { $0.count } == (round + 1) * 10)
        }
        #expect(seen.withLock { $0 } == Array(0..<1000))
    }

    @Test func recordsAreDeliveredWithoutADrain() async {
        let journal = RequestJournal()
        let (arrivals, arrived) = AsyncStream.makeStream(of: Int.self)
        journal.addReader { records, _ in for one in records { arrived.yield(one.tokens.output) } }
        var iterator = arrivals.makeAsyncIterator()
        for number in 0..<20 {
            journal.put(record(number))
            #expect(await iterator.next() == number)
        }
    }

    /// Lost records are reported with the next group.
    @Test func overflowIsCountedAsLost() {
        let journal = RequestJournal()
        let delivered = Locked((records: 0, lost: 0))
        // Blocks the background delivery until all records are added.
        let isFull = Atomic(false)
        journal.addReader { records, lost in
            while !isFull.load(ordering: .acquiring) {}
            delivered.withLock { $0 = ($0.records + records.count, $0.lost + lost) }
        }
        let one = record(1)
        let count = 3 * RequestJournal.overflowLimit
        for _ in 0..<count { journal.put(one) }
        isFull.store(true, ordering: .releasing)
        journal.drain()
        let (records, lost) = delivered.withLock { $0 }
        #expect(records + lost == count)
        // At most one group was being delivered while the rest arrived.
        #expect(lost >= RequestJournal.overflowLimit)
    }
}

@Suite struct WriteQueueTests {
    private func records(_ numbers: Range<Int>) -> [RequestRecord] { numbers.map(record) }

    /// `put` returns true only when a writer has to start.
    @Test func groupsStayUntilTheyAreWritten() {
        let queue = WriteQueue<RequestRecord>(limit: 100)
        #expect(queue.stopIfEmpty())
        #expect(queue.put(records(0..<3)))
        #expect(!queue.put(records(3..<5)) && !queue.put(records(5..<9)))
        #expect(queue.first()?.records.count == 3 && queue.first()?.isAll == false)
        #expect(queue.first(about: 4).map(\.count) == [3, 2])
        #expect(!queue.stopIfEmpty())
        queue.wrote(groups: 2)
        #expect(queue.first()?.records.map(\.tokens.output) == [5, 6, 7, 8] && queue.first()?.isAll == true)
        queue.wrote()
        #expect(queue.first() == nil && queue.first(about: 4).isEmpty)
        #expect(queue.stopIfEmpty())
        #expect(queue.put(records(9..<10)))
        #expect(queue.counts == (1, 9, 0))
    }

    @Test func recordsOverTheLimitAreDroppedAndCounted() {
        let queue = WriteQueue<RequestRecord>(limit: 5)
        _ = queue.put(records(0..<3), lost: 2)
        _ = queue.put(records(3..<9))
        _ = queue.put(records(9..<10))
        #expect(queue.first(about: 100).joined().map(\.tokens.output) == [0, 1, 2, 3, 4])
        #expect(queue.counts == (5, 0, 7))
        #expect(queue.takeDropped() == 7 && queue.takeDropped() == 0)
        #expect(queue.take()?.count == 3)
        #expect(queue.put(records(0..<1)) == false)
    }
}
