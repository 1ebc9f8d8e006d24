import Gossip
import Selection

/// Another site whose last report shows free slots and no queue.
package struct FreeSite: Sendable {
    /// Its `Candidate.tag`.
    let tag: UInt32
    let load: LiveLoad.Sample

    /// Nil unless the candidate is such a site.
    ///
    /// - Parameter now: monotonic nanoseconds.
    package init?(_ candidate: Candidate, now: UInt64) {
        tag = candidate.tag
        load = candidate.load.sample()
        guard !candidate.isLocal, !candidate.isDraining, candidate.state == .running else { return nil }
        guard load.free > 0, load.waiting == 0, !Choice().isInBackoff(load, now: now) else { return nil }
    }
}

/// Lets a request leave the queue for another site.
package struct Move: Sendable {
    /// The `Candidate.tag` of each site that it may not use.
    let barredSites: [UInt32]
    /// When it joined the queue.
    let since: Double

    package init(barredSites: [UInt32], since: Double) {
        self.barredSites = barredSites
        self.since = since
    }
}

/// Decides which waiting requests leave for sites that have become free.
struct Moves: Sendable {
    private var movable: [Dispatcher.Ticket: (move: Move, dueAt: Double)] = [:]
    /// How many have left for each site since its report, and when the last did.
    private var given: [UInt32: (reportedAt: UInt64, count: Int, at: Double)] = [:]
    private var searchedAt = -Double.infinity

    func isDue(now: Double) -> Bool { !movable.isEmpty && now - searchedAt >= Rules.Moves.intervalSeconds }

    /// A request first waits for this site's cache, as it would for a server's.
    mutating func add(_ ticket: Dispatcher.Ticket, _ move: Move, cachedTokens: Double) {
        let forCache = min(Rules.Cost.cachePatience * cachedTokens / Rules.nominalSpeed, Rules.Order.maxDelaySeconds)
        movable[ticket] = (move, move.since + max(Rules.Moves.minWaitSeconds, forCache))
    }

    mutating func remove(_ ticket: Dispatcher.Ticket) { if !movable.isEmpty { movable[ticket] = nil } }

    /// The newest requests leave: they gain the most, and lose no turn if they have to come back. Each site gets at most half of the queue, or
    /// this one would run dry in its turn.
    mutating func take(for sites: [FreeSite], queued: Int, now: Double) -> [Dispatcher.Ticket] {
        searchedAt = now
        given = given.filter { now - $0.value.at < Rules.Moves.reportSeconds }
        var leaving: [Dispatcher.Ticket] = []
        for site in sites {
            let before = given[site.tag].flatMap { $0.reportedAt == site.load.heard ? $0.count : nil } ?? 0
            let onTheirWay = max(before, site.load.sentSince)
            let free = site.load.slots - site.load.running - onTheirWay
            let count = min(free, (queued - leaving.count - onTheirWay + 1) / 2)
            guard count > 0 else { continue }
            let tickets = newest(count, for: site, now: now)
            guard !tickets.isEmpty else { continue }
            for ticket in tickets { movable[ticket] = nil }
            given[site.tag] = (site.load.heard, before + tickets.count, now)
            leaving += tickets
        }
        return leaving
    }

    private func newest(_ count: Int, for site: FreeSite, now: Double) -> [Dispatcher.Ticket] {
        let due = movable.lazy.filter { $0.value.dueAt <= now && !$0.value.move.barredSites.contains(site.tag) }
        return due.map { (since: $0.value.move.since, ticket: $0.key) }.sorted(by: >).prefix(count).map(\.ticket)
    }
}
