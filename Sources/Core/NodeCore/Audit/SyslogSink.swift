import Base
import Configuration
import Glibc
import OperatingSystem
import Storage
import Transport
import Trust

/// Sends audit entries to a syslog server over TLS (RFC 5425). While the server is down they are queued in memory, up to a limit. Further entries
/// are dropped, and their number is logged.
package final class SyslogSink: AuditSink {
    struct Frame: Sendable {
        let sequence: UInt64
        let bytes: [UInt8]
    }

    /// Maximum number of queued messages.
    static let maxQueuedFrames = 10_000
    /// Maximum number of messages per write.
    private static let maxBatchFrames = 64

    private let message: SyslogMessage
    /// Each frame is a group of its own.
    private let frames = WriteQueue<Frame>(limit: maxQueuedFrames)
    private let sender = Locked<SyslogSender?>(nil)

    /// Replaced when the configuration is reloaded.
    let tls = TLSSource(nil)
    /// Holds the sequence number of the last entry that the server has acknowledged.
    private let lastSentFile: String

    init(source: String, stateDirectory: String) {
        message = SyslogMessage(source: source)
        lastSentFile = stateDirectory + "/syslog-sent"
    }

    /// The entries that the last process wrote and could not deliver.
    func undelivered(upTo head: UInt64) -> ClosedRange<UInt64>? {
        guard let bytes = try? SecretFile.read(lastSentFile), let sent = UInt64(String(decoding: bytes, as: UTF8.self))
        else {
            saveLastSent(head)
            return nil
        }
        return sent < head ? sent + 1...head : nil
    }

    /// Saves the last acknowledged sequence number. Blocks. If it fails, the next start counts too many entries as missing, never too few.
    func saveLastSent(_ sequence: UInt64) { try? SecretFile.write(lastSentFile, Array("\(sequence)".utf8)) }

    /// Sets the sender and starts sending the queued messages.
    func start(_ sender: SyslogSender) {
        self.sender.withLock {
            $0 = sender
            if !isEmpty { send(by: sender) }
        }
    }

    package func take(_ entries: [AuditEntry]) {
        sender.withLock { sender in
            for entry in entries {
                let needsSender = frames.put([Frame(sequence: entry.sequence, bytes: message.frame(entry))])
                if needsSender, let sender { send(by: sender) }
            }
        }
    }

    private func send(by sender: SyslogSender) { Task(executorPreference: sender.loop) { await sender.send(from: self) } }

    // MARK: For the sender

    /// The next batch to send. Nil if the queue is empty, which ends the sending.
    func next() -> [Frame]? { frames.stopIfEmpty() ? nil : frames.first(about: Self.maxBatchFrames).flatMap(\.self) }

    /// Removes the oldest `count` messages after they were sent.
    ///
    /// - Returns: the number of messages dropped since the last call.
    func didSend(_ count: Int) -> UInt64 {
        frames.wrote(groups: count)
        return frames.takeDropped()
    }

    package var isEmpty: Bool { frames.counts.held == 0 }
}

