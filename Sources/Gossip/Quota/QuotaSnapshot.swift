/// The quota state that must survive a restart: the counts, and the members that count this node.
public struct QuotaSnapshot: Codable, Sendable, Equatable {
    public struct Member: Codable, Sendable, Equatable {
        public var node: NodeID
        /// How long the member had been considered dead when this was written.
        public var unseenSeconds: Double
        public var countsUs: Bool
        /// The latest windows in which the member knows it has no share; nil if it has one in all.
        public var without: QuotaWindows?

        public init(node: NodeID, unseenSeconds: Double, countsUs: Bool, without: QuotaWindows? = nil) {
            self.node = node
            self.unseenSeconds = unseenSeconds
            self.countsUs = countsUs
            self.without = without
        }
    }

    /// What another node lent of one limit in one window.
    public struct Lender: Codable, Sendable, Hashable {
        public var node: NodeID
        public var given: Int
    }

    /// What another site holds of one limit in one window, and the most that it asked for.
    public struct Borrower: Codable, Sendable, Hashable {
        public var site: String
        public var lent: Int
        public var lentAhead: Int
        public var wanted: Int
    }

    /// One limit in one window.
    public struct Count: Codable, Sendable, Hashable {
        public var quota: Quota
        /// The window's number, counted from 1970.
        public var window: UInt64
        public var taken: Int
        public var borrowed: Int
        public var lenders: [Lender]
        public var lent: Int
        /// The amount lent from the next window.
        public var lentAhead: Int
        /// The borrowing sites; nil if there are none or an earlier version wrote this.
        public var borrowers: [Borrower]?

        public init(
            quota: Quota, window: UInt64, taken: Int, borrowed: Int = 0, lenders: [Lender] = [], lent: Int = 0,
            lentAhead: Int = 0, borrowers: [Borrower]? = nil
        ) {
            self.quota = quota
            self.window = window
            self.taken = taken
            self.borrowed = borrowed
            self.lenders = lenders
            self.lent = lent
            self.lentAhead = lentAhead
            self.borrowers = borrowers
        }
    }

    /// Milliseconds since 1970 when it was written.
    public var at: UInt64
    /// Whether this was written at shutdown: nothing was taken afterwards, and the per-minute counts are included.
    public var isComplete: Bool
    public var members: [Member]
    /// Windows in which this node has no shares.
    public var barred: [QuotaWindows]
    public var counts: [Count]
    /// The shared monthly limits; nil if there are none.
    public var months: [MonthlyUsage]?
    /// What the site's replicas have counted, this one included; nil if there is nothing.
    public var replicas: [ReplicaTallies]?

    public init(
        at: UInt64, isComplete: Bool = false, members: [Member] = [], barred: [QuotaWindows] = [], counts: [Count] = []
    ) {
        self.at = at
        self.isComplete = isComplete
        self.members = members
        self.barred = barred
        self.counts = counts
    }
}

extension QuotaSnapshot {
    /// Migrates the file of a replica of version 0.5, which held shares of its site's own limits.
    ///
    /// - Parameters:
    ///   - sharedRules: the names of the rules with `shared: true`, whose counts stay as they are.
    ///   - peerRules: those of the rules for other sites' users, whose keys name the site in any case.
    public mutating func dissolveShares(of node: NodeID, sharedRules: Set<String>, peerRules: Set<String>) {
        func wasAmongReplicas(_ key: QuotaKey) -> Bool {
            key.site != nil && !sharedRules.contains(MonthlyUsage.rule(of: key))
        }
        let shares = counts.filter { $0.quota.isShared && wasAmongReplicas($0.quota.key) }
        counts.removeAll { $0.quota.isShared && wasAmongReplicas($0.quota.key) }
        let monthly = (months ?? []).filter { wasAmongReplicas($0.key) }.map { $0.report(wall: at).count }
        months?.removeAll { wasAmongReplicas($0.key) }

        // The same each time, so that a backup of the old file adds nothing.
        let process = node.digestHash
        var migrated = replicas.take() ?? []
        for count in shares + monthly where count.taken > 0 && !MonthlyUsage.isPartOfMonth(count.quota.key) {
            var key = count.quota.key
            if !peerRules.contains(key.rule) { key.site = nil }
            let tally = ReplicaTally(process: process, version: at, window: count.window, taken: count.taken)
            migrated.append(ReplicaTallies(key: key, limit: count.quota.limit, tallies: [tally]))
        }
        replicas = migrated
    }
}
