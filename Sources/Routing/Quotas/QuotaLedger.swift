import Base
import CLinux
public import Gossip

/// Counts what is taken from limits at this node, and lends to other nodes and borrows of them what the federation has together
/// (docs/internals/consistency.md).
public final class QuotaLedger: Sendable {
    private let counters: Locked<[QuotaKey: QuotaCounter]>
    let shared: SharedQuotas
    private let mostKeys: Int

    /// - Parameters:
    ///   - me: this node; without a name it is alone.
    ///   - isAlone: there are no other nodes that could have used anything.
    ///   - memory: what was kept before a restart; nil: this node has never run.
    public init(
        me: NodeID = NodeID(site: "", node: ""), isAlone: Bool = true, settings: QuotaSettings = QuotaSettings(),
        memory: QuotaMemory? = nil
    ) {
        let wall = Self.wall
        mostKeys = settings.mostKeys
        shared = SharedQuotas(
            QuotaMachine(
                me: me, isAlone: isAlone, settings: settings, memory: memory, numbersFrom: UInt64.random(in: 0 ... .max),
                now: Self.now, wall: wall))
        var table: [QuotaKey: QuotaCounter] = [:]
        for count in (memory?.counts ?? []).prefix(mostKeys) where !count.quota.isShared {
            let local = LocalCount(count.quota.key)
            local.remember(count, wall: wall)
            table[count.quota.key] = QuotaCounter(
                key: count.quota.key, limit: count.quota.limit, isShared: false, local: local, shared: shared)
        }
        counters = Locked(table)
    }

    /// Milliseconds since 1970.
    static var wall: UInt64 { mesh_realtime_ns() / 1_000_000 }
    static var now: Instant { Instant(nanoseconds: mesh_monotonic_ns()) }

    /// The count of a key: the same for all who ask, also where they have other limits.
    ///
    /// - Parameter isShared: the limit holds for all nodes of the federation together; otherwise for this one.
    public func counter(of key: QuotaKey, limit: Int, isShared: Bool) -> QuotaCounter {
        counters.withLock { table in
            let known = table[key]
            if let known, known.limit == limit, known.isShared == isShared { return known }
            if known == nil, table.count >= mostKeys { Self.makeRoom(in: &table, for: mostKeys / 8) }
            let counter = QuotaCounter(
                key: key, limit: limit, isShared: isShared, local: known?.local ?? LocalCount(key), shared: shared)
            table[key] = counter
            return counter
        }
    }

    /// Drops counters that nobody holds: first those of which nothing counts any more, then the emptiest.
    private static func makeRoom(in table: inout [QuotaKey: QuotaCounter], for count: Int) {
        let wall = wall
        var idle: [(key: QuotaKey, fullness: Double)] = []
        // `table.indices` would hold the table, and so all that is in it.
        var index = table.startIndex
        while index != table.endIndex {
            if isKnownUniquelyReferenced(&table.values[index]) {
                let counter = table.values[index]
                idle.append((counter.key, counter.isShared ? 0 : counter.local.report(wall: wall)?.fullness ?? 0))
            }
            table.formIndex(after: &index)
        }
        idle.sort { $0.fullness < $1.fullness }
        for (place, entry) in idle.enumerated() where place < count || entry.fullness == 0 { table[entry.key] = nil }
    }

    // MARK: - What is known

    /// Limits of which something was taken, lent or borrowed in their present windows, the fullest first.
    public func reports(atMost count: Int) -> [QuotaReport] {
        let sorted = reports().sorted {
            ($1.fullness, $0.count.quota.key.subject) < ($0.fullness, $1.count.quota.key.subject)
        }
        return Array(sorted.prefix(count))
    }

    private func reports() -> [QuotaReport] {
        let wall = Self.wall
        return locals.compactMap { $0.report(wall: wall) } + shared.look { $0.reports(wall: wall) }
    }

    private var locals: [LocalCount] { counters.withLock { $0.values.filter { !$0.isShared }.map(\.local) } }

    public var statistics: QuotaCounters { shared.look(\.counters) }

    /// What must outlive a restart.
    ///
    /// - Parameter isComplete: nothing will be taken after this.
    public func memory(isComplete: Bool = false) -> QuotaMemory {
        let wall = Self.wall
        var memory = shared.look { $0.memory(isComplete: isComplete, wall: wall) }
        memory.counts += locals.compactMap { $0.report(wall: wall)?.count }.filter {
            isComplete || $0.quota.key.window == .day
        }
        return memory
    }
}
