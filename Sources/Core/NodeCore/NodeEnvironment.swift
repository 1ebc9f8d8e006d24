import Base
import Configuration
import Glibc
import Gossip
import Membership
import OperatingSystem
import Storage
import Transport

/// The resources that a node opens first and closes last: its threads and its audit log.
package final class NodeEnvironment: Sendable {
    /// The configuration at startup. Capabilities receive later versions through `prepareReload`.
    package let configuration: NodeConfiguration
    package let me: NodeID
    package let log: Logger
    /// The storage thread for all databases except those of batches.
    package let disk: StorageThread
    package let audit: AuditLog
    /// The workers, one per event loop.
    package let workers: [Worker]
    /// Both are nil unless the node is one of its site's replicas.
    package let siteSecret: SiteSecret?
    package let records: RecordLog?
    /// Nil unless this machine has lost the address that the node's file names.
    package let addressChange = Snapshot<AddressChange?>(nil)
    /// Whether the state directory is that of an earlier run.
    package let hasRunBefore: Bool
    private let syslog: SyslogSink?

    /// - Throws: a failure with exit code 1 and one line that names the unusable resource.
    package init(_ configuration: NodeConfiguration, log: Logger) throws(CommandFailure) {
        (self.configuration, self.log) = (configuration, log)
        me = NodeID(site: configuration.site, node: configuration.node)
        hasRunBefore = GenerationStore.stored(in: configuration.stateDirectory) != nil
        let disk = StorageThread()
        try orFail { try disk.start() }
        self.disk = disk
        siteSecret = try SiteSecret(configuration)
        records = try Self.recordLog(in: configuration.stateDirectory, isReplica: siteSecret != nil, on: disk)
        (audit, syslog) = try Self.auditLog(configuration, on: disk, log: log)
        workers = try Self.startWorkers(configuration.loops)
        try Self.startSyslog(syslog, configuration.audit, audit, on: workers[0].loop, log: log)
    }

    /// Reads the syslog server's certificate authorities again.
    package func prepareReload() throws(CommandFailure) -> () -> Void {
        guard let syslog, let server = configuration.audit.syslog else { return {} }
        let context = try SyslogSender.context(server)
        return { syslog.tls.replace(with: context) }
    }

    /// Writes and sends the audit entries that are still queued.
    package func stop() {
        let audit = audit
        Signals.finish(until: { syslog?.isEmpty ?? true }, { await audit.flush() })
    }

    private static func recordLog(in directory: String, isReplica: Bool, on thread: StorageThread) throws(CommandFailure)
        -> RecordLog?
    {
        let path = "\(directory)/\(RecordLog.fileName)"
        guard isReplica else {
            // No purge would reach these copies, and the node's own stores have all that it still needs.
            for suffix in ["", "-wal", "-shm"] { unlink(path + suffix) }
            return nil
        }
        return try orFail { try RecordLog(path: path, thread: thread) { wallSeconds() } }
    }

    /// Opens the node's audit log and its additional sinks.
    ///
    /// - Throws: a failure with exit code 1 that names what cannot be used.
    private static func auditLog(
        _ configuration: NodeConfiguration, on thread: StorageThread, log: Logger
    ) throws(CommandFailure) -> (AuditLog, SyslogSink?) {
        let source = "\(configuration.site)/\(configuration.node)"
        var sinks: [any AuditSink] = []
        if configuration.audit.usesJournal {
            sinks.append(try JournalSink(socket: configuration.audit.journaldSocket, source: source) { log.warning($0) })
        }
        let syslog = configuration.audit.syslog.map { _ in
            SyslogSink(source: source, stateDirectory: configuration.stateDirectory)
        }
        if let syslog { sinks.append(syslog) }
        let audit = try orFail {
            try AuditLog(
                directory: configuration.stateDirectory, federation: configuration.federation, site: configuration.site,
                node: configuration.node, thread: thread, sinks: sinks,
                // Failed writes are retried every few seconds, so rate-limit the warning.
                log: { log.warnThrottled($0, $0) })
        }
        if let missing = syslog?.undelivered(upTo: audit.head.sequence) {
            let detail =
                "\(missing.count) entries were not sent before the node stopped: \(missing.lowerBound) to \(missing.upperBound)"
            log.warning("syslog: \(detail)")
            audit.record(.audit, actor: "this node", subject: "syslog", detail: detail)
        }
        audit.record(.operator, actor: source, subject: "node", detail: "starts, version \(Version.text)")
        return (audit, syslog)
    }

    /// Starts sending to the syslog server.
    private static func startSyslog(
        _ sink: SyslogSink?, _ configuration: AuditConfiguration, _ audit: AuditLog, on loop: Loop, log: Logger
    ) throws(CommandFailure) {
        guard let sink, let server = configuration.syslog else { return }
        sink.tls.replace(with: try SyslogSender.context(server))
        sink.start(
            SyslogSender(
                server, loop: loop, log: { log.warning($0) },
                dropped: { count in
                    audit.record(
                        .audit, actor: "this node", subject: "syslog",
                        detail: "\(count) entries were not sent: the server was unreachable for too long")
                }))
    }

    private static func startWorkers(_ loops: Int) throws(CommandFailure) -> [Worker] {
        let count = loops > 0 ? loops : max(1, Int(sysconf(Int32(_SC_NPROCESSORS_ONLN))))
        var workers: [Worker] = []
        try orFail { for index in 0..<count { workers.append(try Worker(index: index)) } }
        guard workers.allSatisfy({ $0.start() }) else {
            throw CommandFailure(
                exitCode: 1, message: "cannot start \(count) threads: lower `loops`, or raise TasksMax or ulimit -u")
        }
        return workers
    }
}
