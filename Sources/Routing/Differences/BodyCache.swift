import Base
import Gossip
import Selection
import Synchronization
import Transport
import Trust

/// Lets a conversation cross a long link once. A serving node keeps the bodies that other nodes ask it to keep, and an entry node the outlines of
/// those that it has sent. Both are only in memory, and give way to requests.
public final class BodyCache: Sendable {
    /// Smaller bodies fit into TCP's first flight anyway.
    static let sizes = 8192...(32 << 20)
    /// In nanoseconds. An outline expires first, because the body was stored before the response came.
    static let lifetime: UInt64 = 600_000_000_000
    private static let outlineLifetime = lifetime - 60_000_000_000
    /// How long a body stays after a later one has superseded it, for requests that were sent at the same time.
    static let supersededLifetime: UInt64 = 10_000_000_000
    /// What an entry takes beside its content, and what each piece of an outline takes.
    private static let entryBytes = 512
    private static let pieceBytes = 32

    private struct State {
        var kept = RecentBodies<[UInt8]>(perOwner: 16)
        var sent = RecentBodies<BodyOutline>(perOwner: 8)
    }

    private let state = Locked(State())
    private let memory: MemoryBudget
    /// Bytes that differences have saved this node from sending, and differences that it had to send again in full.
    let savedBytes = Atomic<Int>(0)
    let misses = Atomic<Int>(0)

    public init(within memory: MemoryBudget) {
        self.memory = memory
        memory.onCacheOverflow { [weak self] in self?.change { _ in } }
    }

    /// Changes the state, and makes it fit into the memory that is left for it.
    private func change<Result>(_ edit: (inout State) -> Result) -> Result {
        state.withLock { state in
            let result = edit(&state)
            let room = memory.roomForCache
            state.sent.shrink(to: room / 4)
            state.kept.shrink(to: room - state.sent.bytes)
            memory.setCached(state.kept.bytes + state.sent.bytes)
            return result
        }
    }

    // MARK: At the serving node

    /// Whether a body may be kept. One alone must not displace all others.
    func accepts(size: Int) -> Bool { Self.sizes.contains(size) && size <= memory.roomForCache / 4 }

    func keep(_ body: [UInt8], _ digest: SHA256Digest, for owner: BodyOwner, superseding base: SHA256Digest?, now: UInt64) {
        change { state in
            if let base { state.kept.expire(base, of: owner, by: now + Self.supersededLifetime) }
            let bytes = body.count + Self.entryBytes
            state.kept.add(.init(digest: digest, value: body, bytes: bytes, expiresAt: now + Self.lifetime), for: owner)
        }
    }

    func body(_ digest: SHA256Digest, of owner: BodyOwner, now: UInt64) -> [UInt8]? {
        state.withLock { $0.kept.entries(of: owner, now: now).first { $0.digest == digest }?.value }
    }

    // MARK: At the entry node

    /// What the peer is believed to keep.
    func outlines(of owner: BodyOwner, now: UInt64) -> [BodyOutline] {
        state.withLock { $0.sent.entries(of: owner, now: now).map(\.value) }
    }

    func remember(_ outline: BodyOutline, for owner: BodyOwner, superseding base: SHA256Digest?, sentAt: UInt64) {
        change { state in
            if let base { state.sent.expire(base, of: owner, by: 0) }
            let bytes = outline.offsets.count * Self.pieceBytes + Self.entryBytes
            state.sent.add(
                .init(digest: outline.digest, value: outline, bytes: bytes, expiresAt: sentAt + Self.outlineLifetime),
                for: owner)
        }
    }

    /// A peer that lacks one body has most likely lost them all.
    func forgetOutlines(of owner: BodyOwner) { change { _ = $0.sent.remove { found, _ in found == owner } } }

    // MARK: Removing

    public func removeExpired(now: UInt64) {
        change { state in
            state.kept.remove { $1.expiresAt <= now }
            state.sent.remove { $1.expiresAt <= now }
        }
    }

    /// Returns the number of bodies and outlines removed.
    public func remove(user: String) -> Int {
        // An end user's bodies are among those of the key's owner.
        let user = EndUser.owner(in: user)
        func isUsers(_ owner: BodyOwner) -> Bool {
            owner.username.lowercased() == user.lowercased() || owner.subject == user
        }
        return change { state in
            state.kept.remove { owner, _ in isUsers(owner) } + state.sent.remove { owner, _ in isUsers(owner) }
        }
    }

    /// Blocks are rare, and what they cover is sure to be gone. Everybody else sends one body in full.
    public func removeAll() { change { $0 = State() } }

    public func add(to page: inout MetricsPage) {
        let bytes = state.withLock { $0.kept.bytes + $0.sent.bytes }
        page.gauge(
            "meshnode_cached_bodies_bytes", "Memory for recent request bodies, which other nodes then need not send again.",
            bytes)
        page.counter(
            "meshnode_difference_saved_bytes_total", "Bytes not sent, because the other node had them.",
            savedBytes.load(ordering: .relaxed))
        page.counter(
            "meshnode_difference_misses_total",
            "Requests sent again in full, because the other node no longer had their earlier part.",
            misses.load(ordering: .relaxed))
    }
}
