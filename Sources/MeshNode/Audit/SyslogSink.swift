import Base
import Storage
import Transport
import Trust

/// Sends audit entries to a syslog server by TLS (RFC 5425): kept in memory while it is away, up to a limit; what is dropped beyond it is
/// counted, and the count written to the log.
final class SyslogSink: AuditSink {
    struct Frame: Sendable {
        let sequence: UInt64
        let bytes: [UInt8]
    }

    /// Messages that wait.
    static let framesKept = 10_000
    /// Messages sent in one go.
    private static let batch = 64

    private let message: SyslogMessage
    /// Each frame is a group of its own.
    private let frames = WriteQueue<Frame>(limit: framesKept)
    private let sender = Locked<SyslogSender?>(nil)

    /// Replaced when the configuration is reloaded.
    let tls = TLSSource(nil)
    /// Holds the sequence number of the last entry that the server has acknowledged.
    private let markFile: String

    init(source: String, stateDirectory: String) {
        message = SyslogMessage(source: source)
        markFile = stateDirectory + "/syslog-sent"
    }

    /// The entries that the last process wrote and could not deliver.
    func undelivered(upTo head: UInt64) -> ClosedRange<UInt64>? {
        guard let bytes = try? SecretFile.read(markFile), let sent = UInt64(String(decoding: bytes, as: UTF8.self)) else {
            mark(sent: head)
            return nil
        }
        return sent < head ? sent + 1...head : nil
    }

    /// Blocks. If it fails, the next start counts too many entries as missing, never too few.
    func mark(sent sequence: UInt64) { try? SecretFile.write(markFile, Array("\(sequence)".utf8)) }

    /// Begins to send what waits; from now on by `sender`.
    func start(_ sender: SyslogSender) {
        self.sender.withLock {
            $0 = sender
            if !isEmpty { send(by: sender) }
        }
    }

    func take(_ entries: [AuditEntry]) {
        sender.withLock { sender in
            for entry in entries {
                let needsSender = frames.put([Frame(sequence: entry.sequence, bytes: message.frame(entry))])
                if needsSender, let sender { send(by: sender) }
            }
        }
    }

    private func send(by sender: SyslogSender) { Task(executorPreference: sender.loop) { await sender.send(from: self) } }

    // MARK: For the sender

    /// What is to be sent next; nil: nothing, and sending has ended.
    func next() -> [Frame]? { frames.endsWait() ? nil : frames.first(about: Self.batch).flatMap(\.self) }

    /// The first messages were sent.
    ///
    /// - Returns: how many were dropped since the last time.
    func sent(_ count: Int) -> UInt64 {
        frames.wrote(groups: count)
        return frames.takeDropped()
    }

    var isEmpty: Bool { frames.counts.held == 0 }
}

/// The connection of a `SyslogSink`, on one loop.
actor SyslogSender {
    nonisolated let loop: Loop
    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    private let target: HostPort
    private let name: String
    private let log: @Sendable (String) -> Void
    private let dropped: @Sendable (UInt64) -> Void
    private var stream: Transport.Stream?

    private static let pauseNanoseconds: [UInt64] = [1, 2, 5, 10, 30, 60].map { $0 * 1_000_000_000 }

    /// - Parameters:
    ///   - log: takes what goes wrong.
    ///   - dropped: takes how many messages found no room.
    init(
        _ configuration: AuditConfiguration.Syslog, loop: Loop, log: @escaping @Sendable (String) -> Void,
        dropped: @escaping @Sendable (UInt64) -> Void
    ) {
        self.loop = loop
        self.log = log
        self.dropped = dropped
        name = "\(configuration.host):\(configuration.port)"
        target = HostPort(host: configuration.host, port: UInt16(configuration.port))
    }

    static func context(_ configuration: AuditConfiguration.Syslog) throws(CommandFailure) -> TLSContext {
        var settings = TLSContext.Settings(role: .client, verification: .authorities(file: configuration.caFile))
        settings.applicationProtocols = []
        do throws(TransportError) { return try TLSContext(settings) } catch {
            throw CommandFailure(exitCode: 1, message: "audit.syslog: \(error.message)")
        }
    }

    /// Sends until nothing waits, trying again for as long as it takes.
    func send(from sink: SyslogSink) async {
        var failures = 0
        while let frames = sink.next() {
            do throws(TransportError) {
                let stream = try await connection(sink.tls.tls)
                for frame in frames { stream.output.append(frame.bytes) }
                try await stream.flush()
                // The kernel takes megabytes for a server that is gone.
                try await stream.waitAcknowledged()
                if let last = frames.last { _ = await onThread { sink.mark(sent: last.sequence) } }
                let lost = sink.sent(frames.count)
                if lost > 0 { dropped(lost) }
                if failures > 0 { log("the syslog server \(name) takes audit entries again") }
                failures = 0
            } catch {
                stream?.close()
                stream = nil
                if failures == 0 { log("the syslog server \(name) does not take audit entries: \(error.message)") }
                let pause = Self.pauseNanoseconds[min(failures, Self.pauseNanoseconds.count - 1)]
                failures += 1
                await Alarm(loop: loop).sleep(nanoseconds: pause)
            }
        }
    }

    /// The one there is, unless the server has ended it, or a new one.
    private func connection(_ tls: TLSContext?) async throws(TransportError) -> Transport.Stream {
        if let stream, stream.isOpen, !stream.peerHungUp { return stream }
        stream?.close()
        guard let tls else { throw TransportError(.tls, "no certificate authority is loaded") }
        let deadline = loop.now &+ 10_000_000_000
        let made = try await Transport.connect(loop, to: target, deadline: deadline)
        stream = made
        made.writeTimeout = 5_000_000_000
        try await made.startTLS(tls, serverName: target.host, deadline: deadline)
        return made
    }
}
