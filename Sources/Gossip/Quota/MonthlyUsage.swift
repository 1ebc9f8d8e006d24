/// What one node knows of the use of a monthly limit that nodes share.
///
/// Shares of a whole month would stay out of reach for weeks after a node is removed, or after a long outage. So nodes share one day at a
/// time, and that day's limit is what the earlier days have left: with 1,000 a month, and 300 and 200 used at two nodes before today, it is 500.
public struct MonthlyUsage: Codable, Sendable, Hashable {
    /// What one node has granted in the month of a day.
    public struct Tally: Codable, Sendable, Hashable {
        /// Counted from 1970.
        var day: UInt64
        var earlier = 0
        var today = 0

        var month: UInt64 { CalendarMonth.number(ofDay: day) }
        var total: Int { earlier + today }

        /// The same tally on another day.
        func on(_ other: UInt64) -> Tally {
            guard CalendarMonth.number(ofDay: other) == month else { return Tally(day: other) }
            return other > day ? Tally(day: other, earlier: total) : self
        }

        public static func empty(on day: UInt64) -> Tally { Tally(day: day) }
    }

    private struct Reported: Codable, Sendable, Hashable {
        let node: NodeID
        let tally: Tally
    }

    public let key: QuotaKey
    public var limit: Int
    private var own: Tally
    /// This node's tallies of the months that the clock has left, as in `LeftWindows`. Nil if there are none.
    private var left: [Tally]?
    /// The latest tally of each other node in each month. That of a node which is gone still counts.
    private var others: [Reported] = []

    /// Rules have no space in their names.
    private static let dayMark = " on day "

    /// - Parameter wall: milliseconds since 1970, here and in all methods.
    public init(_ key: QuotaKey, limit: Int, wall: UInt64) {
        self.key = key
        self.limit = limit
        own = Tally(day: QuotaKey.Window.day.number(at: wall))
    }

    public var day: UInt64 { own.day }

    /// The key of today's limit. Each day has its own, because a lender remembers the first limit that it hears for a key.
    public var todaysKey: QuotaKey {
        QuotaKey(
            rule: "\(key.rule)\(Self.dayMark)\(day)", subject: key.subject, unit: key.unit, window: .day, site: key.site)
    }

    public static func isPartOfMonth(_ key: QuotaKey) -> Bool { key.window == .day && key.rule.contains(dayMark) }

    /// The name of a key's rule in the configuration.
    static func rule(of key: QuotaKey) -> String { String(key.rule.prefix { $0 != " " }) }

    public var todaysLimit: Int { max(0, others.reduce(limit - own.earlier) { $0 - $1.tally.on(day).earlier }) }

    /// What no node has used, as far as this one knows.
    private var remaining: Int { max(0, others.reduce(todaysLimit - own.today) { $0 - $1.tally.on(day).today }) }

    private var tallies: [Tally] { [own] + (left ?? []) + others.map(\.tally) }

    /// Whether nothing of the month of `wall` is known to be used.
    public func isEmpty(wall: UInt64) -> Bool {
        let month = QuotaKey.Window.month.number(at: wall)
        return !tallies.contains { $0.month == month && $0.total > 0 }
    }

    /// Whether something is used of a month that had not ended at a time.
    public func isUsed(since wall: UInt64) -> Bool {
        let month = QuotaKey.Window.month.number(at: wall)
        return tallies.contains { $0.month >= month && $0.total > 0 }
    }

    public mutating func advance(wall: UInt64) {
        guard QuotaKey.Window.day.hasLeft(day, at: wall) else { return }
        let today = QuotaKey.Window.day.number(at: wall)
        let known = ownTally(inMonthOf: today)
        var next = known.day == today ? known : Tally(day: today, earlier: known.total)
        // Time does not run backwards, so an earlier month is no new one.
        if today < day { next.earlier += max(0, own.total - next.total) }
        let kept = ((left ?? []) + [own]).filter { $0.month != next.month && $0.total > 0 }
        left = kept.isEmpty ? nil : Array(kept.suffix(LeftWindows.maxCount))
        own = next
    }

    private func ownTally(inMonthOf day: UInt64) -> Tally {
        let month = CalendarMonth.number(ofDay: day)
        return own.month == month ? own : left?.last { $0.month == month } ?? Tally(day: day)
    }

    /// Counts an amount that was granted at `moment`, or corrects it.
    public mutating func add(_ amount: Int, takenAt moment: UInt64) {
        let then = QuotaKey.Window.day.number(at: moment)
        let bounded = min(max(amount, -QuotaAccount.maxAmount), QuotaAccount.maxAmount)
        if then == day {
            own.today = QuotaAccount.clamped(own.today + bounded)
        } else if CalendarMonth.number(ofDay: then) == CalendarMonth.number(ofDay: day) {
            own.earlier = QuotaAccount.clamped(own.earlier + bounded)
        }
    }

    /// This node's tally, for another that asks on a day.
    public func tally(on day: UInt64) -> Tally { ownTally(inMonthOf: day).on(day) }

    /// Records a node's answer to a question that was asked on a day.
    public mutating func record(_ tally: Tally, of node: NodeID, askedOn day: UInt64) {
        let bounded = Tally(day: day, earlier: min(max(tally.earlier, 0), limit), today: min(max(tally.today, 0), limit))
        others.removeAll { $0.node == node && $0.tally.month == bounded.month }
        let months = others.indices.filter { others[$0].node == node }
        if months.count > LeftWindows.maxCount { others.remove(at: months[0]) }
        others.append(Reported(node: node, tally: bounded))
    }

    public func hasHeardToday(from node: NodeID) -> Bool { others.contains { $0.node == node && $0.tally.day == day } }

    /// The month's status, given that of today's limit.
    public func status(today: QuotaStatus? = nil, wall: UInt64) -> QuotaStatus {
        let end = QuotaKey.Window.month.start(of: CalendarMonth.number(ofDay: day) + 1)
        return QuotaStatus(
            limit: limit, remaining: min(remaining, today?.remaining ?? .max),
            resetSeconds: Double(end - min(wall, end)) / 1000)
    }

    public func report(wall: UInt64) -> QuotaReport {
        let count = QuotaSnapshot.Count(
            quota: Quota(key: key, limit: limit, isShared: true), window: CalendarMonth.number(ofDay: day),
            taken: own.earlier + own.today)
        return QuotaReport(status: status(wall: wall), count: count)
    }
}

/// Months of the Gregorian calendar. Months and days are counted from January 1970.
enum CalendarMonth {
    /// No clock is right beyond the year 9999, and a peer may name any day.
    private static let lastDay: UInt64 = 2_932_896
    private static let daysBeforeMonth: [UInt64] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334]

    static func number(ofDay day: UInt64) -> UInt64 {
        let day = min(day, lastDay)
        // 4,800 months have 146,097 days. The estimate is off by one at most.
        let estimate = day * 4800 / 146_097
        if firstDay(of: estimate) > day { return estimate - 1 }
        return firstDay(of: estimate + 1) <= day ? estimate + 1 : estimate
    }

    static func firstDay(of number: UInt64) -> UInt64 {
        let years = number / 12
        let month = Int(number % 12)
        // A year's leap day counts from March on.
        let lastYear = month < 2 ? 1969 + years : 1970 + years
        return years * 365 + leapYears(upTo: lastYear) - leapYears(upTo: 1969) + daysBeforeMonth[month]
    }

    private static func leapYears(upTo year: UInt64) -> UInt64 { year / 4 - year / 100 + year / 400 }
}
