import Base
import CLinux
import Synchronization
import Trust

/// The servers that have died under one request.
struct CrashRecord: Sendable, Equatable {
    var count = 0
    /// How long the request had run when the last of them died.
    var runNanoseconds: UInt64 = 0
    /// Whether the request is taken for the cause. No server gets it any more.
    var isProven = false

    /// Whether the request must run apart from other such requests.
    var isSuspect: Bool { count > 0 }

    /// After this many crashes a request is refused even if each had other suspects too.
    private static let maxCount = 3

    /// - Parameter isOnlySuspect: whether the request was a suspect already, and no other may have caused this crash.
    mutating func add(afterRunning nanoseconds: UInt64, isOnlySuspect: Bool) {
        count += 1
        runNanoseconds = nanoseconds
        isProven = isOnlySuspect || count >= Self.maxCount
    }

    mutating func merge(_ other: CrashRecord) {
        if other.count > count { runNanoseconds = other.runNanoseconds }
        count = max(count, other.count)
        isProven = isProven || other.isProven
    }
}

/// Recognizes a request when it is sent again: the same user and the same body. It holds neither of them.
struct RequestFingerprint: Hashable, Sendable {
    /// A hash of the user and the body's length. It is cheap, and tells nearly all requests apart.
    let outline: Int
    private let digest: SHA256Digest

    static func outline(user: String, bodyBytes: Int) -> Int {
        var hasher = Hasher()
        hasher.combine(user)
        hasher.combine(bodyBytes)
        return hasher.finalize()
    }

    init(user: String, body: UnsafeRawBufferPointer, isForm: Bool) {
        outline = Self.outline(user: user, bodyBytes: body.count)
        digest = isForm ? Self.digest(ofForm: body) : Digest.sha256(body)
    }

    /// Leaves out the boundary, which SDKs draw anew for each retry.
    private static func digest(ofForm body: UnsafeRawBufferPointer) -> SHA256Digest {
        guard let start = body.baseAddress, let length = body.firstIndex(of: UInt8(ascii: "\r")), length > 0 else {
            return Digest.sha256(body)
        }
        var chained: [UInt8] = []
        var offset = length
        while offset < body.count {
            let end = memmem(start + offset, body.count - offset, start, length).map { UnsafeRawPointer($0) - start }
            let part = UnsafeRawBufferPointer(rebasing: body[offset..<(end ?? body.count)])
            chained = Digest.sha256(chained + Digest.sha256(part).hex.utf8)
            offset += part.count + length
        }
        return chained.withUnsafeBytes { Digest.sha256($0) }
    }
}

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
