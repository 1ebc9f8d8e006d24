/// All known nodes, including this one: indexed by name hash, listed by state, and summarized in incrementally updated hashes, so that a round
/// costs the same with ten nodes as with four thousand.
///
/// Every change to an entry goes through `update`. The table's order depends only on the order of the changes.
struct NodeTable: Sendable {
    private(set) var entries: [NodeEntry] = []
    /// Each entry's digest, by slot. Stored separately because comparisons scan them all and entries are large.
    private(set) var digests: [DigestEntry] = []
    /// Each entry's contribution to the view hashes, by slot; 0 if it is not shared.
    private var contributions: [UInt64] = []
    private var slots = HashIndex()
    private let me: UInt64

    /// Slots of the other nodes that are alive or suspect, unreachable or dead, and left. Unordered.
    private(set) var live: [Int] = []
    private(set) var down: [Int] = []
    private(set) var left: [Int] = []
    /// Hashes of the suspect nodes, in the order in which they became suspect.
    private(set) var suspected: [UInt64] = []
    /// The ring of names: the sorted hashes of the alive and suspect nodes.
    private(set) var ring: [UInt64] = []

    /// Incremented whenever the set of alive nodes changes.
    private(set) var liveChanges: UInt64 = 0
    private(set) var hashes = ViewHashes()
    /// The latest changes to the view hashes, newest last.
    private var changes: [HashChange] = []
    /// Bytes of all tokens held.
    private(set) var recordBytes = 0

    init(me: UInt64) { self.me = me }

    var count: Int { entries.count }

    subscript(hash: UInt64) -> NodeEntry? { slots[hash].map { entries[$0] } }
    subscript(id: NodeID) -> NodeEntry? {
        guard let slot = slots[id.digestHash], entries[slot].id == id else { return nil }
        return entries[slot]
    }

    func contains(_ hash: UInt64) -> Bool { slots[hash] != nil }

    /// An entry's current index, for reading its fields in place without copying it.
    func slot(of hash: UInt64) -> Int? { slots[hash] }

    func state(of hash: UInt64) -> NodeState? { slots[hash].map { entries[$0].state } }

    func isLive(_ hash: UInt64) -> Bool { slots[hash].map { entries[$0].isLive } ?? false }

    func digest(of hash: UInt64) -> DigestEntry? { slots[hash].map { digests[$0] } }

    /// Whether the node in this slot counts in the hashes and is gossiped.
    func isShared(_ slot: Int) -> Bool { contributions[slot] != 0 }

    /// Where a node is reached; nil if its identity is not known.
    func contact(of hash: UInt64) -> Contact? {
        guard let slot = slots[hash], let address = entries[slot].identityRecord?.mesh else { return nil }
        return Contact(node: entries[slot].id, address: address)
    }

    /// The slots of all entries, sorted by name.
    var byName: [Int] { entries.indices.sorted { entries[$0].id < entries[$1].id } }

    // MARK: - Changes

    mutating func insert(_ entry: NodeEntry) {
        precondition(slots[entry.hash] == nil, "a node is inserted once")
        slots[entry.hash] = entries.count
        entries.append(entry)
        digests.append(DigestEntry(origin: entry.hash))
        contributions.append(0)
        recordBytes += entry.recordBytes
        addToList(entries.count - 1)
        rehash(entries.count - 1)
    }

    mutating func remove(_ hash: UInt64) {
        guard let slot = slots[hash] else { return }
        removeFromList(slot, from: entries[slot].state)
        removeFromHashes(slot)
        recordBytes -= entries[slot].recordBytes
        slots[hash] = nil
        let last = entries.count - 1
        if slot != last {
            entries[slot] = entries[last]
            digests[slot] = digests[last]
            contributions[slot] = contributions[last]
            slots[entries[slot].hash] = slot
            relocate(slot)
        }
        entries.removeLast()
        digests.removeLast()
        contributions.removeLast()
    }

    /// Changes one entry in place; nothing if there is none.
    mutating func update(_ hash: UInt64, _ change: (inout NodeEntry) -> Void) {
        guard let slot = slots[hash] else { return }
        let state = entries[slot].state
        let bytes = entries[slot].recordBytes
        change(&entries[slot])
        recordBytes += entries[slot].recordBytes - bytes
        if entries[slot].state != state {
            removeFromList(slot, from: state)
            addToList(slot)
        }
        rehash(slot)
    }

    /// Like `update`, for changes that affect neither state nor records.
    mutating func touch(_ hash: UInt64, _ change: (inout NodeEntry) -> Void) {
        guard let slot = slots[hash] else { return }
        change(&entries[slot])
    }

    // MARK: - Hashes

