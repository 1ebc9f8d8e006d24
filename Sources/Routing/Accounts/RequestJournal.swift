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
        /// Records from other threads, and those that did not fit into a full ring buffer.
        var others: [RequestRecord] = []
        /// Number of dropped records since the last delivery.
        var lost = 0
    }

    private let state = Locked(State())
    /// Serializes deliveries. Readers get records in order, and `drain` returns only after a running delivery has ended.
    private let delivery = Locked(())
    /// Whether a delivery is scheduled.
    private let isAwaited = Atomic<Bool>(false)

    public init() {}

    /// Adds a reader of all later records.
    public func bring(to reader: @escaping Reader) { state.withLock { $0.readers.append(reader) } }

    /// Adds the record of a request that ran on `worker`. Never blocks.
    func put(_ record: consuming RequestRecord, from worker: WorkerContext) {
        let ring = worker.attachment(WorkerRing.self) { WorkerRing(newRing()) }.ring
        if ring.hasRoom { ring.put(record) } else { putAside(record) }
        wake()
    }

    /// Adds a record from any thread. Never waits for a reader.
    public func put(_ record: RequestRecord) {
        putAside(record)
        wake()
    }

    private func newRing() -> RecordRing {
        let ring = RecordRing()
        state.withLock { $0.rings.append(ring) }
        return ring
    }

    private func putAside(_ record: RequestRecord) {
        state.withLock { state in
            guard state.others.count < Self.overflowLimit else {
                state.lost += 1
                return
            }
            state.others.append(record)
        }
    }

    private func wake() {
        guard !isAwaited.load(ordering: .sequentiallyConsistent),
            !isAwaited.exchange(true, ordering: .sequentiallyConsistent)
        else { return }
        Task { await run() }
    }

    private func run() async {
        repeat {
            try? await Task.sleep(for: .milliseconds(Self.gatherMilliseconds))
            drain()
        } while !endsWait()
    }

    /// Whether there is nothing left to deliver. The next record then schedules a new delivery.
    private func endsWait() -> Bool {
        isAwaited.store(false, ordering: .sequentiallyConsistent)
        let isEmpty = state.withLock { state in state.others.isEmpty && state.rings.allSatisfy(\.isEmpty) }
        return isEmpty || isAwaited.exchange(true, ordering: .sequentiallyConsistent)
    }

    /// Delivers all records now, so that a reader knows every request that has ended.
    public func drain() {
        delivery.withLock { _ in
            let (readers, rings, others, lost) = state.withLock { state in
                defer { (state.others, state.lost) = ([], 0) }
                return (state.readers, state.rings, state.others, state.lost)
            }
            var records = others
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
