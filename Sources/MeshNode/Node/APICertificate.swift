import API
import APITypes
import Base
import Configuration
import NodeCore
import OperatingSystem
import Transport

/// Keeps the API port's certificate current. It reads files again after an ACME client or the federation has renewed them, and renews what the
/// node has issued itself. Existing connections keep the previous certificate.
final class APICertificate: Sendable {
    let source: TLSSource
    /// The roots that users are offered.
    let roots: Snapshot<[OfferedRoot]>
    private let current: Locked<APISecurity>
    private let stateDirectory: String
    private let log: Logger

    private static let pollIntervalNanoseconds: UInt64 = 10_000_000_000

    init(_ security: APISecurity, stateDirectory: String, log: Logger) {
        source = TLSSource(security.context)
        roots = Snapshot(security.roots)
        current = Locked(security)
        self.stateDirectory = stateDirectory
        self.log = log
    }

    /// Whether the node issues its own certificate.
    var isSelfIssued: Bool { current.withLock { $0.settings.issuer != nil } }

    /// Starts watching in the background.
    func start(on worker: Worker) {
        worker.spawn { context in
            let alarm = Alarm(loop: context.loop)
            while true {
                await alarm.sleep(nanoseconds: Self.pollIntervalNanoseconds)
                if self.current.withLock({ $0 }).isOutdated { Signals.requestRefresh() }
            }
        }
    }

    /// Renews an outdated certificate. Call this on the main thread, like `use`.
    func refresh() {
        let old = current.withLock { $0 }
        guard old.isOutdated else { return }
        do {
            let new = try APISecurity(old.settings, stateDirectory: stateDirectory)
            guard !new.isOutdated else {
                return log.finding(.apiCertificate).warnThrottled(
                    "api certificate", "the API's certificate cannot be renewed yet")
            }
            use(new)
            log.info("the API port now presents the certificate in \(old.settings.files?.certificateFile ?? stateDirectory)")
        } catch {
            // The certificate and the key may not be replaced at the same moment.
            log.finding(.apiCertificate).warnThrottled(
                "api certificate", "the API's new certificate is not used yet: \(error)")
        }
    }

    func use(_ security: APISecurity) {
        current.withLock { $0 = security }
        source.replace(with: security.context)
        roots.replace(with: security.roots)
    }
}
