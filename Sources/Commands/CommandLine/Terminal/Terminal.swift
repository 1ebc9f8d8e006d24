import Base
import CLinux
import Glibc
import OperatingSystem

/// Takes over the terminal for a full-screen display, and restores it afterwards.
package struct Screen: ~Copyable {
    private let savedSettings: termios

    /// Fails if standard input or output is not a terminal.
    package init?() {
        var settings = termios()
        guard isatty(1) == 1, tcgetattr(0, &settings) == 0 else { return nil }
        savedSettings = settings
        // Read keys unbuffered and without echo. Ctrl-C still works.
        settings.c_lflag &= ~tcflag_t(ICANON | ECHO)
        // Disable Ctrl-Z, which would leave the display covering the shell.
        settings.c_cc.10 = 0
        tcsetattr(0, TCSANOW, &settings)
        // Switch to the alternate screen buffer, which preserves the previous content, and hide the cursor.
        Output.write("\u{1B}[?1049h\u{1B}[?25l")
    }

    deinit {
        Output.write("\u{1B}[?25h\u{1B}[?1049l")
        var settings = savedSettings
        tcsetattr(0, TCSANOW, &settings)
    }

    /// Overwrites the previous frame to avoid flicker. Content that does not fit is truncated.
    package func draw(_ lines: [String]) {
        var size = winsize()
        let hasSize = ioctl(1, UInt(TIOCGWINSZ), &size) == 0 && size.ws_row > 1 && size.ws_col > 1
        let (rows, columns) = hasSize ? (Int(size.ws_row), Int(size.ws_col)) : (24, 80)
        let visible = lines.prefix(rows - 1).map { Self.cut($0, to: columns) + "\u{1B}[K" }
        Output.write("\u{1B}[H" + visible.joined(separator: "\r\n") + "\r\n\u{1B}[J")
    }

    /// The key that was pressed, if one was.
    package func key() -> UInt8? {
        var ready = pollfd(fd: 0, events: Int16(POLLIN), revents: 0)
        var byte: UInt8 = 0
        guard poll(&ready, 1, 0) == 1, read(0, &byte, 1) == 1 else { return nil }
        return byte
    }

    /// Truncates a line to `columns` visible characters, preserving its colour sequences.
    static func cut(_ line: String, to columns: Int) -> String {
        var visible = ""
        var (width, isInColourSequence) = (0, false)
        for character in line {
            if character == "\u{1B}" { isInColourSequence = true }
            if isInColourSequence {
                visible.append(character)
                if character == "m" { isInColourSequence = false }
            } else if width < columns {
                visible.append(character)
                width += 1
            }
        }
        return visible
    }
}

/// How wide this command's output may be.
package enum Width {
    private static let limit = Locked<Int?>(nil)

    /// The width of human-readable prose, regardless of the output device.
    package static let prose = 100

    /// The width limit. Nil means one line per row, however long, as programs reading a pipe expect.
    package static var columns: Int? { limit.withLock { $0 } }

    /// Fits a command that has `--wide`, and was run without it, to the terminal. `COLUMNS` is not read: scripts inherit it.
    package static func choose(for invocation: Invocation) {
        let command = CommandSpecification.all.first { $0.name == invocation.command }
        guard command?.options.contains(where: { $0.name == OptionSpecification.wide.name }) == true, !invocation.flag(.wide)
        else { return }
        var size = winsize()
        _ = ioctl(1, UInt(TIOCGWINSZ), &size)
        let columns = Int(size.ws_col)
        if columns > 0 { limit.withLock { $0 = max(columns, 40) } }
    }
}

extension String {
    package func padded(to width: Int) -> String { self + String(repeating: " ", count: Swift.max(0, width - count)) }

    /// Wraps the text at spaces. An overlong word is not split, so that it can still be copied.
    package func wrapped(at width: Int?) -> [String] {
        guard let width, count > width else { return [self] }
        var lines: [String] = []
        for word in split(separator: " ") {
            if let last = lines.last, last.count + 1 + word.count <= width {
                lines[lines.count - 1] += " " + word
            } else {
                lines.append(String(word))
            }
        }
        return lines
    }
}

