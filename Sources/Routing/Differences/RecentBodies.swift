import Gossip
import Trust

/// The cache key's scope: one user, API key and peer. Owners share no entries, so none can use or detect another's text.
struct BodyOwner: Hashable, Sendable {
    /// The node at the other end.
    let peer: NodeID
    let subject: String
    let username: String
    /// Stands for the user's API key.
    let label: String

    init(_ user: UserIdentity, label: String, peer: NodeID) {
        (self.peer, subject, username, self.label) = (peer, user.subject, user.username, label)
    }
}

/// Something for each recent body of each owner, within limits of time, number and memory. It performs no I/O.
struct RecentBodies<Value: Sendable>: Sendable {
    struct Entry {
        let digest: SHA256Digest
        let value: Value
        let bytes: Int
        /// In monotonic nanoseconds.
        var expiresAt: UInt64
    }

    private let perOwner: Int
    private var entries: [BodyOwner: [Entry]] = [:]
    private(set) var bytes = 0

    init(perOwner: Int) { self.perOwner = perOwner }

    func entries(of owner: BodyOwner, now: UInt64) -> [Entry] { entries[owner, default: []].filter { $0.expiresAt > now } }

    /// Adds an entry. If the owner has too many, the one goes that would expire first.
    mutating func add(_ entry: Entry, for owner: BodyOwner) {
        change(owner) { [perOwner] own in
            own = (own.filter { $0.digest != entry.digest } + [entry]).sorted { $0.expiresAt < $1.expiresAt }
            own.removeFirst(max(own.count - perOwner, 0))
        }
    }

    /// Makes an entry expire no later than a time.
    mutating func expire(_ digest: SHA256Digest, of owner: BodyOwner, by time: UInt64) {
        change(owner) { own in
            for index in own.indices where own[index].digest == digest {
                own[index].expiresAt = min(own[index].expiresAt, time)
            }
        }
    }

    /// Returns the number removed.
    @discardableResult
    mutating func remove(where matches: (BodyOwner, Entry) -> Bool) -> Int {
        var count = 0
        for (owner, own) in entries where own.contains(where: { matches(owner, $0) }) {
            count += own.count { matches(owner, $0) }
            change(owner) { $0.removeAll { matches(owner, $0) } }
        }
        return count
    }

    /// If there is more than the limit, frees a tenth beyond it, so that this is rare. What would expire first goes first.
    mutating func shrink(to limit: Int) {
        guard bytes > limit else { return }
        var (left, cutoff) = (bytes, UInt64(0))
        for entry in entries.values.joined().sorted(by: { $0.expiresAt < $1.expiresAt }) where left > limit / 10 * 9 {
            (left, cutoff) = (left - entry.bytes, entry.expiresAt)
        }
        remove { $1.expiresAt <= cutoff }
    }

    private mutating func change(_ owner: BodyOwner, _ edit: (inout [Entry]) -> Void) {
        var own = entries.removeValue(forKey: owner) ?? []
        bytes -= own.reduce(0) { $0 + $1.bytes }
        edit(&own)
        bytes += own.reduce(0) { $0 + $1.bytes }
        if !own.isEmpty { entries[owner] = own }
    }
}
