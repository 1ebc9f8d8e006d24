import APITypes
import Base
import Gossip
import Scaling

/// Counts the requests that came to this node in the last quarter of an hour, by model and site.
///
/// Successes are counted from the journal, so only a failure takes the lock on an event loop. `now` is in monotonic nanoseconds.
public final class RecentRequests: Sendable {
    private struct Minute {
        var answered = 0
        var failures = 0
        var failedAttempts = 0
        var users: Set<Int> = []
    }

    private struct Series {
        var minutes: [UInt64: Minute] = [:]
        var lastFailure: (reason: String, since: UInt64)?

        mutating func expire(at minute: UInt64) {
            minutes = minutes.filter { $0.key + RecentRequests.minutes > minute }
            if minutes.values.allSatisfy({ $0.failures + $0.failedAttempts == 0 }) { lastFailure = nil }
        }
    }

    private struct State {
        var minute: UInt64 = 0
        var series: [RequestCounts.Key: Series] = [:]

        mutating func advance(to now: UInt64) {
            guard now / 60_000_000_000 > minute else { return }
            minute = now / 60_000_000_000
            for key in series.keys { series[key]?.expire(at: minute) }
            series = series.filter { !$0.value.minutes.isEmpty }
        }
    }

    /// Maximum number of model and site pairs. Further ones are not counted until others expire.
    public static let seriesLimit = 1024
    static let usersPerMinute = 256
    private static let minutes: UInt64 = 15
    private let state = Locked(State())
    public let byUser = UserFailures()
    package let waits: WaitLog

    init(waits: WaitLog = WaitLog()) { self.waits = waits }

    /// Counts the answered requests among `records` whose entry node is `entry`.
    public func take(_ records: [RequestRecord], at entry: NodeID, now: UInt64) {
        var counts: [(model: String, site: String?, count: Int)] = []
        var indices = LabelMemo<Int?>()
        for record in records {
            let index = indices.value(for: record.labels) { labels in
                guard labels.outcome == .answered, labels.entry == entry else { return nil }
                counts.append((labels.model, labels.server?.siteName, 0))
                return counts.count - 1
            }
            if let index { counts[index].count += 1 }
        }
        for (model, site, count) in counts { answered(model, at: site, count: count, now: now) }
    }

    func answered(_ model: String, at site: String?, count: Int = 1, now: UInt64) {
        waits.end(of: model)
        update(model, nil, now: now) { $0.answered += count }
        if site != nil { update(model, site, now: now) { $0.answered += count } }
    }

    /// - Parameter site: the site that is to blame, if any.
    func failed(_ model: String, at site: String?, user: String, _ reason: String, now: UInt64) {
        for countedSite in Set([nil, site]) {
            update(model, countedSite, reason, now: now) {
                $0.failures += 1
                if $0.users.count < Self.usersPerMinute { $0.users.insert(user.hashValue) }
            }
        }
    }

    func attemptFailed(_ model: String, at site: String, _ reason: String, now: UInt64) {
        update(model, site, reason, now: now) { $0.failedAttempts += 1 }
    }

    private func update(
        _ model: String, _ site: String?, _ reason: String? = nil, now: UInt64, _ change: (inout Minute) -> Void
    ) {
        let key = RequestCounts.Key(model: model, site: site)
        state.withLock { state in
            state.advance(to: now)
            guard state.series.count < Self.seriesLimit || state.series[key] != nil else { return }
            change(&state.series[key, default: Series()].minutes[state.minute, default: Minute()])
            guard let reason else { return }
            let since = state.series[key]?.lastFailure?.since ?? wallSeconds()
            state.series[key]?.lastFailure = (String(reason.unicodeScalars.prefix(RequestCounts.reasonScalars)), since)
        }
    }

    public func counts(now: UInt64) -> [RequestCounts] {
        let all = state.withLock { state in
            state.advance(to: now)
            return state.series
        }
        return all.map { key, series in
            var counts = RequestCounts(model: key.model, site: key.site)
            for minute in series.minutes.values {
                counts.answered += minute.answered
                counts.failures += minute.failures
                counts.failedAttempts += minute.failedAttempts
            }
            counts.users = Set(series.minutes.values.flatMap(\.users)).count
            (counts.reason, counts.since) = (series.lastFailure?.reason, series.lastFailure?.since)
            return counts
        }
    }
}