/// A semantic text style. Colour is never the only indication of meaning. The raw value is the SGR parameter (ECMA-48 §8.3.117).
package enum TextStyle: String, Sendable {
    case strong = "1", faint = "2", bad = "31", good = "32", warning = "33"
}

extension TextStyle {
    /// The style for the state of a node, model or link, or nil for plain text.
    package init?(state: String) {
        switch state.prefix(while: { $0 != "," && $0 != ":" }) {
        case "unreachable", "dead", "failed", "interrupted", "offline", "disconnected", "down": self = .bad
        case "suspect", "draining", "starting", "queued", "maintenance", "unknown": self = .warning
        case "stopped", "left": self = .faint
        default: return nil
        }
    }
}

/// Colours text for a terminal. Leaves it unchanged for other outputs, or if NO_COLOR is set (no-color.org).
package struct Palette: Sendable {
    package let isOn: Bool

    package static let plain = Palette(isOn: false)
    /// The palette for standard output.
    package static var output: Palette { Palette(isTerminal: isatty(1) == 1, environment: Environment.value) }

    init(isOn: Bool) { self.isOn = isOn }

    init(isTerminal: Bool, environment: (String) -> String?) {
        isOn = isTerminal && environment("NO_COLOR") == nil && environment("TERM") != "dumb"
    }

    package func paint(_ text: String, _ style: TextStyle?) -> String {
        guard isOn, let style, !text.isEmpty else { return text }
        return "\u{1B}[\(style.rawValue)m\(text)\u{1B}[0m"
    }
}

/// Draws a value as a horizontal bar, with a resolution of one eighth of a column if the terminal supports it.
package enum Bar {
    /// Block characters for one to seven eighths.
    private static let parts = Array("▏▎▍▌▋▊▉")

    /// - Parameters:
    ///   - share: the fraction of a full bar, from 0 to 1.
    ///   - width: the width of a full bar, in columns.
    package static func text(_ share: Double, width: Int, usesUnicode: Bool = Bar.supportsUnicode(Environment.value))
        -> String
    {
        let share = share.isFinite ? min(max(share, 0), 1) : 1
        guard usesUnicode else {
            // A nonzero value gets at least one character.
            return String(repeating: "#", count: share > 0 ? max(1, Int((share * Double(width)).rounded())) : 0)
        }
        let eighths = share > 0 ? max(1, Int((share * Double(width) * 8).rounded())) : 0
        let rest = eighths % 8
        return String(repeating: "█", count: eighths / 8) + (rest == 0 ? "" : String(parts[rest - 1]))
    }

    /// Whether the locale uses UTF-8, according to the first locale variable that is set (POSIX, 8.2).
    package static func supportsUnicode(_ environment: (String) -> String?) -> Bool {
        let locale = ["LC_ALL", "LC_CTYPE", "LANG"].compactMap { environment($0) }.first ?? ""
        return locale.lowercased().replacing("-", with: "").contains("utf8")
    }
}

/// A progress line that updates in place. Shown only on a terminal.
package struct ProgressLine: Sendable {
    package let isVisible = isatty(2) == 1
    private let name: String

    package init(_ name: String) { self.name = name }

    package func show(_ text: String) { write("\r\u{1B}[K\(truncated("\(name): \(text)"))") }
    package func clear() { write("\r\u{1B}[K") }

    /// Truncates text to the terminal's width, because a wrapped line could not be erased.
    private func truncated(_ text: String) -> String {
        var size = winsize()
        guard isVisible, ioctl(2, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 1 else { return text }
        return String(text.prefix(Int(size.ws_col) - 1))
    }

    private func write(_ text: String) {
        guard isVisible else { return }
        let bytes = Array(text.utf8)
        _ = Glibc.write(2, bytes, bytes.count)
    }
}
