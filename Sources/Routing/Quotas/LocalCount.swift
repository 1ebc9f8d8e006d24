import Base
import CLinux
import Gossip

/// The count of a limit that is not shared, and the reservations on a limit of any kind.
final class LocalCount: Sendable {
    private struct State {
        var quota: LocalQuota
        var ownReserved = ReservedTokens()
        /// As in `ReplicaTally`. It begins above that of any count that was evicted.
        var version = mesh_monotonic_ns()

        var reserved: ReservedTokens { quota.others.isEmpty ? ownReserved : ownReserved + quota.reservedByOthers }

        func tally(of process: UInt64, _ count: QuotaSnapshot.Count) -> ReplicaTally {
            ReplicaTally(process: process, version: version, window: count.window, taken: count.taken, reserved: ownReserved)
        }
    }

    private let state: Locked<State>

    init(_ key: QuotaKey) { state = Locked(State(quota: LocalQuota(key, wall: 0))) }

    /// At this node and its replicas.
    var reserved: ReservedTokens { state.withLock { $0.reserved } }

    /// - Returns: what was reserved before.
    @discardableResult
    func addReserved(_ tokens: ReservedTokens) -> ReservedTokens {
        state.withLock { state in
            let before = state.reserved
            state.ownReserved = state.ownReserved + tokens
            state.version &+= 1
            return before
        }
    }

    func take(_ amount: Int, limit: Int, wall: UInt64) -> QuotaDecision {
        state.withLock { state in
            state.version &+= 1
            return state.quota.take(amount, limit: limit, wall: wall)
        }
    }

    func settle(_ difference: Int, takenAt moment: UInt64) {
        state.withLock { state in
            state.version &+= 1
            state.quota.settle(difference, takenAt: moment)
        }
    }

    func status(limit: Int, wall: UInt64) -> QuotaStatus { state.withLock { $0.quota.status(limit: limit, wall: wall) } }

    func report(wall: UInt64) -> QuotaReport? { state.withLock { $0.quota.report(wall: wall) } }

    func counts(since certain: UInt64, wall: UInt64) -> [QuotaSnapshot.Count] {
        state.withLock { $0.quota.counts(since: certain, wall: wall) }
    }

    func remember(_ count: QuotaSnapshot.Count, wall: UInt64) { state.withLock { $0.quota.remember(count, wall: wall) } }

    // MARK: Replicas

    /// - Parameters: as for `LocalQuota.merge`.
    func merge(_ tallies: [ReplicaTally], running: Set<UInt64>, limit: Int, certain: UInt64, wall: UInt64) {
        state.withLock { $0.quota.merge(tallies, running: running, limit: limit, certain: certain, wall: wall) }
    }

    /// This process's own, of the current window.
    func tally(of process: UInt64, wall: UInt64) -> ReplicaTally {
        state.withLock { $0.tally(of: process, $0.quota.count(wall: wall)) }
    }

    /// Those of other processes, and this one's own if it is named.
    func tallies(with process: UInt64?, wall: UInt64) -> [ReplicaTally] {
        state.withLock { state in
            guard let process else { return state.quota.others }
            return state.quota.others + state.quota.counts(since: 0, wall: wall).map { state.tally(of: process, $0) }
        }
    }
}
