import Gossip

/// Decides when routing gets a new view of the mesh: promptly for changes that users notice, and for load changes at a rate that depends on the
/// mesh's size.
///
/// A view is always rebuilt in full. In a mesh of a thousand nodes, loads change a hundred times a second, and none of those changes is worth a
/// millisecond of work: a load that matters also arrives with each response from its site.
struct ViewRefreshSchedule: Equatable {
    /// How urgently a change must become visible. Later cases are more urgent.
    enum Urgency: Int, Comparable {
        case none
        /// A load change.
        case load
        /// A change in membership or in the models offered.
        case soon
        /// A change made by this node itself.
        case now

        static func < (a: Urgency, b: Urgency) -> Bool { a.rawValue < b.rawValue }
    }

    /// Minimum interval between views, in nanoseconds.
    static let minimumViewInterval: UInt64 = 100_000_000
    /// Interval between views for load changes only, in nanoseconds per node of the mesh.
    static let loadIntervalPerNode: UInt64 = 1_000_000
    /// Maximum age of a view's last-contact times, in nanoseconds, unless five load intervals are longer.
    static let maximumViewInterval: UInt64 = 5_000_000_000

    private(set) var urgency = Urgency.now
    private var refreshedAt: UInt64?

    mutating func note(_ urgency: Urgency) { self.urgency = max(self.urgency, urgency) }

    mutating func note(_ change: Change) {
        switch change {
        case .record(_, .load): note(.load)
        case .record, .nodeState, .forgotten: note(.soon)
        }
    }

    /// When the next view is due, in monotonic nanoseconds.
    func dueAt(nodes: Int) -> UInt64 {
        guard let refreshedAt else { return 0 }
        let loadInterval = max(Self.minimumViewInterval, Self.loadIntervalPerNode * UInt64(nodes))
        switch urgency {
        case .now: return 0
        case .soon: return refreshedAt &+ Self.minimumViewInterval
        case .load: return refreshedAt &+ loadInterval
        case .none: return refreshedAt &+ max(Self.maximumViewInterval, 5 * loadInterval)
        }
    }

    mutating func didRefresh(at now: UInt64) {
        urgency = .none
        refreshedAt = now
    }
}
