import Base
import Synchronization
import Transport

/// Collects the records of finished requests from all event loops and delivers them to its readers: accounts, signed records, log and metrics.
/// A request only adds one record to the ring buffer of its event loop.
public final class RequestJournal: Sendable {
    /// Receives a group of finished requests and the number of records that were dropped before it. Must not block.
    public typealias Reader = @Sendable (_ records: [RequestRecord], _ lost: Int) -> Void

    /// Delay before records are delivered. A process that is killed loses at most this much.
    static let gatherMilliseconds = 15
    /// Maximum number of records outside the ring buffers.
    static let overflowLimit = 65_536

    private struct State {
        var readers: [Reader] = []
        var rings: [RecordRing] = []
    }

    private let state = Locked(State())
    /// Records from other threads, and those that did not fit into a full ring buffer.
    private let overflow = WriteQueue<RequestRecord>(limit: overflowLimit)
    /// Serializes deliveries. Readers get records in order, and `drain` returns only after a running delivery has ended.
    private let delivery = Locked(())
    /// Whether a delivery is scheduled.
    private let isScheduled = Atomic<Bool>(false)

    public init() {}

    /// Adds a reader of all later records.
    public func addReader(_ reader: @escaping Reader) { state.withLock { $0.readers.append(reader) } }

    /// Adds the record of a request that ran on `worker`. Never blocks.
    func put(_ record: consuming RequestRecord, from worker: WorkerContext) {
        let ring = worker.attachment(WorkerRing.self) { WorkerRing(newRing()) }.ring
        if ring.hasRoom { ring.put(record) } else { putInOverflow(record) }
        wake()
    }

    /// Adds a record from any thread. Never waits for a reader.
    public func put(_ record: RequestRecord) {
        putInOverflow(record)
        wake()
    }

    private func newRing() -> RecordRing {
        let ring = RecordRing()
        state.withLock { $0.rings.append(ring) }
        return ring
    }

    @inline(never)
    private func putInOverflow(_ record: RequestRecord) { _ = overflow.put([record]) }

    private func wake() {
        guard !isScheduled.load(ordering: .sequentiallyConsistent),
            !isScheduled.exchange(true, ordering: .sequentiallyConsistent)
        else { return }
        Task { await run() }
    }

    private func run() async {
        repeat {
            try? await Task.sleep(for: .milliseconds(Self.gatherMilliseconds))
            drain()
        } while !stopIfEmpty()
    }

    /// Whether there is nothing left to deliver. The next record then schedules a new delivery.
    private func stopIfEmpty() -> Bool {
        isScheduled.store(false, ordering: .sequentiallyConsistent)
        let isEmpty = overflow.counts.held == 0 && state.withLock { $0.rings.allSatisfy(\.isEmpty) }
        return isEmpty || isScheduled.exchange(true, ordering: .sequentiallyConsistent)
    }

    /// Delivers all records now, so that a reader knows every request that has ended.
    public func drain() {
        delivery.withLock { _ in
            let (readers, rings) = state.withLock { ($0.readers, $0.rings) }
            let others = overflow.first(about: Self.overflowLimit)
            overflow.wrote(groups: others.count)
            let lost = Int(overflow.takeDropped())
            var records = others.isEmpty ? [] : Array(others.joined())
            for ring in rings { ring.take(into: &records) }
            guard !records.isEmpty || lost > 0 else { return }
            for reader in readers { reader(records, lost) }
        }
    }

    private final class WorkerRing {
        let ring: RecordRing
        init(_ ring: RecordRing) { self.ring = ring }
    }
}

/// A lock-free ring buffer with one producer and one consumer: an event loop adds finished requests, the journal removes them.
///
/// `@unchecked Sendable`: the slots from `taken` to `put` belong to the consumer, all others to the producer. Each side publishes its progress with
/// an atomic store.
package final class RecordRing: @unchecked Sendable {
    private let slots: UnsafeMutablePointer<RequestRecord>
    private let capacity: Int
    /// Total number of records added and removed.
    private let put = Atomic<Int>(0)
    private let taken = Atomic<Int>(0)

    /// - Parameter capacity: a power of two.
    package init(capacity: Int = 1024) {
        precondition(capacity > 0 && capacity & (capacity - 1) == 0, "the capacity is a power of two")
        self.capacity = capacity
        slots = .allocate(capacity: capacity)
    }

    deinit {
        for index in taken.load(ordering: .relaxed)..<put.load(ordering: .relaxed) {
            (slots + index % capacity).deinitialize(count: 1)
        }
        slots.deallocate()
    }

    var isEmpty: Bool { put.load(ordering: .sequentiallyConsistent) == taken.load(ordering: .relaxed) }

    /// Whether `put` would succeed. Only the event loop that owns the ring may ask.
    var hasRoom: Bool { put.load(ordering: .relaxed) - taken.load(ordering: .acquiring) < capacity }

    /// Adds a record. Only the event loop that owns the ring may call this.
    ///
    /// - Returns: false if the ring is full.
    @discardableResult
    package func put(_ record: consuming RequestRecord) -> Bool {
        guard hasRoom else { return false }
        let index = put.load(ordering: .relaxed)
        (slots + index & (capacity - 1)).initialize(to: record)
        put.store(index + 1, ordering: .sequentiallyConsistent)
        return true
    }

    /// Moves all records to the end of `records`. Only one thread at a time may call this.
    package func take(into records: inout [RequestRecord]) {
        let end = put.load(ordering: .acquiring)
        var index = taken.load(ordering: .relaxed)
        records.reserveCapacity(records.count + end - index)
        while index < end {
            records.append((slots + index & (capacity - 1)).move())
            index += 1
        }
        taken.store(end, ordering: .releasing)
    }
}
