import Base
import API
import CLinux
import Glibc
import Synchronization

/// One line an event on standard error, readable or JSON; a line is written whole.
final class Logger: Sendable {
    private let threshold: Atomic<Int>
    private let json: Atomic<Bool>
    private let source: String
    private let isForJournal = LogLine.standardErrorIsJournal
    private let seldom = Locked<[String: Seldom]>([:])

    private struct Seldom {
        var until: UInt64
        var suppressed = 0
    }

    /// - Parameter source: who speaks, `site/node`.
    init(level: LogLevel, json: Bool, source: String) {
        threshold = Atomic(level.rawValue)
        self.json = Atomic(json)
        self.source = source
    }

    /// The least that is written; may be changed at any time.
    var level: LogLevel {
        get { LogLevel(rawValue: threshold.load(ordering: .relaxed)) ?? .info }
        set { threshold.store(newValue.rawValue, ordering: .relaxed) }
    }

    private var line: LogLine {
        LogLine(json: json.load(ordering: .relaxed), source: source, isForJournal: isForJournal)
    }

    /// Writes by other settings from now on. A level that an operator has set stays, unless the file has another one than before.
    func adopt(_ configuration: LogConfiguration, after old: LogConfiguration) {
        if configuration.level != old.level { level = LogLevel(configuration.level) }
        json.store(configuration.format == .json, ordering: .relaxed)
    }

    func debug(_ message: @autoclosure () -> String) { if level <= .debug { write(.debug, message()) } }
    func info(_ message: @autoclosure () -> String) { if level <= .info { write(.info, message()) } }
    func warning(_ message: String) { write(.warning, message) }
    func error(_ message: String) { write(.error, message) }

    func log(_ level: LogLevel, _ message: String) { write(level, message) }

    /// Says the same thing once a minute at most; the next line tells how often it happened in between.
    func warnSeldom(_ topic: String, _ message: String) {
        let now = mesh_monotonic_ns()
        let suppressed: Int? = seldom.withLock { table in
            if var known = table[topic], known.until > now {
                known.suppressed += 1
                table[topic] = known
                return nil
            }
            let before = table[topic]?.suppressed ?? 0
            // Topics come from peers' certificates and addresses: bounded.
            if table.count >= 1024 { table.removeAll() }
            table[topic] = Seldom(until: now + 60_000_000_000)
            return before
        }
        guard let suppressed else { return }
        write(.warning, suppressed == 0 ? message : "\(message) (and \(suppressed) times more in the last minute)")
    }

    /// Writes many at once, at the level `info`.
    ///
    /// - Parameter fields: adds those of one.
    func info<Event>(_ message: String, _ events: [Event], fields: (Event, LogLine, inout TextBuffer) -> Void) {
        guard !events.isEmpty else { return }
        let line = line
        var lines = TextBuffer(capacity: 2 * Self.wholeBytes)
        line.begin(.info, message, at: Timestamp.now, &lines)
        let beginning = lines.text
        lines.removeFirst(lines.count)
        for event in events {
            let before = lines.count
            lines.append(beginning)
            fields(event, line, &lines)
            line.end(&lines)
            if lines.count > Self.wholeBytes, before > 0 {
                lines.withBytes { write(UnsafeRawBufferPointer(rebasing: $0[..<before])) }
                lines.removeFirst(before)
            }
        }
        lines.withBytes(write)
    }

    /// PIPE_BUF: so much at once is written into a pipe without another's lines in between (pipe(7)).
    private static let wholeBytes = 4096

    private func write(_ lines: UnsafeRawBufferPointer) {
        let dropped = LogOutput.shared.write(lines)
        if dropped > 0 { write(.error, "log lines were dropped because standard error was not read: lines=\(dropped)") }
    }

    private func write(_ level: LogLevel, _ message: String) {
        if level >= self.level { Array(line.text(level, message).utf8).withUnsafeBytes(write) }
    }
}
