/// The time by which stored data is deleted for its age. It follows a leap of the wall clock only once the new time has lasted for
/// `confirmationSeconds` of running, because a wrong clock can be corrected and a deletion cannot.
///
/// A pause between two runs looks like a leap, and is treated as one. Each leap is confirmed by itself, so a node that never runs for that
/// long at a stretch still deletes.
package struct RetentionClock: Codable, Equatable, Sendable {
    package static let confirmationSeconds: Int64 = 6 * 3600
    /// Two clocks that are read one after the other, in whole seconds, may differ by this much.
    private static let toleranceSeconds: Int64 = 2
    static let maxLeaps = 64
    /// No clock is right beyond the year 9999.
    private static let validSeconds: ClosedRange<Int64> = 0...253_402_300_800

    private struct Leap: Codable, Equatable {
        /// What the wall clock would show now if it had not leapt again.
        var seconds: Int64
        var lastedSeconds: Int64 = 0
    }

    /// Seconds since 1970.
    package private(set) var seconds: Int64
    /// The leaps that are not confirmed yet, oldest first.
    private var leaps: [Leap] = []

    package init(seconds: Int64) { self.seconds = seconds }

    /// Whether a stored value can be used.
    package var isValid: Bool {
        let numbers = [seconds] + leaps.flatMap { [$0.seconds, $0.lastedSeconds] }
        return leaps.count <= Self.maxLeaps && numbers.allSatisfy(Self.validSeconds.contains)
    }

    /// - Parameter elapsedSeconds: for how long the node has run since the last call.
    package mutating func advance(by elapsedSeconds: Int64, wallSeconds: Int64) {
        seconds += elapsedSeconds
        leaps = leaps.map { Leap(seconds: $0.seconds + elapsedSeconds, lastedSeconds: $0.lastedSeconds + elapsedSeconds) }
        // A clock that was set back takes back as much of the leaps.
        if let first = leaps.firstIndex(where: { $0.seconds > wallSeconds }) {
            leaps.removeSubrange((first + 1)...)
            leaps[first].seconds = wallSeconds
        }
        while let leap = leaps.first, leap.lastedSeconds >= Self.confirmationSeconds {
            seconds = leaps.removeFirst().seconds
        }
        if wallSeconds <= seconds + Self.toleranceSeconds {
            self = RetentionClock(seconds: wallSeconds)
        } else if wallSeconds > (leaps.last?.seconds ?? seconds) + Self.toleranceSeconds {
            if leaps.count == Self.maxLeaps { leaps.removeLast() }
            leaps.append(Leap(seconds: wallSeconds))
        }
    }
}

/// What a deletion takes for the present. In a process that runs no node, that is the time that it is given.
package enum Retention {
    /// How far the `RetentionClock` may have gone since it was last read.
    package static let intervalSeconds: UInt64 = 5

    private static let latestSeconds = Locked(UInt64.max)

    package static func follow(_ clock: RetentionClock) {
        latestSeconds.withLock { $0 = UInt64(clamping: clock.seconds) + intervalSeconds }
    }

    /// - Parameter now: seconds since 1970, by the wall clock.
    package static func seconds<Seconds: FixedWidthInteger>(_ now: Seconds) -> Seconds {
        min(now, Seconds(clamping: latestSeconds.withLock { $0 }))
    }

    package static func milliseconds(_ now: UInt64) -> UInt64 {
        let limit = seconds(now / 1000)
        return limit < now / 1000 ? limit * 1000 : now
    }
}
