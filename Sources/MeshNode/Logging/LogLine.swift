import API
import Base
import Glibc
import Routing

/// How one event is written: readable or as a JSON object, for a terminal, a file or the system's journal.
struct LogLine: Sendable {
    /// What an event has beside its message.
    enum Value {
        case text(String)
        case number(Int)
    }

    typealias Fields = [(name: StaticString, value: Value)]

    let json: Bool
    /// Who speaks, `site/node`.
    let source: String
    /// Standard error is the journal's: it reads a line's priority at its beginning (sd-daemon(3)).
    let isForJournal: Bool

    func text(_ level: LogLevel, _ message: String, _ fields: Fields = []) -> String {
        var lines = TextBuffer()
        begin(level, message, at: Timestamp.now, &lines)
        for (name, value) in fields {
            switch value {
            case .text(let text): add(name, text, &lines)
            case .number(let number): add(name, number, &lines)
            }
        }
        end(&lines)
        return lines.text
    }

    // MARK: Piece by piece

    /// - Parameter at: as of `Timestamp.now`.
    func begin(_ level: LogLevel, _ message: String, at: String, _ line: inout TextBuffer) {
        if isForJournal {
            line.append("<")
            line.append(level.priority)
            line.append(">")
        }
        guard json else {
            line.append(at)
            line.append(" ")
            line.append(level.name)
            line.append(level == .info ? "    [" : level == .warning ? " [" : "   [")
            line.append(source)
            line.append("] ")
            return line.append(message.withoutControlCharacters)
        }
        line.append(#"{"at":"#)
        line.append(json: at)
        line.append(#","level":"#)
        line.append(json: level.name)
        line.append(#","node":"#)
        line.append(json: source)
        line.append(#","message":"#)
        line.append(json: message.withoutControlCharacters)
    }

    /// - Parameter name: of letters alone.
    func add(_ name: StaticString, _ text: String, _ line: inout TextBuffer) {
        begin(name, &line)
        if text.isPlainWord {
            if json { line.append(byte: UInt8(ascii: "\"")) }
            line.append(text)
            if json { line.append(byte: UInt8(ascii: "\"")) }
            return
        }
        let text = text.withoutControlCharacters
        if json || text.isEmpty || text.utf8.contains(where: { $0 == 0x20 || $0 == 0x22 || $0 == 0x3D }) {
            // In quotes where it would not be read as one word.
            line.append(json: text)
        } else {
            line.append(text)
        }
    }

    func add(_ name: StaticString, _ number: Int, _ line: inout TextBuffer) {
        begin(name, &line)
        line.append(number)
    }

    private func begin(_ name: StaticString, _ line: inout TextBuffer) {
        if json { line.append(#",""#) } else { line.append(byte: UInt8(ascii: " ")) }
        line.append(name)
        if json { line.append(#"":"#) } else { line.append(byte: UInt8(ascii: "=")) }
    }

    func end(_ line: inout TextBuffer) { line.append(json ? "}\n" : "\n") }

    /// Whether standard error is the one that `JOURNAL_STREAM` speaks of: it may have been sent elsewhere since (systemd.exec(5)).
    static var standardErrorIsJournal: Bool {
        guard let value = getenv("JOURNAL_STREAM") else { return false }
        var status = stat()
        return fstat(2, &status) == 0 && String(cString: value) == "\(status.st_dev):\(status.st_ino)"
    }
}

extension String {
    /// Whether it needs neither quotes nor escapes, as most values do not.
    fileprivate var isPlainWord: Bool {
        var text = self
        return text.withUTF8 { bytes in
            // Without a branch for each byte, so that the compiler can take many at a time.
            var special: UInt8 = 0
            for byte in bytes { special |= (byte &- 0x23 >= 0x5C ? 1 : 0) | (byte == 0x3D ? 1 : 0) | (byte == 0x5C ? 1 : 0) }
            return !bytes.isEmpty && special == 0
        }
    }
}

extension LogLevel {
    /// After syslog(3).
    var priority: Int {
        switch self {
        case .debug: 7
        case .info: 6
        case .warning: 4
        case .error: 3
        }
    }
}
