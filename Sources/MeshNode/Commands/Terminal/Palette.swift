import API
import Glibc

/// What a text means, for its colour: never the only sign of it. The raw value is the terminal's (ECMA-48 §8.3.117).
enum Ink: String, Sendable {
    case strong = "1", faint = "2", bad = "31", good = "32", doubt = "33"
}

extension Ink {
    /// What a state of a node, a model or a link looks like; nil: like any other text.
    init?(state: String) {
        switch state.prefix(while: { $0 != "," && $0 != ":" }) {
        case "unreachable", "dead", "failed", "interrupted", "offline", "disconnected", "down": self = .bad
        case "suspect", "draining", "starting", "queued", "maintenance", "unknown": self = .doubt
        case "stopped", "left": self = .faint
        default: return nil
        }
    }

    init(_ level: Finding.Level) {
        switch level {
        case .ok: self = .good
        case .warn: self = .doubt
        case .fail: self = .bad
        }
    }
}

/// Colours texts for a terminal; elsewhere, and where NO_COLOR is set (no-color.org), it leaves them as they are.
struct Palette: Sendable {
    let isOn: Bool

    static let plain = Palette(isOn: false)
    /// For standard output.
    static var output: Palette { Palette(isTerminal: isatty(1) == 1, environment: Environment.value) }

    init(isOn: Bool) { self.isOn = isOn }

    init(isTerminal: Bool, environment: (String) -> String?) {
        isOn = isTerminal && environment("NO_COLOR") == nil && environment("TERM") != "dumb"
    }

    func paint(_ text: String, _ ink: Ink?) -> String {
        guard isOn, let ink, !text.isEmpty else { return text }
        return "\u{1B}[\(ink.rawValue)m\(text)\u{1B}[0m"
    }
}
