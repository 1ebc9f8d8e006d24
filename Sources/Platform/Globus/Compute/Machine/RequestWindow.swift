/// What a request to Globus Compute is for.
enum RequestKind: Sendable, Equatable { case submit, poll, query }

/// A sliding window rate limiter: no interval of the window's length has more requests than allowed.
struct RequestWindow: Sendable {
    struct Entry: Sendable {
        let at: UInt64
        let kind: RequestKind
    }

    var limit: Int
    /// Length of the window, in nanoseconds.
    let length: UInt64
    /// The requests in the window, oldest first.
    private(set) var entries: [Entry] = []

    init(limit: Int, seconds: Double) {
        self.limit = limit
        length = seconds.nanoseconds
    }

    var used: Int { entries.count }

    /// Drops entries that have left the window. Call it before reading anything.
    mutating func removeExpired(at now: UInt64) {
        entries.removeFirst(entries.prefix { $0.at + length <= now }.count)
    }

    mutating func take(_ kind: RequestKind, at now: UInt64) {
        precondition(entries.count < limit, "a request beyond the budget")
        entries.append(Entry(at: now, kind: kind))
    }

    /// How many requests can be made once the oldest `index` entries have left the window (0: now), keeping free the unused part of `reserve` for
    /// `kind`, plus `extraReserve` slots.
    func free(before index: Int, keeping reserve: Int, for kind: RequestKind, and extraReserve: Int = 0) -> Int {
        let rest = entries.dropFirst(index)
        let missing = max(0, reserve - rest.count { $0.kind == kind })
        return limit - rest.count - missing - extraReserve
    }

    /// The earliest time at which `free` is at least `count`; nil if never.
    func available(_ count: Int = 1, keeping reserve: Int, for kind: RequestKind, and extraReserve: Int = 0, now: UInt64)
        -> UInt64?
    {
        for index in 0...entries.count where free(before: index, keeping: reserve, for: kind, and: extraReserve) >= count {
            return index == 0 ? now : max(now, entries[index - 1].at + length)
        }
        return nil
    }

    /// The smallest even interval between requests from `last` on, in seconds, at which none of them finds the window full.
    func evenIntervalSeconds(since last: UInt64, keeping reserve: Int, for kind: RequestKind) -> Double {
        var widest = 0.0
        for (index, entry) in entries.enumerated() {
            let possible = max(0, free(before: index, keeping: reserve, for: kind))
            widest = max(widest, (entry.at + length).seconds(since: last) / Double(possible + 1))
        }
        return widest
    }
}

/// Measures the demand for submits: arrivals over the last ten seconds, in quarter-second slots.
struct ArrivalRate: Sendable {
    private static let slotNanoseconds: UInt64 = 250_000_000
    private static let slots = 40
    private static let recentSlots = 8

    private var counts = [UInt32](repeating: 0, count: slots)
    private var slot: UInt64 = 0

    mutating func count(at now: UInt64) {
        advance(to: now)
        counts[Int(slot % UInt64(Self.slots))] += 1
    }

    /// Arrivals per second over the last two or the last ten seconds, whichever is higher, so that a rise shows quickly.
    mutating func perSecond(at now: UInt64) -> Double {
        advance(to: now)
        var recent: UInt32 = 0
        for back in 0..<UInt64(Self.recentSlots) where back <= slot {
            recent += counts[Int((slot - back) % UInt64(Self.slots))]
        }
        return max(Double(recent) / 2, Double(counts.reduce(0, +)) / 10)
    }

    private mutating func advance(to now: UInt64) {
        let current = now / Self.slotNanoseconds
        guard current > slot else { return }
        for step in 0..<min(current - slot, UInt64(Self.slots)) { counts[Int((current - step) % UInt64(Self.slots))] = 0 }
        slot = current
    }
}
