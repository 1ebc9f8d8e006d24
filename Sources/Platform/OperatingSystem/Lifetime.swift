/// Formats and parses durations.
package enum Lifetime {
    /// Formats a duration such as `47 h 12 min`, or in seconds if it is less than a minute.
    package static func text(seconds: Int64) -> String {
        switch seconds {
        case ..<1: "no time"
        case ..<60: "\(seconds) s"
        case ..<3600: "\(seconds / 60) min"
        default: "\(seconds / 3600) h \(seconds % 3600 / 60) min"
        }
    }

    /// Parses a duration such as `24h` into seconds, or returns nil if it is invalid. Units: s, m, h, d.
    package static func seconds(_ text: String, maximumDigits: Int = 6) -> Int64? {
        let units: [Character: Int64] = ["s": 1, "m": 60, "h": 3600, "d": 86_400]
        guard let unit = text.last.flatMap({ units[$0] }), text.utf8.count <= maximumDigits + 1,
            text.dropLast().utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }),
            let count = Int64(text.dropLast()), count > 0
        else { return nil }
        return count * unit
    }
}
