import Base
import Glibc
import OperatingSystem
import Storage
import Trust

/// Sends audit entries to the systemd journal over its native protocol: one datagram per entry, with fields as `NAME=value` lines
/// (systemd.io/JOURNAL_NATIVE_PROTOCOL). It never blocks, so an entry that the journal does not accept immediately is lost to it.
final class JournalSink: AuditSink {
    private let journal: UnixDatagramSender
    private let source: String
    private let isFailing = Locked<Bool>(false)
    private let log: @Sendable (String) -> Void

    /// The syslog severity: warning for actions against someone, and notice for the rest.
    static func priority(_ entry: AuditEntry) -> Int {
        switch AuditKind(rawValue: entry.kind) {
        case .refusal, .joinRefused, .revocation, .block, .audit: 4
        default: 5
        }
    }

    /// - Parameter source: `site/node`.
    /// - Throws: exit code 1 if no socket can be created.
    init(socket path: String, source: String, log: @escaping @Sendable (String) -> Void) throws(CommandFailure) {
        guard path.utf8.count <= UnixDatagramSender.pathBytes else {
            throw CommandFailure(
                exitCode: 1, message: "audit.journaldSocket: the path has more than \(UnixDatagramSender.pathBytes) bytes")
        }
        guard let journal = UnixDatagramSender(to: path) else {
            throw CommandFailure(exitCode: 1, message: "no socket for the journal: \(String(cString: strerror(errno)))")
        }
        self.journal = journal
        self.source = source
        self.log = log
    }

    func take(_ entries: [AuditEntry]) {
        for entry in entries {
            let fields = [
                ("MESSAGE", Self.message(entry)), ("PRIORITY", "\(Self.priority(entry))"), ("SYSLOG_FACILITY", "13"),
                ("SYSLOG_IDENTIFIER", "meshnode-audit"), ("MESHNODE_NODE", source),
                ("MESHNODE_AUDIT_SEQUENCE", "\(entry.sequence)"), ("MESHNODE_AUDIT_KIND", entry.kind),
                ("MESHNODE_AUDIT_ACTOR", entry.actor), ("MESHNODE_AUDIT_SUBJECT", entry.subject),
                ("MESHNODE_AUDIT_COUNT", "\(entry.count)"), ("MESHNODE_AUDIT_HASH", entry.hash.hex),
            ]
            // The fields of an entry contain no line breaks.
            logStateChange(journal.send(fields.map { "\($0)=\($1)\n" }.joined()))
        }
    }

    /// The human-readable message.
    static func message(_ entry: AuditEntry) -> String {
        let what = [entry.kind, entry.subject].filter { !$0.isEmpty }.joined(separator: ": ")
        let times = entry.count > 1 ? " (\(entry.count) times)" : ""
        return "\(what) by \(entry.actor)\(entry.detail.isEmpty ? "" : ": \(entry.detail)")\(times)"
    }

    /// Logs once when sending starts to fail, and once when it recovers.
    private func logStateChange(_ reason: String?) {
        let changed: Bool = isFailing.withLock {
            let wasFailing = $0
            $0 = reason != nil
            return wasFailing != $0
        }
        guard changed else { return }
        log(reason.map { "the journal does not accept audit entries: \($0)" } ?? "the journal accepts audit entries again")
    }
}
