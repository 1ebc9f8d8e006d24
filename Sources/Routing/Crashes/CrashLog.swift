import Base
import LocalModels
import Synchronization

/// Remembers the requests under which servers have died, for when their clients send them again. Times are in monotonic nanoseconds.
final class CrashLog: Sendable {
    private struct Entry {
        var record: CrashRecord
        let at: UInt64
    }

    private struct State {
        var entries: [RequestFingerprint: Entry] = [:]
        /// The outlines of all entries, and of some that were removed.
        var outlines: Set<Int> = []
    }

    /// How long a request is refused. Afterwards it is a suspect, so that it can cost one more server.
    static let refusalNanoseconds: UInt64 = 600_000_000_000
    /// How long a request stays a suspect. A batch's line may wait that long for the next server.
    static let suspicionNanoseconds: UInt64 = 86_400_000_000_000
    /// At this size the older half is dropped.
    static let maxEntries = 16_384

    private let state = Locked(State())
    /// When the last entry expires. It spares requests the lock.
    private let emptyAt = Atomic<UInt64>(0)

    func isEmpty(now: UInt64) -> Bool { now >= emptyAt.load(ordering: .relaxed) }

    func mayContain(outline: Int) -> Bool { state.withLock { $0.outlines.contains(outline) } }

    func record(of request: RequestFingerprint, now: UInt64) -> CrashRecord {
        state.withLock { Self.current($0.entries[request], now: now) }
    }

    private static func current(_ entry: Entry?, now: UInt64) -> CrashRecord {
        guard let entry, now < entry.at + suspicionNanoseconds else { return CrashRecord() }
        guard entry.record.isProven, now >= entry.at + refusalNanoseconds else { return entry.record }
        return CrashRecord(count: 1, runNanoseconds: entry.record.runNanoseconds)
    }

    /// Returns whether that is news. A request that is merely refused again does not prolong its refusal.
    @discardableResult
    func add(_ record: CrashRecord, of request: RequestFingerprint, now: UInt64) -> Bool {
        state.withLock { state in
            let known = Self.current(state.entries[request], now: now)
            var merged = known
            merged.merge(record)
            guard merged != known else { return false }
            if max(state.entries.count, state.outlines.count / 2) >= Self.maxEntries { Self.dropOlderHalf(&state) }
            state.entries[request] = Entry(record: merged, at: now)
            state.outlines.insert(request.outline)
            emptyAt.store(now + Self.suspicionNanoseconds, ordering: .relaxed)
            return true
        }
    }

    private static func dropOlderHalf(_ state: inout State) {
        let kept = state.entries.sorted { $0.value.at < $1.value.at }.suffix(maxEntries / 2)
        state.entries = Dictionary(uniqueKeysWithValues: kept.map { ($0.key, $0.value) })
        state.outlines = Set(kept.map(\.key.outline))
    }

    /// Forgets a request that a server has answered.
    func remove(_ request: RequestFingerprint) {
        state.withLock { state in
            state.entries[request] = nil
            guard state.entries.isEmpty else { return }
            state.outlines = []
            emptyAt.store(0, ordering: .relaxed)
        }
    }
}
