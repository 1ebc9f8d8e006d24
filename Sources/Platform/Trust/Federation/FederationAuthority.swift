import Base
import COpenSSL
import Glibc

/// A federation's directory: the root that every node trusts, and the issuer that signs node certificates.
///
/// It holds `root.pem`, `root.key` (encrypted; absent if the key is stored elsewhere), `issuer.pem` and `issuer.key` (0600), `bundle.jws` (the
/// trust bundle, signed by the root) and, written last, `federation.json`. A running federation needs only `issuer.*`, so the root key can stay
/// offline.
public struct FederationAuthority: Sendable {
    public let federation: String
    /// The root's certificate.
    public let root: Certificate
    public let issuer: Issuer
    /// The trust bundle, signed by the root; nil if the root's key cannot sign one.
    public let bundle: [UInt8]?

    /// Maximum and default lifetime of a root, in days.
    public static let maxValidDays = 36_500
    public static let validDays = 3650
    /// How far root and issuer certificates are backdated, to allow for clock skew.
    public static let backdatingSeconds = Issuer.backdatingSeconds
    private static let secondsPerDay: Int64 = 86_400

    /// The source and storage of the root key.
    public enum Root: Sendable {
        /// A new key in the directory, encrypted with the passphrase. Without one it is unencrypted, for single-machine federations.
        case generated(passphrase: [UInt8]?)
        /// A new root certificate for an external key (PKCS #11 or another OpenSSL store).
        case held(PrivateKey)
        /// An existing authority: its self-signed certificate and its key.
        case existing(Certificate, PrivateKey)
    }

