/// The peers that a node gossips with in a large mesh: its neighbours on the ring of names, so that every node is covered, and random peers that
/// are replaced one at a time (after HyParView, Leitão et al. 2007, and RingCast, Voulgaris and van Steen 2007).
struct ActiveView: Sendable {
    /// The two successors and the predecessor on the ring.
    private(set) var neighbours: [UInt64] = []
    /// The random peers, oldest first.
    private(set) var others: [UInt64] = []
    private var rotatedAt: Instant?
    /// `NodeTable.liveChanges` at the last refresh.
    private var liveChangesAtRefresh: UInt64?

    var members: [UInt64] { neighbours + others }

    var isEmpty: Bool { neighbours.isEmpty && others.isEmpty }

    func contains(_ hash: UInt64) -> Bool { neighbours.contains(hash) || others.contains(hash) }

    /// Replaces peers that are gone or suspect, and rotates out the oldest one when due.
    ///
    /// - Parameter me: the hash of this node's name.
    mutating func refresh(
        _ table: NodeTable, me: UInt64, settings: Settings, now: Instant, random: inout SeededGenerator
    ) {
        let isDue = rotatedAt.map { now.seconds(since: $0) >= settings.rotationSeconds } ?? true
        guard isDue || liveChangesAtRefresh != table.liveChanges else { return }
        liveChangesAtRefresh = table.liveChanges
        neighbours = table.neighbours(of: me)
        others.removeAll { hash in neighbours.contains(hash) || table.state(of: hash) != .alive }
        let wanted = max(0, settings.activePeers - neighbours.count)
        if rotatedAt != nil {
            if isDue {
                rotatedAt = now
                if others.count >= wanted, !others.isEmpty { others.removeFirst() }
            }
        } else {
            // Stagger the rotation across nodes.
            rotatedAt = now.adding(seconds: -settings.rotationSeconds * random.unit())
        }
        var tries = 0
        while others.count < wanted, tries < wanted * 8, !table.live.isEmpty {
            tries += 1
            let slot = table.live[Int.random(in: 0..<table.live.count, using: &random)]
            let hash = table.entries[slot].hash
            guard table.entries[slot].state == .alive, !neighbours.contains(hash), !others.contains(hash) else { continue }
            others.append(hash)
        }
        if others.count > wanted { others.removeFirst(others.count - wanted) }
    }
}

extension NodeTable {
    /// The first two alive successors of a ring position, and its first alive predecessor.
    func neighbours(of hash: UInt64) -> [UInt64] {
        var found: [UInt64] = []
        let start = ringIndex(of: hash)
        for step in 0..<ring.count where found.count < 2 {
            let next = ring[(start + step) % ring.count]
            if next != hash, state(of: next) == .alive { found.append(next) }
        }
        for step in 1...max(ring.count, 1) where !ring.isEmpty {
            let before = ring[(start + 2 * ring.count - step) % ring.count]
            guard before != hash, !found.contains(before), state(of: before) == .alive else { continue }
            found.append(before)
            break
        }
        return found
    }
}
