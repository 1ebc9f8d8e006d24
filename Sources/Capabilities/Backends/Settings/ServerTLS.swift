import Base
import Configuration
import OperatingSystem
import Transport
import Trust

/// How a node and an `https` server or gateway identify each other.
package struct ServerTLS: Equatable, Sendable {
    /// The CA root for verifying the server, instead of the system's.
    package var caFile: String?
    /// What the node presents to a server that demands a certificate.
    package var clientCertificate: CertificateConfiguration?

    package init() {}

    /// Declares the fields, which are part of the backend's own object.
    ///
    /// - Parameter urls: the backend's URLs.
    mutating func visit(_ table: SettingsTable, urls: [String]) {
        table.file("caFile", &caFile)
        table.section("clientCertificate", &clientCertificate)
        guard let fields = table.reading, fields["url"].isPresent || fields["urls"].isPresent else { return }
        let isPlain = urls.map { WebAddress($0)?.scheme == "http" }
        if caFile != nil, fields["url"].isPresent, isPlain.contains(true) {
            fields["caFile"].fail("is set with an http:// url, where no certificate is checked; allowed: with https:// only")
        }
        if clientCertificate != nil, isPlain.contains(true) {
            fields["clientCertificate"].fail("is set with an http:// url, where none is sent; allowed: with https:// only")
        }
    }

    /// Reads the files.
    package func context() throws(CommandFailure) -> TLSContext {
        var settings = TLSContext.Settings(role: .client, verification: .authorities(file: caFile))
        if let clientCertificate {
            let key = try orFail { try SecretFile.read(clientCertificate.keyFile) }
            guard !key.withUnsafeBytes({ $0.contains(text: "ENCRYPTED") }) else {
                throw CommandFailure(
                    exitCode: 1,
                    message: "the key \(clientCertificate.keyFile) has a passphrase: write one without, by openssl pkey")
            }
            settings.certificateFile = clientCertificate.certificateFile
            settings.keyFile = clientCertificate.keyFile
        }
        return try orFail { try TLSContext(settings) }
    }

    fileprivate var stamps: [FileStamp?] {
        [clientCertificate?.certificateFile, clientCertificate?.keyFile].compactMap(\.self).map(FileStamp.init)
    }
}

/// The TLS context of one server, and what its files were like when they were read.
package final class RenewableTLS: Sendable {
    package let settings: ServerTLS
    package let source: TLSSource
    private let stamps: Locked<[FileStamp?]>

    package init(_ settings: ServerTLS) throws(CommandFailure) {
        self.settings = settings
        stamps = Locked(settings.stamps)
        source = TLSSource(try settings.context())
    }

    /// Whether the client certificate or its key has been replaced since.
    package var isOutdated: Bool { settings.stamps != stamps.withLock { $0 } }

    /// Reads the files again.
    ///
    /// - Returns: what makes new connections use them.
    package func prepareRenewal() throws(CommandFailure) -> () -> Void {
        let current = settings.stamps
        let context = try settings.context()
        return {
            self.stamps.withLock { $0 = current }
            self.source.replace(with: context)
        }
    }
}

extension BackendConfiguration {
    /// Nil unless the node itself connects to the backend.
    package var tls: ServerTLS? {
        switch self {
        case .openAI(let server): server.tls
        case .first(let gateway): gateway.tls
        case .simulated, .globusCompute, .job: nil
        }
    }
}
