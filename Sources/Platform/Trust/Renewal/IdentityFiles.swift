import Glibc

/// A node's certificate and key files, replaced so that a crash at any point leaves a matching pair.
///
/// The new key is written to `KEYFILE.next` before its certificate is requested. The certificate file is then replaced atomically, and the key is
/// renamed. A restart in between finds that the certificate matches the `.next` key and completes the rename.
public struct IdentityFiles: Sendable {
    public let certificateFile: String
    public let keyFile: String
    /// Path of the staged key during a renewal.
    public var nextKeyFile: String { keyFile + ".next" }

    /// A node's certificate, the intermediates that peers need, and its key.
    public struct Identity: Sendable {
        public let certificate: Certificate
        public let issuers: [Certificate]
        public let key: PrivateKey

        public init(certificate: Certificate, issuers: [Certificate], key: PrivateKey) {
            self.certificate = certificate
            self.issuers = issuers
            self.key = key
        }
    }

    public init(certificateFile: String, keyFile: String) {
        self.certificateFile = certificateFile
        self.keyFile = keyFile
    }

    /// Reads the pair, completing an interrupted renewal if necessary.
    ///
    /// - Throws: `TrustError` naming the file that cannot be used; `.unusableKey` if key and certificate do not match.
    public func load() throws(TrustError) -> Identity {
        let chain = try Certificate.load(pemFile: certificateFile)
        guard let certificate = chain.first else {
            throw TrustError(.unusableCertificate, "\(certificateFile) holds no certificate")
        }
        if access(nextKeyFile, F_OK) == 0, let next = try? PrivateKey(pemFile: nextKeyFile), certificate.belongs(to: next) {
            try adoptNextKey()
        }
        let key = try PrivateKey(pemFile: keyFile)
        guard certificate.belongs(to: key) else {
            throw TrustError(.unusableKey, "key \(keyFile) does not belong to certificate \(certificateFile)")
        }
        return Identity(certificate: certificate, issuers: Array(chain.dropFirst()), key: key)
    }

    /// Generates and stages the key for a renewal. A key left by an earlier attempt was never certified and is replaced.
    public func stageKey() throws(TrustError) -> PrivateKey {
        let key = try PrivateKey.generate()
        try key.write(pemFile: nextKeyFile)
        return key
    }

    /// Installs the renewed pair, certificate first.
    ///
    /// - Throws: `.unusableKey` if the certificate does not match the staged key; `.file`.
    public func commit(_ identity: Identity) throws(TrustError) {
        let staged = try PrivateKey(pemFile: nextKeyFile)
        guard identity.certificate.belongs(to: staged) else {
            throw TrustError(.unusableKey, "the new certificate does not belong to the key in \(nextKeyFile)")
        }
        try identity.certificate.write(pemFile: certificateFile, issuers: identity.issuers)
        try adoptNextKey()
    }

    private func adoptNextKey() throws(TrustError) {
        // Another reader of the pair, such as the doctor command, may already have renamed it.
        guard rename(nextKeyFile, keyFile) == 0 || errno == ENOENT && access(keyFile, F_OK) == 0 else {
            throw OpenFile.failure("replace", keyFile, errno)
        }
        OpenFile.syncDirectory(of: keyFile)
    }
}
