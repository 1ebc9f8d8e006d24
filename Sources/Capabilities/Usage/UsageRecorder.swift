import Configuration
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import UsageSettings

/// Everything that is fed with the records of finished requests. It is opened before `RequestRecorder`, which writes them.
package struct UsageRecorder: Sendable {
    package let journal = RequestJournal()
    package let ring: ReceiptRing
    /// nil: no receipts are stored on disk.
    package let receipts: ReceiptWriter?
    package let accounts: AccountWriter
    /// What signed records are made from; nil if none are.
    package let requests: ProvenanceWriter?
    let metrics: ModelMetrics
    package let requestLog: RequestLog
    /// nil: tracing is off.
    let traces: TraceExporter?

    package init(_ environment: NodeEnvironment, choice: Choice, proxy: HTTPProxy?) throws(CommandFailure) {
        let (configuration, me, disk, log) = (environment.configuration, environment.me, environment.disk, environment.log)
        (ring, receipts) = ReceiptWriter.open(
            configuration.receipts, directory: configuration.stateDirectory, choice: choice, thread: disk,
            log: { log.log($0, $1) })
        accounts = try Self.openAccountWriter(configuration, journal, on: disk, log: log)
        requests = Self.provenanceWriter(configuration, journal, on: disk, log: log)
        let (metrics, requestLog) = (ModelMetrics(me: me), RequestLog(configuration.log, me: me, log: log))
        (self.metrics, self.requestLog) = (metrics, requestLog)
        journal.addReader { records, _ in
            metrics.take(records)
            requestLog.take(records)
        }
        traces = try configuration.tracing.map { (tracing) throws(CommandFailure) in
            try TraceExporter(tracing, of: me, federation: configuration.federation, proxy: proxy) {
                log.warnThrottled("traces", $0)
            }
        }
    }

    /// What requests are traced with; nil if tracing is off.
    package func tracer(_ settings: TracingConfiguration?) -> Tracer? {
        guard let traces, let settings else { return nil }
        return Tracer(ratio: settings.ratio, includesUserNames: settings.users) { traces.take($0) }
    }

    /// Opens the store for provenance records. Returns nil if it is disabled or cannot be opened.
    private static func provenanceWriter(
        _ configuration: NodeConfiguration, _ journal: RequestJournal, on thread: StorageThread, log: Logger
    ) -> ProvenanceWriter? {
        guard configuration.receipts.recordCount > 0 else { return nil }
        do throws(StorageError) {
            return try ProvenanceWriter(
                path: configuration.stateDirectory + "/" + ProvenanceWriter.fileName, limits: configuration.receipts.records,
                federation: configuration.federation, me: NodeID(site: configuration.site, node: configuration.node),
                journal: journal, thread: thread, log: { log.warnThrottled("records of requests", $0) })
        } catch {
            log.finding(.disabledStore).warning("provenance records are unavailable: \(error.message)")
            return nil
        }
    }

    /// Opens the node's usage accounts. The node does not start without them, because its usage would go unrecorded.
    private static func openAccountWriter(
        _ configuration: NodeConfiguration, _ journal: RequestJournal, on thread: StorageThread, log: Logger
    ) throws(CommandFailure) -> AccountWriter {
        do throws(StorageError) {
            return try AccountWriter(
                directory: configuration.stateDirectory, me: "\(configuration.site)/\(configuration.node)",
                limits: configuration.accounts.storeLimits, journal: journal, thread: thread, log: { log.log($0, $1) })
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }
}
