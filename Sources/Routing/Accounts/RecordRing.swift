import Synchronization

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
        for place in taken.load(ordering: .relaxed)..<put.load(ordering: .relaxed) {
            (slots + place % capacity).deinitialize(count: 1)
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
        let place = put.load(ordering: .relaxed)
        (slots + place & (capacity - 1)).initialize(to: record)
        put.store(place + 1, ordering: .sequentiallyConsistent)
        return true
    }

    /// Moves all records to the end of `records`. Only one thread at a time may call this.
    package func take(into records: inout [RequestRecord]) {
        let end = put.load(ordering: .acquiring)
        var place = taken.load(ordering: .relaxed)
        records.reserveCapacity(records.count + end - place)
        while place < end {
            records.append((slots + place & (capacity - 1)).move())
            place += 1
        }
        taken.store(end, ordering: .releasing)
    }
}
