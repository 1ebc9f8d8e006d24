import Base
import CLinux
import Dispatch
import Glibc
import Synchronization
import Transport

package enum LogLevel: Int, Sendable, Comparable, CaseIterable {
    case debug, info, warning, error
    package static func < (a: LogLevel, b: LogLevel) -> Bool { a.rawValue < b.rawValue }

    package var name: String {
        switch self {
        case .debug: "debug"
        case .info: "info"
        case .warning: "warning"
        case .error: "error"
        }
    }
}

/// Logs one line per event to standard error, as text or JSON. Each line is written in one piece.
package final class Logger: Sendable {
    private let threshold: Atomic<Int>
    private let json: Atomic<Bool>
    private let source: String
    private let isForJournal = LogLine.standardErrorIsJournal
    package let faults = LoggedFaults()
    private let throttles = Locked<[String: Throttle]>([:])

    private struct Throttle {
        var until: UInt64
        var suppressed = 0
    }

    /// - Parameter source: the logging node, as `site/node`.
    package init(level: LogLevel, json: Bool, source: String) {
        threshold = Atomic(level.rawValue)
        self.json = Atomic(json)
        self.source = source
    }

    /// The minimum level that is logged. It may change at any time.
    package var level: LogLevel {
        get { LogLevel(rawValue: threshold.load(ordering: .relaxed)) ?? .info }
        set { threshold.store(newValue.rawValue, ordering: .relaxed) }
    }

    /// Switches between readable lines and JSON.
    package func setFormat(isJSON: Bool) { json.store(isJSON, ordering: .relaxed) }

    private var line: LogLine {
        LogLine(json: json.load(ordering: .relaxed), source: source, isForJournal: isForJournal)
    }

    package func debug(_ message: @autoclosure () -> String) { if level <= .debug { log(.debug, message()) } }
    package func info(_ message: @autoclosure () -> String) { if level <= .info { log(.info, message()) } }
    package func warning(_ message: String) { log(.warning, message) }
    package func error(_ message: String) { log(.error, message) }

    package func log(_ level: LogLevel, _ message: String) {
        if level >= self.level { Array(line.text(level, message).utf8).withUnsafeBytes(write) }
    }

    /// Logs a warning at most once per minute and topic. The next line reports how many were suppressed.
    package func warnThrottled(_ topic: String, _ message: String) {
        let now = mesh_monotonic_ns()
        let suppressed: Int? = throttles.withLock { table in
            if var known = table[topic], known.until > now {
                known.suppressed += 1
                table[topic] = known
                return nil
            }
            let before = table[topic]?.suppressed ?? 0
            // Bound the table, because topics come from peers' certificates and addresses.
            if table.count >= 1024 { table.removeAll() }
            table[topic] = Throttle(until: now + 60_000_000_000)
            return before
        }
        guard let suppressed else { return }
        log(.warning, suppressed == 0 ? message : "\(message) (and \(suppressed) more times in the last minute)")
    }

    /// Logs a batch of events at level `info`.
    ///
    /// - Parameter fields: adds the fields of one event.
    package func info<Event>(_ message: String, _ events: [Event], fields: (Event, LogLine, inout TextBuffer) -> Void) {
        guard !events.isEmpty else { return }
        let line = line
        var lines = TextBuffer(capacity: 2 * Self.atomicWriteBytes)
        line.begin(.info, message, at: Timestamp.now, &lines)
        let linePrefix = lines.text
        lines.removeFirst(lines.count)
        for event in events {
            let before = lines.count
            lines.append(linePrefix)
            fields(event, line, &lines)
            line.end(&lines)
            if lines.count > Self.atomicWriteBytes, before > 0 {
                lines.withBytes { write(UnsafeRawBufferPointer(rebasing: $0[..<before])) }
                lines.removeFirst(before)
            }
        }
        lines.withBytes(write)
    }

    /// PIPE_BUF: a write of up to this size to a pipe is not interleaved with others (pipe(7)).
    private static let atomicWriteBytes = 4096

    private func write(_ lines: UnsafeRawBufferPointer) {
        let dropped = LogOutput.shared.write(lines)
        if dropped > 0 { log(.error, "log lines were dropped because standard error was not read: lines=\(dropped)") }
    }

}

