import Base
import Configuration
import Federation
import Host
import Transport

/// Reloads the API port's certificate when its files change, after renewal by an ACME client or, for the node's own certificate, by the
/// federation. Existing connections keep the previous one.
actor APICertificate {
    nonisolated let loop: Loop
    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    private var files: CertificateConfiguration
    private let source: TLSSource
    private let log: Logger
    private lazy var alarm = Alarm(loop: loop)
    private var stamps: [FileStamp?]

    private static let pollIntervalNanoseconds: UInt64 = 10_000_000_000

    /// - Parameter source: holds the TLS context built from the files.
    init(_ files: CertificateConfiguration, _ source: TLSSource, loop: Loop, log: Logger) {
        self.files = files
        self.source = source
        self.loop = loop
        self.log = log
        stamps = FileStamp.of(files)
    }

    /// Starts watching the files in the background.
    nonisolated func start() { Task(executorPreference: loop) { await self.run() } }

    /// Switches to the certificate in other files, and watches those.
    ///
    /// - Parameter context: the TLS context built from them.
    nonisolated func use(_ files: CertificateConfiguration, _ context: TLSContext) {
        source.replace(with: context)
        let stamps = FileStamp.of(files)
        Task(executorPreference: loop) { await self.watch(files, stamps) }
    }

    private func watch(_ files: CertificateConfiguration, _ stamps: [FileStamp?]) {
        self.files = files
        self.stamps = stamps
    }

    private func run() async {
        while true {
            await alarm.sleep(nanoseconds: Self.pollIntervalNanoseconds)
            let current = FileStamp.of(files)
            guard current != stamps else { continue }
            do throws(TransportError) {
                source.replace(with: try Self.context(files))
                stamps = current
                log.info("the API port now presents the certificate in \(files.certificateFile)")
            } catch {
                // The certificate and the key may not be replaced at the same moment.
                log.warnThrottled("api certificate", "the API's new certificate is not used yet: \(error.message)")
            }
        }
    }

    static func context(_ files: CertificateConfiguration) throws(TransportError) -> TLSContext {
        var settings = TLSContext.Settings(role: .server, verification: .none)
        settings.certificateFile = files.certificateFile
        settings.keyFile = files.keyFile
        settings.applicationProtocols = ["http/1.1"]
        return try TLSContext(settings)
    }
}
