import CLinux
import Glibc

/// Parses timestamps, and formats them in UTC.
public enum Timestamp {
    /// 9999-12-31T23:59:59.999Z.
    private static let maxMilliseconds: UInt64 = 253_402_300_799_999

    /// The current time, to the second.
    public static var now: String { text(seconds: wallSeconds()) }

    /// - Parameter seconds: Unix time, clamped to the end of the year 9999.
    public static func text(seconds: some BinaryInteger) -> String { format(seconds, "%Y-%m-%dT%H:%M:%SZ") }

    /// - Parameter milliseconds: Unix time, clamped to the end of the year 9999.
    public static func text(milliseconds: UInt64) -> String {
        let bounded = min(milliseconds, maxMilliseconds)
        return "\(format(bounded / 1000, "%Y-%m-%dT%H:%M:%S")).\(String(1000 + bounded % 1000).dropFirst())Z"
    }

    /// The date format of HTTP headers (RFC 9110 §5.6.7).
    public static func httpDate(seconds: UInt64) -> String { format(seconds, "%a, %d %b %Y %H:%M:%S GMT") }

    private static func format(_ seconds: some BinaryInteger, _ pattern: String) -> String {
        var moment = min(time_t(clamping: seconds), time_t(maxMilliseconds / 1000))
        var parts = tm()
        guard gmtime_r(&moment, &parts) != nil else { return "\(seconds) s since 1970" }
        var bytes = [CChar](repeating: 0, count: 64)
        let count = strftime(&bytes, bytes.count, pattern, &parts)
        return String(decoding: bytes[..<count].map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    /// Parses a timestamp like `milliseconds`, but returns whole seconds.
    public static func seconds(_ text: String) -> Int64? { milliseconds(text).map { Int64($0 / 1000) } }

    /// Parses `2026-11-25T14:03:00Z` or `2026-11-25T19:33:00.5+05:30` to milliseconds since 1970. Returns nil for any other format.
    ///
    /// A space counts as the offset's `+`, because that is what a query string makes of it.
    public static func milliseconds(_ text: String) -> UInt64? {
        var parts = tm()
        let text = text.uppercased()
        guard var rest = read(text, as: "%FT%T", into: &parts) ?? read(text, as: "%F %T", into: &parts) else { return nil }
        var thousandths: UInt64 = 0
        if rest.first == "." {
            let digits = rest.dropFirst().prefix(while: \.isNumber)
            guard !digits.isEmpty, let fraction = UInt64((digits + "00").prefix(3)) else { return nil }
            thousandths = fraction
            rest = String(rest[digits.endIndex...])
        }
        guard read(rest.replacing(" ", with: "+"), as: "%z", into: &parts) == "" else { return nil }
        return seconds(of: parts).map { UInt64(clamping: $0) * 1000 + thousandths }
    }

    /// Parses a time in UTC as `ctime` writes it, such as `Mon Dec  7 10:00:00 2026`, to seconds since 1970.
    public static func seconds(ctime text: String) -> Int? {
        var parts = tm()
        return read(text, as: "%a %b %d %T %Y", into: &parts) == "" ? seconds(of: parts) : nil
    }

    /// Returns what follows the pattern in the text; nil if the text does not begin with it.
    private static func read(_ text: String, as pattern: String, into parts: inout tm) -> String? {
        guard !text.utf8.contains(0) else { return nil }
        return text.withCString { strptime($0, pattern, &parts).map { String(cString: $0) } }
    }

    /// Nil before 1970, and for what `strptime` lets pass but no calendar or clock has.
    private static func seconds(of parts: tm) -> Int? {
        var day = parts
        day.tm_sec = 0
        let minute = timegm(&day)
        // `timegm` normalizes an invalid day into another month.
        guard day.tm_mday == parts.tm_mday, minute >= 0, parts.tm_sec <= 60, abs(parts.tm_gmtoff) < 86_400 else {
            return nil
        }
        return minute + Int(parts.tm_sec) - parts.tm_gmtoff
    }
}

/// Seconds since 1970.
package func wallSeconds() -> UInt64 {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    return UInt64(clamping: now.tv_sec)
}
