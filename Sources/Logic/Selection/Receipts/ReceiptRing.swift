import Base

/// A ring buffer of this node's latest receipts, bounded in count and bytes.
///
/// It stores trails and builds receipts only when they are read. Adding a trail returns the storage of an evicted one for reuse.
public final class ReceiptRing: Sendable {
    public struct Limits: Sendable, Equatable {
        public var count = 512
        public var bytes = 8 << 20
        /// The share of uneventful requests, from 0 to 1, whose receipts are passed on for persistent storage.
        public var sampledShare = 0.01
        public init() {}
    }

    private struct State {
        /// The trail with ID n is at index n modulo the limit. `oldest` is the lowest ID present.
        var slots: ContiguousArray<TrailSlot?>
        var oldest: UInt64
        var next: UInt64
        var bytes = 0

        func index(_ id: UInt64) -> Int { Int(id % UInt64(slots.count)) }

        /// A copy of a trail; nil if it was purged.
        func trail(_ id: UInt64) -> ReceiptTrail? { slots[index(id)]?.trail }

        /// Empties a slot and returns what it held.
        mutating func remove(_ id: UInt64) -> TrailSlot? {
            let slot = slots[index(id)].take()
            bytes -= slot?.trail.bytes ?? 0
            return slot
        }

        mutating func removeOldest() -> TrailSlot? {
            oldest += 1
            return remove(oldest - 1)
        }
    }

    public let limits: Limits
    /// Each trail holds what its replay needs, even for candidates that have left the view.
    private let state: Locked<State>
    private let onPersist: (@Sendable (ReceiptTrail) -> Void)?

    /// - Parameters:
    ///   - firstID: higher than all earlier IDs, including those before a restart.
    ///   - onPersist: receives the trails that should outlive the ring. Must not block.
    public init(
        limits: Limits = Limits(), firstID: UInt64 = 1, onPersist: (@Sendable (ReceiptTrail) -> Void)? = nil
    ) {
        precondition(limits.count > 0, "the count limit must be positive")
        self.limits = limits
        self.onPersist = onPersist
        state = Locked(
            State(
                slots: ContiguousArray(repeating: nil, count: limits.count), oldest: firstID, next: firstID))
    }

    /// Takes over a finished trail. The caller must not use the slot afterwards.
    ///
    /// - Returns: the cleared slot of an evicted trail, for reuse.
    public func add(_ slot: TrailSlot) -> TrailSlot? {
        let isNoteworthy = slot.trail.finish()
        let (evicted, toPersist) = state.withLock { state -> (TrailSlot?, TrailSlot?) in
            let id = state.next
            slot.trail.id = id
            let toPersist = onPersist != nil && (isNoteworthy || isSampled(id)) ? slot.copy() : nil
            let evicted = id - state.oldest == UInt64(state.slots.count) ? state.removeOldest() : nil
            // Requests for one model share their candidate list until the view changes, so count it only once.
            if id > state.oldest, let newest = state.slots[state.index(id - 1)],
                newest.trail.sharesCandidates(with: slot.trail.candidates)
            {
                newest.trail.bytes -= slot.trail.sizeOfCandidates
                state.bytes -= slot.trail.sizeOfCandidates
            }
            state.bytes += slot.trail.bytes
            state.slots[state.index(id)] = slot
            state.next += 1
            while state.bytes > limits.bytes, state.next - state.oldest > 1 { _ = state.removeOldest() }
            return (evicted, toPersist)
        }
        evicted?.trail.clear()
        if let toPersist { persist(toPersist) }
        return evicted
    }

    @inline(never)
    private func persist(_ slot: TrailSlot) { onPersist?(slot.trail) }

    /// Samples the configured share evenly over all IDs, using the Weyl sequence of the golden ratio.
    private func isSampled(_ id: UInt64) -> Bool {
        Double((id &* 0x9e37_79b9_7f4a_7c15) >> 11) * 0x1p-53 < limits.sampledShare
    }