    /// Creates a federation and writes its directory, creating that if needed.
    ///
    /// - Parameter now: seconds since 1970.
    /// - Throws: `.alreadyExists` if any of its files exists, since a federation is never overwritten; `.malformedName`; `.file`;
    ///   `.unusableCertificate` for an authority that cannot sign an issuer.
    public static func create(
        federation: String, directory: String, root: Root = .generated(passphrase: nil),
        validDays: Int = FederationAuthority.validDays, now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> FederationAuthority {
        try check(federation: federation, validDays: validDays)
        try prepare(directory, federation: federation)
        let until = now + Int64(validDays) * secondsPerDay
        let rootKey: PrivateKey
        let certificate: Certificate
        switch root {
        case .generated(let passphrase):
            rootKey = try PrivateKey.generate()
            certificate = try selfSigned(federation, rootKey, now: now, until: until)
            if let passphrase {
                try rootKey.write(pemFile: keyPath(directory), passphrase: passphrase)
            } else {
                try rootKey.write(pemFile: keyPath(directory))
            }
        case .held(let key):
            rootKey = key
            certificate = try selfSigned(federation, rootKey, now: now, until: until)
        case .existing(let existing, let key):
            try check(existing: existing, key, now: now)
            rootKey = key
            certificate = existing
        }
        let issuerKey = try PrivateKey.generate()
        try issuerKey.write(pemFile: issuerKeyPath(directory))
        let issuing = try sign(
            issuerKey.publicKey(), federation, by: certificate, rootKey, now: now, until: min(until, certificate.notAfter))
        let issuer = try Issuer(chain: [issuing], key: issuerKey)
        let bundle = try firstBundle(federation, root: certificate, key: rootKey, issuer: issuer, now: now)
        return try finish(directory, federation, certificate, issuer, bundle, now: now)
    }

    /// Reads a federation's folder.
    ///
    /// - Throws: `TrustError` naming the file that cannot be used.
    public static func load(directory: String) throws(TrustError) -> FederationAuthority {
        let root = try Certificate(pemFile: certificatePath(directory))
        let issuer = try Issuer(certificateFile: issuerPath(directory), keyFile: issuerKeyPath(directory))
        guard access(descriptionPath(directory), F_OK) == 0 else {
            throw TrustError(.file, "\(directory) is not finished: \(descriptionPath(directory)) is missing")
        }
        var bundle: [UInt8]?
        if access(bundlePath(directory), F_OK) == 0 {
            bundle = try PublicFile.read(bundlePath(directory)).filter { $0 > 0x20 }
        }
        return FederationAuthority(federation: issuer.federation, root: root, issuer: issuer, bundle: bundle)
    }

    /// Issues a node certificate for a locally available private key. See `Issuer.issue`.
    public func issue(
        id: SPIFFEID, key nodeKey: PrivateKey, dnsNames: [String], addresses: [String], validSeconds: Int,
        now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> Certificate {
        try issuer.issue(
            id: id, publicKey: try nodeKey.publicKey(), dnsNames: dnsNames, addresses: addresses,
            validSeconds: validSeconds, now: now)
    }

    /// The machine's clock: seconds since 1970.
    public static func currentSeconds() -> Int64 { Int64(time(nil)) }

    // MARK: Helpers

    private static func check(federation: String, validDays: Int) throws(TrustError) {
        guard SPIFFEID.isFederation(federation) else {
            throw TrustError(
                .malformedName,
                "\"\(printable(federation.utf8, limit: 64))\" is not a valid federation name: a-z, 0-9 and - inside, dots between labels"
            )
        }
        guard (1...maxValidDays).contains(validDays) else {
            throw TrustError(.limitExceeded, "an authority lasts 1 to \(maxValidDays) days, not \(validDays)")
        }
    }

    static func selfSigned(
        _ federation: String, _ key: PrivateKey, now: Int64, until: Int64
    ) throws(TrustError) -> Certificate {
        var builder = CertificateBuilder.authority(
            "\(federation) mesh root", from: now - backdatingSeconds, until: until, pathLength: 1)
        builder.uris = [Issuer.uriPrefix + federation]
        return try builder.sign(key: key, issuer: nil, signer: key)
    }

    /// Signs a federation's issuing certificate with its root.
    static func sign(
        _ issuerKey: PublicKey, _ federation: String, by root: Certificate, _ rootKey: PrivateKey, now: Int64, until: Int64
    ) throws(TrustError) -> Certificate {
        var builder = CertificateBuilder.authority(
            "\(federation) mesh issuer", from: max(now - backdatingSeconds, root.notBefore), until: until)
        builder.extensions.append((NID_authority_key_identifier, "keyid"))
        builder.uris = [Issuer.uriPrefix + federation]
        return try builder.sign(key: issuerKey, issuer: root, signer: rootKey)
    }

    private static func check(existing root: Certificate, _ key: PrivateKey, now: Int64) throws(TrustError) {
        guard root.isAuthority else {
            throw TrustError(.unusableCertificate, "\(root.subject) is not the certificate of an authority")
        }
        guard root.issuer == root.subject else {
            throw TrustError(
                .unusableCertificate,
                "\(root.subject) is itself signed by \(root.issuer); give the root, or use --csr-out and --cert-in")
        }
        guard root.allowsIssuers else {
            throw TrustError(
                .unusableCertificate,
                "\(root.subject) may sign no further authority (its path length is 0); give one that may")
        }
        guard root.belongs(to: key) else {
            throw TrustError(.unusableKey, "the key does not belong to the certificate of \(root.subject)")
        }
        guard now < root.notAfter else {
            throw TrustError(
                .unusableCertificate, "\(root.subject) expired on \(Timestamp.text(seconds: root.notAfter))")
        }
    }

    static func certificatePath(_ directory: String) -> String { directory + "/root.pem" }
    static func keyPath(_ directory: String) -> String { directory + "/root.key" }
    static func issuerPath(_ directory: String) -> String { directory + "/issuer.pem" }
    static func issuerKeyPath(_ directory: String) -> String { directory + "/issuer.key" }
    static func bundlePath(_ directory: String) -> String { directory + "/bundle.jws" }
    static func descriptionPath(_ directory: String) -> String { directory + "/federation.json" }
}

extension FederationAuthority {
    /// Creates the directory and checks that it holds no federation yet.
    static func prepare(_ directory: String, federation: String, keepsIssuerKey: Bool = false) throws(TrustError) {
        try SecretFile.makeDirectory(directory)
        var paths = [
            certificatePath(directory), keyPath(directory), issuerPath(directory), bundlePath(directory),
            descriptionPath(directory),
        ]
        if !keepsIssuerKey { paths.append(issuerKeyPath(directory)) }
        for path in paths where access(path, F_OK) == 0 {
            throw TrustError(
                .alreadyExists,
                "\(path) already exists; give another --directory, or remove it if \(federation) is to start over")
        }
    }

    /// Writes the public files, and last the file that marks the federation as complete.
    static func finish(
        _ directory: String, _ federation: String, _ root: Certificate, _ issuer: Issuer, _ bundle: [UInt8]?, now: Int64
    ) throws(TrustError) -> FederationAuthority {
        try issuer.certificate.write(pemFile: issuerPath(directory), issuers: Array(issuer.chain.dropFirst()))
        try root.write(pemFile: certificatePath(directory))
        if let bundle { try PublicFile.write(bundlePath(directory), bundle + [UInt8(ascii: "\n")]) }
        // A federation's name has no character that JSON would escape.
        let description = #"{"name":"\#(federation)","created":"\#(Timestamp.text(seconds: now))"}"# + "\n"
        try PublicFile.write(descriptionPath(directory), Array(description.utf8))
        return FederationAuthority(federation: federation, root: root, issuer: issuer, bundle: bundle)
    }

    /// Step one of founding a federation under an external authority: creates the issuer's key and a signing request for it. Repeated calls reuse
    /// the key.
    public static func request(federation: String, directory: String) throws(TrustError) -> CertificateRequest {
        guard SPIFFEID.isFederation(federation) else {
            throw TrustError(.malformedName, "\"\(printable(federation.utf8, limit: 64))\" is not a valid federation name")
        }
        try prepare(directory, federation: federation, keepsIssuerKey: true)
        let key: PrivateKey
        if access(issuerKeyPath(directory), F_OK) == 0 {
            key = try PrivateKey(pemFile: issuerKeyPath(directory))
        } else {
            key = try PrivateKey.generate()
            try key.write(pemFile: issuerKeyPath(directory))
        }
        return try CertificateRequest(
            key: key, commonName: "\(federation) mesh issuer", names: SubjectNames(uris: [Issuer.uriPrefix + federation]),
            purpose: .issuer)
    }

    /// Step two: installs the certificate that the authority signed.
    ///
    /// - Parameters:
    ///   - chain: the issuing certificate, then any intermediates up to the root.
    ///   - root: the authority's own certificate.
    /// - Throws: `.unusableCertificate` if node certificates would not verify under it.
    public static func complete(
        federation: String, directory: String, chain: [Certificate], root: Certificate,
        now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> FederationAuthority {
        try prepare(directory, federation: federation, keepsIssuerKey: true)
        let key = try PrivateKey(pemFile: issuerKeyPath(directory))
        // Some authorities include their root in the chain.
        let chain = chain.filter { $0.thumbprint != root.thumbprint }
        let issuer = try Issuer(chain: chain, key: key)
        guard issuer.federation == federation else {
            throw TrustError(
                .unusableCertificate, "the certificate belongs to the federation \(issuer.federation), not to \(federation)")
        }
        try verifyTrialCertificate(issuer, root: root, now: now)
        return try finish(directory, federation, root, issuer, nil, now: now)
    }

    /// Issues a trial certificate and verifies it as a node would.
    private static func verifyTrialCertificate(_ issuer: Issuer, root: Certificate, now: Int64) throws(TrustError) {
        let id = try SPIFFEID(federation: issuer.federation, site: "trial", node: "trial")
        let leaf = try issuer.issue(
            id: id, publicKey: try PrivateKey.generate().publicKey(), validSeconds: 60, now: now)
        do throws(PeerRefusal) {
            _ = try PeerVerifier(federation: issuer.federation, roots: [root]).verify(
                leaf: leaf, intermediates: issuer.chain, now: now)
        } catch {
            throw TrustError(
                .unusableCertificate, "nodes could not be verified by this issuing certificate and root: \(error)")
        }
    }
}
