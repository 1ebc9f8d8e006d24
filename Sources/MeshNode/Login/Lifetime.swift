import Base

/// How long something lasts, in words.
enum Lifetime {
    /// `47 h 12 min`; below a minute, seconds.
    static func text(seconds: Int64) -> String {
        switch seconds {
        case ..<1: "no time"
        case ..<60: "\(seconds) s"
        case ..<3600: "\(seconds / 60) min"
        default: "\(seconds / 3600) h \(seconds % 3600 / 60) min"
        }
    }

    /// `24h` to seconds; nil for what is no time. Units: s, m, h, d.
    static func seconds(_ text: String) -> Int64? {
        let units: [Character: Int64] = ["s": 1, "m": 60, "h": 3600, "d": 86_400]
        guard let unit = text.last.flatMap({ units[$0] }), (2...7).contains(text.utf8.count),
            text.dropLast().utf8.allSatisfy(Names.isDigit), let count = Int64(text.dropLast()), count > 0
        else { return nil }
        return count * unit
    }

    static func sentence(of token: StoredToken, now: Int64) -> String {
        "valid for \(text(seconds: token.expires - now)), until \(Timestamp.text(seconds: token.expires))"
    }
}