    /// Deletes all receipts of a user, leaving their slots empty.
    ///
    /// - Parameter user: the user name, as in the receipts.
    /// - Returns: the IDs of the deleted receipts.
    public func purge(user: String, ignoringCase: Bool = true) -> [UInt64] {
        state.withLock { state in
            var purged: [UInt64] = []
            for id in state.oldest..<state.next {
                let name = state.slots[state.index(id)]?.trail.user
                guard name == user || ignoringCase && name?.lowercased() == user.lowercased() else { continue }
                _ = state.remove(id)
                purged.append(id)
            }
            return purged
        }
    }

    // MARK: Reading

    /// The latest trails, newest first.
    ///
    /// - Returns: at most `limit` trails that match `fits`, and the oldest ID in the ring.
    public func latest(
        _ limit: Int, where fits: (ReceiptTrail) -> Bool = { _ in true }
    ) -> (trails: [ReceiptTrail], oldest: UInt64) {
        let (all, oldest) = copy()
        return (Array(all.lazy.filter(fits).prefix(max(0, limit))), oldest)
    }

    public func find(id: UInt64) -> ReceiptTrail? {
        state.withLock { state in
            guard state.oldest <= id, id < state.next else { return nil }
            return state.trail(id)
        }
    }

    public func find(requestID: String) -> ReceiptTrail? {
        let id = RequestID(requestID)
        return copy().trails.first { $0.request == id }
    }

    /// The number and total size of the stored receipts.
    public var size: (count: Int, bytes: Int) { state.withLock { (Int($0.next - $0.oldest), $0.bytes) } }

    /// The trails from an ID on, in order. If there are more than `limit`, the newest are returned.
    ///
    /// - Returns: the trails and the next ID to be assigned.
    public func since(_ id: UInt64, atMost limit: Int) -> (trails: [ReceiptTrail], next: UInt64) {
        state.withLock { state in
            let first = max(id, state.oldest, state.next - min(state.next, UInt64(limit)))
            guard first < state.next else { return ([], state.next) }
            return ((first..<state.next).compactMap { state.trail($0) }, state.next)
        }
    }

    private func copy() -> (trails: [ReceiptTrail], oldest: UInt64) {
        state.withLock { state in
            let ids = stride(from: state.next, to: state.oldest, by: -1)
            return (ids.compactMap { state.trail($0 - 1) }, state.oldest)
        }
    }
}

extension ReceiptTrail {
    /// Sets `bytes`, and returns `isNoteworthy`.
    fileprivate mutating func finish() -> Bool {
        bytes = size
        return isNoteworthy
    }

    /// Approximate memory use, in bytes.
    var size: Int {
        MemoryLayout<ReceiptTrail>.stride + samples.capacity * MemoryLayout<LiveLoad.Sample>.stride
            + marks.capacity * MemoryLayout<Mark>.stride + textBytes + 256 + sizeOfCandidates
            + laterCandidates.reduce(0) { $0 + Self.size(of: $1) }
    }

    private var textBytes: Int {
        marks.indices.reduce(outcome.text.utf8.count) { sum, index in
            switch marks[index].ended {
            case .failed(let reason), .interrupted(let reason): sum + reason.utf8.count
            default: sum
            }
        }
    }

    /// Approximate size of the candidate list, including each candidate's own storage.
    var sizeOfCandidates: Int { Self.size(of: candidates) }

    private static func size(of candidates: [Candidate]) -> Int {
        candidates.count * (MemoryLayout<Candidate>.stride + 512)
    }

    func sharesCandidates(with other: [Candidate]) -> Bool {
        guard candidates.count == other.count else { return false }
        return candidates.withUnsafeBufferPointer { own in
            other.withUnsafeBufferPointer { own.baseAddress == $0.baseAddress }
        }
    }
}

/// The storage of one trail. It moves between a request and the ring as a reference, so that the trail is not copied.
///
/// `@unchecked Sendable`: a slot belongs either to one request, on its worker, or to the ring, under its lock.
public final class TrailSlot: @unchecked Sendable {
    public var trail: ReceiptTrail

    public init(_ trail: ReceiptTrail = ReceiptTrail()) { self.trail = trail }

    @inline(never)
    fileprivate func copy() -> TrailSlot { TrailSlot(trail) }
}