/// Formats a log event as text or as a JSON object, for a terminal, a file or the systemd journal.
package struct LogLine: Sendable {
    /// The value of an event's field.
    package enum Value {
        case text(String)
        case number(Int)
    }

    package typealias Fields = [(name: StaticString, value: Value)]

    package let json: Bool
    /// The logging node, as `site/node`.
    let source: String
    /// Whether standard error goes to the journal, which reads a priority prefix on each line (sd-daemon(3)).
    let isForJournal: Bool

    package func text(_ level: LogLevel, _ message: String, _ fields: Fields = []) -> String {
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

    // MARK: Incremental formatting

    /// - Parameter at: a timestamp in the format of `Timestamp.now`.
    package func begin(_ level: LogLevel, _ message: String, at: String, _ line: inout TextBuffer) {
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

    /// - Parameter name: must consist of letters only.
    package func add(_ name: StaticString, _ text: String, _ line: inout TextBuffer) {
        begin(name, &line)
        if text.isPlainWord {
            if json { line.append(byte: UInt8(ascii: "\"")) }
            line.append(text)
            if json { line.append(byte: UInt8(ascii: "\"")) }
            return
        }
        let text = text.withoutControlCharacters
        if json || text.isEmpty || text.utf8.contains(where: { $0 == 0x20 || $0 == 0x22 || $0 == 0x3D }) {
            // Quote a value that would not parse as one word.
            line.append(json: text)
        } else {
            line.append(text)
        }
    }

    package func add(_ name: StaticString, _ id: RequestID, _ line: inout TextBuffer) {
        guard id.number != nil else { return add(name, id.description, &line) }
        begin(name, &line)
        if json { line.append(byte: UInt8(ascii: "\"")) }
        id.withBytes { line.append($0.assumingMemoryBound(to: UInt8.self)) }
        if json { line.append(byte: UInt8(ascii: "\"")) }
    }

    package func add(_ name: StaticString, _ number: Int, _ line: inout TextBuffer) {
        begin(name, &line)
        line.append(number)
    }

    private func begin(_ name: StaticString, _ line: inout TextBuffer) {
        if json { line.append(#",""#) } else { line.append(byte: UInt8(ascii: " ")) }
        line.append(name)
        if json { line.append(#"":"#) } else { line.append(byte: UInt8(ascii: "=")) }
    }

    package func end(_ line: inout TextBuffer) { line.append(json ? "}\n" : "\n") }

    /// Whether standard error is the stream named in `JOURNAL_STREAM`. It may have been redirected since (systemd.exec(5)).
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
            // The loop has no branches, so that the compiler can vectorize it.
            var special: UInt8 = 0
            for byte in bytes { special |= (byte &- 0x23 >= 0x5C ? 1 : 0) | (byte == 0x3D ? 1 : 0) | (byte == 0x5C ? 1 : 0) }
            return !bytes.isEmpty && special == 0
        }
    }
}

extension LogLevel {
    /// The syslog(3) severity.
    package var priority: Int {
        switch self {
        case .debug: 7
        case .info: 6
        case .warning: 4
        case .error: 3
        }
    }
}

/// Writes to standard error. If its reader could stall (a pipe, the journal or a terminal), a background thread writes, and lines that overflow
/// the buffer are dropped and counted.
package final class LogOutput: Sendable {
    package static let shared = LogOutput()
    private static let maxBytes = 1 << 20

    private struct State {
        var chunks: [[UInt8]] = []
        /// Bytes not yet written, including those that the thread has taken.
        var bytes = 0
        var droppedLines = 0
        var hasThread = false
    }

    private let state = Locked(State())
    private let wake = DispatchSemaphore(value: 0)
    private let hasReader: Bool

    private init() {
        var status = stat()
        hasReader = fstat(2, &status) == 0 && [S_IFIFO, S_IFSOCK].contains(status.st_mode & S_IFMT) || isatty(2) == 1
    }

    /// - Returns: the number of lines dropped earlier, once there is room to report it.
    package func write(_ lines: UnsafeRawBufferPointer) -> Int {
        guard hasReader else {
            Self.writeAll(lines)
            return 0
        }
        let chunk = Array(lines)
        return state.withLock { state in
            if !state.hasThread { state.hasThread = startThread(name: "log") { self.run() } }
            guard state.bytes + chunk.count <= Self.maxBytes else {
                state.droppedLines += chunk.count { $0 == 10 }
                return 0
            }
            if state.chunks.isEmpty { wake.signal() }
            state.chunks.append(chunk)
            state.bytes += chunk.count
            return state.bytes < Self.maxBytes / 2 ? exchange(&state.droppedLines, with: 0) : 0
        }
    }

    /// Waits up to one second for all lines to be written.
    package func flush() {
        let deadline = mesh_monotonic_ns() + 1_000_000_000
        while state.withLock({ $0.bytes > 0 }), mesh_monotonic_ns() < deadline { usleep(1000) }
    }

    private func run() {
        while true {
            wake.wait()
            for chunk in state.withLock({ exchange(&$0.chunks, with: []) }) {
                chunk.withUnsafeBytes(Self.writeAll)
                state.withLock { $0.bytes -= chunk.count }
            }
        }
    }

    private static func writeAll(_ lines: UnsafeRawBufferPointer) {
        var rest = lines
        while !rest.isEmpty {
            let count = Glibc.write(2, rest.baseAddress, rest.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return }
            rest = UnsafeRawBufferPointer(rebasing: rest[count...])
        }
    }
}
