import Glibc

/// Parses RFC 3339 timestamps, and formats them in UTC.
public enum Timestamp {
    /// 9999-12-31T23:59:59.999Z.
    private static let maxMilliseconds: UInt64 = 253_402_300_799_999

    /// The current time, to the second.
    public static var now: String {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return text(seconds: time.tv_sec)
    }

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
        let bytes = Array(text.utf8)
        guard (20...40).contains(bytes.count), "Tt ".utf8.contains(bytes[10]) else { return nil }
        for (index, mark) in [(4, "-"), (7, "-"), (13, ":"), (16, ":")] where bytes[index] != mark.utf8.first { return nil }
        func number(_ range: Range<Int>) -> Int? {
            var value = 0
            for byte in bytes[range] {
                guard byte >= 48, byte <= 57 else { return nil }
                value = value * 10 + Int(byte - 48)
            }
            return value
        }
        guard let year = number(0..<4), year >= 1970, let month = number(5..<7), (1...12).contains(month),
            let day = number(8..<10), let hour = number(11..<13), hour < 24, let minute = number(14..<16), minute < 60,
            let second = number(17..<19), second <= 60
        else { return nil }
        var parts = tm()
        (parts.tm_year, parts.tm_mon, parts.tm_mday) = (Int32(year - 1900), Int32(month - 1), Int32(day))
        let midnight = timegm(&parts)
        // `timegm` normalizes an invalid day into another month.
        guard parts.tm_mday == day else { return nil }
        let zone = 19 + bytes[19...].prefix { $0 == UInt8(ascii: ".") || (48...57).contains($0) }.count
        var thousandths = 0
        if zone > 19 {
            let digits = min(3, zone - 20)
            guard bytes[19] == UInt8(ascii: "."), digits > 0, !bytes[20..<zone].contains(UInt8(ascii: ".")) else {
                return nil
            }
            thousandths = (number(20..<20 + digits) ?? 0) * [100, 10, 1][digits - 1]
        }
        var offsetMinutes = 0
        if bytes.count != zone + 1 || bytes[zone] | 0x20 != UInt8(ascii: "z") {
            // `date +%z` and Java write no colon.
            guard bytes.count == zone + 5 || bytes.count == zone + 6 && bytes[zone + 3] == UInt8(ascii: ":"),
                "+- ".utf8.contains(bytes[zone]), let hours = number(zone + 1..<zone + 3), hours < 24,
                let minutes = number(bytes.count - 2..<bytes.count), minutes < 60
            else { return nil }
            offsetMinutes = (hours * 60 + minutes) * (bytes[zone] == UInt8(ascii: "-") ? -1 : 1)
        }
        return UInt64(clamping: midnight + (hour * 60 + minute - offsetMinutes) * 60 + second) * 1000 + UInt64(thousandths)
    }
}

/// Seconds since 1970.
package func wallSeconds() -> UInt64 {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    return UInt64(clamping: now.tv_sec)
}
