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
        var trails: ContiguousArray<ReceiptTrail>
        var oldest: UInt64
        var next: UInt64
        var bytes = 0

        func trail(_ id: UInt64) -> Int { Int(id % UInt64(trails.count)) }
    }

    public let limits: Limits
    /// Each trail holds what its replay needs, even for candidates that have left the view.
    private let state: Locked<State>
    private let kept: (@Sendable (ReceiptTrail) -> Void)?

    /// - Parameters:
    ///   - firstID: higher than all earlier IDs, including those before a restart.
    ///   - kept: receives the trails that should outlive the ring. Must not block.
    public init(
        limits: Limits = Limits(), firstID: UInt64 = 1, kept: (@Sendable (ReceiptTrail) -> Void)? = nil
    ) {
        precondition(limits.count > 0, "the count limit must be positive")
        self.limits = limits
        self.kept = kept
        state = Locked(
            State(
                trails: ContiguousArray(repeating: ReceiptTrail(), count: limits.count), oldest: firstID, next: firstID))
    }

    /// Stores a trail and replaces it with an empty one that reuses evicted storage.
    func add(_ trail: inout ReceiptTrail) {
        let isNoteworthy = trail.isNoteworthy
        var toKeep: ReceiptTrail?
        state.withLock { state in
            trail.id = state.next
            if kept != nil, isNoteworthy || isSampled(trail.id) { toKeep = trail }
            let index = state.trail(trail.id)
            let newest = state.next > state.oldest ? state.trail(state.next - 1) : nil
            if state.next - state.oldest == UInt64(state.trails.count) { Self.drop(oldest: &state, at: index) }
            trail.bytes = trail.size
            // Requests for one model share their candidate list until the view changes, so count it only once.
            if let newest, newest != index, trail.sharesCandidates(with: state.trails[newest]) {
                state.trails[newest].bytes -= trail.sizeOfCandidates
                state.bytes -= trail.sizeOfCandidates
            }
            state.bytes += trail.bytes
            swap(&state.trails[index], &trail)
            state.next += 1
            while state.bytes > limits.bytes, state.next - state.oldest > 1 {
                let oldest = state.trail(state.oldest)
                Self.drop(oldest: &state, at: oldest)
                state.trails[oldest] = ReceiptTrail()
            }
        }
        trail.clear()
        if let toKeep { kept?(toKeep) }
    }

    private static func drop(oldest state: inout State, at index: Int) {
        state.bytes -= state.trails[index].bytes
        state.trails[index].bytes = 0
        state.oldest += 1
    }

    /// Samples the configured share evenly over all IDs, using the Weyl sequence of the golden ratio.
    private func isSampled(_ id: UInt64) -> Bool {
        Double((id &* 0x9e37_79b9_7f4a_7c15) >> 11) * 0x1p-53 < limits.sampledShare
    }

    /// Deletes all receipts of a user, leaving their slots empty.
    ///
    /// - Parameter user: the user name, as in the receipts.
    /// - Returns: the IDs of the deleted receipts.
    public func purge(user: String) -> [UInt64] {
        state.withLock { state in
            var purged: [UInt64] = []
            for id in state.oldest..<state.next {
                let index = state.trail(id)
                guard state.trails[index].id == id, state.trails[index].user == user else { continue }
                state.bytes -= state.trails[index].bytes
                state.trails[index] = ReceiptTrail()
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
            let trail = state.trails[state.trail(id)]
            return trail.id == id ? trail : nil
        }
    }

    public func find(requestID: String) -> ReceiptTrail? { copy().trails.first { $0.requestID == requestID } }

    /// The number and total size of the stored receipts.
    public var size: (count: Int, bytes: Int) { state.withLock { (Int($0.next - $0.oldest), $0.bytes) } }

    /// The trails from an ID on, in order. If there are more than `limit`, the newest are returned.
    ///
    /// - Returns: the trails and the next ID to be assigned.
    public func since(_ id: UInt64, atMost limit: Int) -> (trails: [ReceiptTrail], next: UInt64) {
        state.withLock { state in
            let first = max(id, state.oldest, state.next - min(state.next, UInt64(limit)))
            guard first < state.next else { return ([], state.next) }
            return ((first..<state.next).map { state.trails[state.trail($0)] }.filter { $0.id != 0 }, state.next)
        }
    }

    private func copy() -> (trails: [ReceiptTrail], oldest: UInt64) {
        state.withLock { state in
            let ids = stride(from: state.next, to: state.oldest, by: -1)
            return (ids.map { state.trails[state.trail($0 - 1)] }.filter { $0.id != 0 }, state.oldest)
        }
    }
}

extension ReceiptTrail {
    /// Approximate memory use, in bytes.
    var size: Int {
        MemoryLayout<ReceiptTrail>.stride + samples.capacity * MemoryLayout<LiveLoad.Sample>.stride
            + marks.capacity * MemoryLayout<Mark>.stride + textBytes + 256 + sizeOfCandidates
            + laterCandidates.reduce(0) { $0 + Self.size(of: $1) }
    }

    private var textBytes: Int {
        marks.reduce(outcome.utf8.count) { sum, mark in
            switch mark.ended {
            case .failed(let why), .interrupted(let why): sum + why.utf8.count
            default: sum
            }
        }
    }

    /// Approximate size of the candidate list, including each candidate's own storage.
    var sizeOfCandidates: Int { Self.size(of: candidates) }

    private static func size(of candidates: [Candidate]) -> Int {
        candidates.count * (MemoryLayout<Candidate>.stride + 512)
    }

    func sharesCandidates(with other: ReceiptTrail) -> Bool {
        guard candidates.count == other.candidates.count else { return false }
        return candidates.withUnsafeBufferPointer { own in
            other.candidates.withUnsafeBufferPointer { own.baseAddress == $0.baseAddress }
        }
    }
}

/// A per-worker pool of empty trails for reuse.
final class TrailPool {
    private var trails: [ReceiptTrail] = []
    /// Maximum number of pooled trails.
    private static let kept = 64

    func take() -> ReceiptTrail { trails.popLast() ?? ReceiptTrail() }

    /// Swaps instead of copying, because shared storage would be copied on the next write.
    func put(_ trail: inout ReceiptTrail) {
        trail.clear()
        guard trails.count < Self.kept else { return }
        trails.append(ReceiptTrail())
        swap(&trails[trails.count - 1], &trail)
    }
}
