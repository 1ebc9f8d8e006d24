/// A point on the caller's monotonic clock. The state machine never reads a clock; the time is passed in.
public struct Instant: Hashable, Comparable, Sendable {
    /// Nanoseconds since an arbitrary fixed origin. Never decreases.
    public var nanoseconds: UInt64

    static let distantFuture = Instant(nanoseconds: .max)

    public init(nanoseconds: UInt64) { self.nanoseconds = nanoseconds }

    /// The instant `seconds` later (earlier if negative), clamped to the representable range.
    public func adding(seconds: Double) -> Instant {
        let rounded = (seconds.magnitude * 1e9).rounded()
        guard rounded < 9e18 else { return Instant(nanoseconds: seconds < 0 ? 0 : .max) }
        let step = UInt64(rounded)
        if seconds < 0 { return Instant(nanoseconds: nanoseconds > step ? nanoseconds - step : 0) }
        let (sum, overflow) = nanoseconds.addingReportingOverflow(step)
        return Instant(nanoseconds: overflow ? .max : sum)
    }

    /// Seconds from `earlier` to here; negative if `earlier` is in fact later.
    public func seconds(since earlier: Instant) -> Double {
        earlier.nanoseconds <= nanoseconds
            ? Double(nanoseconds - earlier.nanoseconds) / 1e9 : -Double(earlier.nanoseconds - nanoseconds) / 1e9
    }

    public static func < (a: Instant, b: Instant) -> Bool { a.nanoseconds < b.nanoseconds }
}