    private mutating func rehash(_ slot: Int) {
        digests[slot] = entries[slot].digest
        let contribution = entries[slot].isShared ? digests[slot].fingerprint : 0
        guard contribution != contributions[slot] else { return }
        if changes.count == NodeTable.changeHistoryLength { changes.removeFirst() }
        changes.append(
            HashChange(hash: entries[slot].hash, difference: contribution ^ contributions[slot]))
        removeFromHashes(slot)
        contributions[slot] = contribution
        guard contribution != 0 else { return }
        hashes.add(contribution, of: entries[slot].hash)
    }

    /// The nodes whose latest changes fully explain the difference between a peer's hash and ours; nil if they do not.
    func changes(since total: UInt64) -> [UInt64]? {
        for subset in 1..<max(1 << changes.count, 2) {
            var before = hashes.total
            var found: [UInt64] = []
            for (index, change) in changes.enumerated() where subset & (1 << index) != 0 {
                before ^= change.difference
                if !found.contains(change.hash) { found.append(change.hash) }
            }
            if before == total, !found.isEmpty { return found }
        }
        return nil
    }

    private static let changeHistoryLength = 4

    private mutating func removeFromHashes(_ slot: Int) {
        guard contributions[slot] != 0 else { return }
        hashes.remove(contributions[slot], of: entries[slot].hash)
        contributions[slot] = 0
    }

    // MARK: - Lists

    private mutating func addToList(_ slot: Int) {
        let entry = entries[slot]
        guard entry.hash != me else { return }
        if entry.isLive { liveChanges += 1 }
        switch entry.state {
        case .alive, .suspect:
            entries[slot].listIndex = live.count
            live.append(slot)
            ring.insert(entry.hash, at: ringIndex(of: entry.hash))
            if entry.state == .suspect { suspected.append(entry.hash) }
        case .unreachable, .dead:
            entries[slot].listIndex = down.count
            down.append(slot)
        case .left:
            entries[slot].listIndex = left.count
            left.append(slot)
        }
    }

    private mutating func removeFromList(_ slot: Int, from state: NodeState) {
        let hash = entries[slot].hash
        guard hash != me else { return }
        if state == .alive || state == .suspect { liveChanges += 1 }
        let listIndex = entries[slot].listIndex
        switch state {
        case .alive, .suspect:
            live.swapRemove(at: listIndex)
            if listIndex < live.count { entries[live[listIndex]].listIndex = listIndex }
            let index = ringIndex(of: hash)
            if index < ring.count, ring[index] == hash { ring.remove(at: index) }
            if state == .suspect { suspected.removeAll { $0 == hash } }
        case .unreachable, .dead:
            down.swapRemove(at: listIndex)
            if listIndex < down.count { entries[down[listIndex]].listIndex = listIndex }
        case .left:
            left.swapRemove(at: listIndex)
            if listIndex < left.count { entries[left[listIndex]].listIndex = listIndex }
        }
        entries[slot].listIndex = -1
    }

    /// Updates the state lists after the last entry moved to `slot`.
    private mutating func relocate(_ slot: Int) {
        let entry = entries[slot]
        guard entry.hash != me else { return }
        switch entry.state {
        case .alive, .suspect: live[entry.listIndex] = slot
        case .unreachable, .dead: down[entry.listIndex] = slot
        case .left: left[entry.listIndex] = slot
        }
    }

    /// The position of a hash on the ring, or its insertion point.
    func ringIndex(of hash: UInt64) -> Int {
        var low = 0
        var high = ring.count
        while low < high {
            let middle = (low + high) / 2
            if ring[middle] < hash { low = middle + 1 } else { high = middle }
        }
        return low
    }
}

/// The effect of one node's change on the total hash.
private struct HashChange: Sendable {
    let hash: UInt64
    let difference: UInt64
}

extension Array {
    /// Removes an element by putting the last in its place.
    fileprivate mutating func swapRemove(at index: Int) {
        self[index] = self[count - 1]
        removeLast()
    }
}

/// Hashes of all shared records, by bucket.
struct ViewHashes: Sendable {
    private(set) var buckets = [UInt64](repeating: 0, count: 64)
    private(set) var total: UInt64 = 0
    private(set) var nodes: UInt32 = 0

    var summary: Summary { Summary(hash: total, nodes: nodes) }

    mutating func add(_ contribution: UInt64, of origin: UInt64) {
        buckets[origin.bucket] ^= contribution
        total ^= contribution
        nodes += 1
    }

    mutating func remove(_ contribution: UInt64, of origin: UInt64) {
        buckets[origin.bucket] ^= contribution
        total ^= contribution
        nodes -= 1
    }
}