/// The connection of a `SyslogSink`, on one loop.
package actor SyslogSender {
    package nonisolated let loop: Loop
    package nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    private let target: HostAndPort
    private let name: String
    private let log: @Sendable (String) -> Void
    private let dropped: @Sendable (UInt64) -> Void
    private var stream: Transport.Stream?

    private static let backoffNanoseconds: [UInt64] = [1, 2, 5, 10, 30, 60].map { $0 * 1_000_000_000 }

    /// - Parameters:
    ///   - log: called with errors.
    ///   - dropped: called with the number of messages dropped from a full queue.
    init(
        _ configuration: AuditConfiguration.Syslog, loop: Loop, log: @escaping @Sendable (String) -> Void,
        dropped: @escaping @Sendable (UInt64) -> Void
    ) {
        self.loop = loop
        self.log = log
        self.dropped = dropped
        name = "\(configuration.host):\(configuration.port)"
        target = HostAndPort(host: configuration.host, port: configuration.port)
    }

    package static func context(_ configuration: AuditConfiguration.Syslog) throws(CommandFailure) -> TLSContext {
        var settings = TLSContext.Settings(role: .client, verification: .authorities(file: configuration.caFile))
        settings.applicationProtocols = []
        do throws(TransportError) { return try TLSContext(settings) } catch {
            throw CommandFailure(exitCode: 1, message: "audit.syslog: \(error.message)")
        }
    }

    /// Sends until the queue is empty, retrying indefinitely.
    package func send(from sink: SyslogSink) async {
        var failures = 0
        while let frames = sink.next() {
            do throws(TransportError) {
                let stream = try await connection(sink.tls.tls)
                for frame in frames { stream.output.append(frame.bytes) }
                try await stream.flush()
                // Wait for the TCP acknowledgement, because the kernel buffers megabytes even for a dead server.
                try await stream.waitAcknowledged()
                if let last = frames.last { _ = await onThread { sink.saveLastSent(last.sequence) } }
                let lost = sink.didSend(frames.count)
                if lost > 0 { dropped(lost) }
                if failures > 0 { log("the syslog server \(name) accepts audit entries again") }
                failures = 0
            } catch {
                stream?.close()
                stream = nil
                if failures == 0 { log("the syslog server \(name) does not accept audit entries: \(error.message)") }
                let pause = Self.backoffNanoseconds[min(failures, Self.backoffNanoseconds.count - 1)]
                failures += 1
                await Alarm(loop: loop).sleep(nanoseconds: pause)
            }
        }
    }

    /// The current connection, or a new one if the server has closed it.
    private func connection(_ tls: TLSContext?) async throws(TransportError) -> Transport.Stream {
        if let stream, stream.isOpen, !stream.peerHungUp { return stream }
        stream?.close()
        guard let tls else { throw TransportError(.tls, "no certificate authority is loaded") }
        let deadline = loop.now &+ 10_000_000_000
        let connected = try await Transport.connect(loop, to: target, deadline: deadline)
        stream = connected
        connected.writeTimeout = 5_000_000_000
        try await connected.startTLS(tls, serverName: target.host, deadline: deadline)
        return connected
    }
}

/// Audit entries as syslog messages (RFC 5424), framed for TLS by their length (RFC 5425 §4.3).
struct SyslogMessage {
    let host: String
    let process: String
    /// `site/node`.
    let source: String

    /// The "log audit" facility (RFC 5424 §6.2.1).
    private static let facility = 13

    init(source: String) {
        self.source = source
        var name = [CChar](repeating: 0, count: 256)
        let found = gethostname(&name, 255) == 0
        let text = found ? String(decoding: name.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self) : ""
        host = Self.printable(text, 255)
        process = "\(getpid())"
    }

    func text(_ entry: AuditEntry) -> String {
        let priority = Self.facility * 8 + JournalSink.priority(entry)
        var data = "[meshnode@32473 node=\"\(Self.escaped(source))\""
        for (name, value) in [
            ("sequence", "\(entry.sequence)"), ("actor", entry.actor), ("subject", entry.subject),
            ("count", "\(entry.count)"), ("hash", entry.hash.hex),
        ] {
            data += " \(name)=\"\(Self.escaped(value))\""
        }
        let at = Timestamp.text(milliseconds: entry.at)
        // The byte order mark declares the message as UTF-8 (§6.4).
        return "<\(priority)>1 \(at) \(host) meshnode \(process) \(Self.printable(entry.kind, 32)) \(data)] "
            + "\u{FEFF}\(JournalSink.message(entry))"
    }

    func frame(_ entry: AuditEntry) -> [UInt8] {
        let bytes = Array(text(entry).utf8)
        return Array("\(bytes.count) ".utf8) + bytes
    }

    /// Header fields allow only visible ASCII (§6), and `-` stands for an empty one.
    private static func printable(_ text: String, _ limit: Int) -> String {
        let visible = text.utf8.filter { $0 > 32 && $0 < 127 }.prefix(limit)
        return visible.isEmpty ? "-" : String(decoding: Array(visible), as: UTF8.self)
    }

    /// Escapes a structured data value (§6.3.3).
    private static func escaped(_ text: String) -> String {
        var out = ""
        for scalar in text.unicodeScalars {
            if scalar == "\"" || scalar == "\\" || scalar == "]" { out += "\\" }
            out.unicodeScalars.append(scalar)
        }
        return out
    }
}
