import API
import APITypes
import Base
import Configuration
import Membership
import OperatingSystem
import Transport
import Trust

/// What the API port presents, as read from its files or issued by the node itself.
package struct APISecurity: Sendable {
    package let settings: TLSConfiguration
    package let context: TLSContext
    package let roots: [OfferedRoot]
    private let stamps: [FileStamp?]
    /// The certificates that the node has issued.
    private let issued: [Certificate]

    /// - Parameter stateDirectory: keeps the issued certificates, so that a browser's exception for one outlasts a restart.
    package init(_ settings: TLSConfiguration, stateDirectory: String) throws {
        self.settings = settings
        stamps = Self.stamps(settings)
        guard let authority = try settings.authority() else {
            context = try Self.context(settings.files)
            roots = []
            issued = []
            return
        }
        let keyFile = "\(stateDirectory)/api.key"
        let key = try Self.key(at: keyFile)
        var byHost: [String: TLSContext] = [:]
        var issued: [Certificate] = []
        let files = authority.scopes.map {
            CertificateConfiguration(certificateFile: "\(stateDirectory)/api-\($0.id).pem", keyFile: keyFile)
        }
        for (scope, files) in zip(authority.scopes, files) {
            issued.append(try Self.certificate(of: scope, at: files.certificateFile, for: key, by: authority))
            let context = try Self.context(files)
            for name in scope.names where byHost[name] == nil { byHost[name] = context }
        }
        context = try Self.context(files.first, byHost: byHost)
        roots = authority.scopes.compactMap { scope in scope.root.map { OfferedRoot($0, names: scope.names) } }
        self.issued = issued
    }

    /// Whether a file has changed, or an issued certificate is to be renewed.
    package var isOutdated: Bool {
        stamps != Self.stamps(settings) || issued.contains { APIAuthority.isDue($0, now: PeerGate.now) }
    }

    /// Opens the files without issuing anything.
    package static func check(_ settings: TLSConfiguration) throws {
        if try settings.authority() == nil { _ = try context(settings.files) }
    }

    private static func stamps(_ settings: TLSConfiguration) -> [FileStamp?] {
        (settings.files ?? settings.issuer).map(FileStamp.of) ?? []
    }

    private static func key(at path: String) throws(TrustError) -> PrivateKey {
        if let stored = try? PrivateKey(pemFile: path) { return stored }
        let key = try PrivateKey.generate()
        try key.write(pemFile: path)
        return key
    }

    /// Returns the stored certificate, or a new one if that is due. One that is still valid is kept if no other can be stored.
    private static func certificate(
        of scope: APIAuthority.Scope, at path: String, for key: PrivateKey, by authority: APIAuthority
    )
        throws(TrustError) -> Certificate
    {
        let now = PeerGate.now
        let stored = (try? Certificate(pemFile: path)).flatMap { $0.belongs(to: key) && now < $0.notAfter ? $0 : nil }
        if let stored, !APIAuthority.isDue(stored, now: now) { return stored }
        do throws(TrustError) {
            let chain = try authority.issue(scope, for: try key.publicKey(), now: now)
            try chain[0].write(pemFile: path, issuers: Array(chain.dropFirst()))
            return chain[0]
        } catch {
            guard let stored else { throw error }
            return stored
        }
    }

    private static func context(_ files: CertificateConfiguration?, byHost: [String: TLSContext] = [:])
        throws(TransportError)
        -> TLSContext
    {
        var settings = TLSContext.Settings(role: .server, verification: .none)
        settings.certificateFile = files?.certificateFile
        settings.keyFile = files?.keyFile
        settings.applicationProtocols = ["http/1.1"]
        settings.byHost = byHost
        return try TLSContext(settings)
    }
}

extension FileStamp {
    /// The stamps of a certificate file and its key file.
    package static func of(_ files: CertificateConfiguration) -> [FileStamp?] {
        [FileStamp(files.certificateFile), FileStamp(files.keyFile)]
    }
}