/// Everything held about one node.
struct NodeEntry: Sendable {
    let id: NodeID
    let hash: UInt64
    /// The generation of all records held.
    var generation: UInt64
    var state: NodeState
    var stateSince: Instant
    var lastContactAt: Instant
    /// When the stored load was received.
    var loadReceivedAt: Instant?
    /// When an exchange with the node last succeeded.
    var lastSuccessAt: Instant?
    /// When a small exchange with it last failed.
    var failedAt: Instant?
    var roundTripSeconds: Double?
    /// Routine exchanges that failed since the node was last heard from. They count as network losses if it responds in the same generation,
    /// before it is marked unreachable.
    var unexplainedFailures = 0
    /// Number of recent false suspicions. The node may be slow, so each one lengthens its timeouts.
    private var falseSuspicions = 0.0
    private var falselySuspectedAt: Instant?
    /// The newest identity version that is known not to refute the claims against the node.
    var accusedVersion = Version(generation: 0, sequence: 0)
    var suspicion: Suspicion?
    /// When the node was last notified of a claim against it that we do not share.
    var warnedAt: Instant?
    /// The entry's index in the table's list for its state.
    var listIndex = -1

    private(set) var identityRecord: SignedRecord?
    private(set) var catalogRecord: SignedRecord?
    private(set) var loadRecord: SignedRecord?
    /// Bytes of the tokens held.
    private(set) var recordBytes = 0

    init(id: NodeID, hash: UInt64, generation: UInt64, now: Instant) {
        self.id = id
        self.hash = hash
        self.generation = generation
        self.state = .alive
        self.stateSince = now
        self.lastContactAt = now
    }

    subscript(kind: RecordKind) -> SignedRecord? {
        get {
            switch kind {
            case .identity: identityRecord
            case .catalog: catalogRecord
            case .load: loadRecord
            }
        }
        set {
            recordBytes += (newValue?.token.count ?? 0) - (self[kind]?.token.count ?? 0)
            switch kind {
            case .identity: identityRecord = newValue
            case .catalog: catalogRecord = newValue
            case .load: loadRecord = newValue
            }
        }
    }

    mutating func recordFalseSuspicions(_ count: Double, _ settings: Settings, now: Instant) {
        falseSuspicions = min(recentFalseSuspicions(settings, now: now) + count, settings.mostPatience)
        falselySuspectedAt = now
    }

    mutating func forgetFalseSuspicions() { falselySuspectedAt = nil }

    /// The number of false suspicions after decay.
    func recentFalseSuspicions(_ settings: Settings, now: Instant) -> Double {
        guard let falselySuspectedAt else { return 0 }
        return max(0, falseSuspicions - now.seconds(since: falselySuspectedAt) / settings.patienceSeconds)
    }

    mutating func dropRecords() {
        identityRecord = nil
        catalogRecord = nil
        loadRecord = nil
        loadReceivedAt = nil
        recordBytes = 0
    }

    var identity: Identity? { identityRecord?.record.identity }

    /// The version that a claim about the node must name in order to count.
    var identityVersion: Version { identityRecord?.record.version ?? Version(generation: generation, sequence: 0) }

    var digest: DigestEntry {
        guard identityRecord != nil || catalogRecord != nil || loadRecord != nil else { return DigestEntry(origin: hash) }
        return DigestEntry(
            origin: hash, generation: generation, identity: identityRecord?.record.version.sequence ?? 0,
            catalog: catalogRecord?.record.version.sequence ?? 0, load: loadRecord?.record.version.sequence ?? 0)
    }

    /// Whether the node's records are gossiped and count in summaries. Those of dead nodes are not.
    var isShared: Bool { state != .dead && identityRecord != nil }

    var isLive: Bool { state == .alive || state == .suspect }

    /// Whether an exchange with the node succeeded within `seconds`, and none has failed since.
    func hasResponded(within seconds: Double, of now: Instant) -> Bool {
        guard let lastSuccessAt, failedAt.map({ $0 <= lastSuccessAt }) ?? true else { return false }
        return now.seconds(since: lastSuccessAt) <= seconds
    }

    var view: NodeView {
        var view = NodeView(
            id: id, state: state, generation: generation, lastContactAt: lastContactAt, exchangedAt: lastSuccessAt,
            roundTripSeconds: roundTripSeconds, stateSince: stateSince)
        view.identityRecord = identityRecord
        view.catalogRecord = catalogRecord
        view.loadRecord = loadRecord
        view.loadReceivedAt = loadReceivedAt
        return view
    }
}

/// Marks a forgotten node. Its records of this or an earlier generation are rejected.
struct Tombstone: Sendable {
    let generation: UInt64
    let state: NodeState
    /// When the node's certificate expires and the tombstone is no longer needed, in seconds since 1970.
    let expiresAt: UInt64
    /// When the node, which others consider alive, was last notified of this tombstone.
    var notifiedAt: Instant?
}
