import Base

/// The intermediate authority that signs a federation's node certificates, so that the root key can stay offline.
public struct Issuer: Sendable {
    public let federation: String
    /// The issuing certificate.
    public let certificate: Certificate
    /// The intermediates that a node must present with its certificate, starting with `certificate`.
    public let chain: [Certificate]
    let key: PrivateKey

    /// Default and maximum lifetime of a node certificate.
    public static let validSeconds = 30 * 86_400
    public static let maximumValidSeconds = 3650 * 86_400
    /// How far a new certificate is backdated, to allow for clock skew.
    public static let backdatingSeconds: Int64 = 300
    /// Maximum number of names in a node certificate, besides its URI.
    public static let maximumNames = 64
    /// Maximum number of intermediates between a node certificate and the root.
    public static let maximumChain = 2

    static let uriPrefix = "spiffe://"

    /// - Parameter chain: the issuing certificate, then its intermediates, without the root.
    /// - Throws: `.unusableCertificate` if it is not a federation's authority; `.unusableKey` if the key does not match.
    public init(chain: [Certificate], key: PrivateKey) throws(TrustError) {
        guard let certificate = chain.first else {
            throw TrustError(.unusableCertificate, "there is no issuing certificate")
        }
        guard chain.count <= Self.maximumChain else {
            throw TrustError(.limitExceeded, "more than \(Self.maximumChain) certificates between nodes and the root")
        }
        guard certificate.isAuthority else {
            throw TrustError(.unusableCertificate, "it is not the certificate of an authority")
        }
        guard ES256.supports(key.handle) else {
            throw TrustError(.unusableKey, "an issuer's key must be on the curve P-256")
        }
        guard certificate.belongs(to: key) else {
            throw TrustError(.unusableKey, "the key does not belong to the issuing certificate")
        }
        federation = try Self.federation(of: certificate)
        self.certificate = certificate
        self.chain = chain
        self.key = key
    }

    /// Reads the files that `federation create` wrote.
    ///
    /// - Throws: `TrustError` naming the file that cannot be used.
    public init(certificateFile: String, keyFile: String) throws(TrustError) {
        let key = try PrivateKey(pemFile: keyFile)
        let chain = try Certificate.load(pemFile: certificateFile)
        do throws(TrustError) {
            try self.init(chain: chain, key: key)
        } catch { throw TrustError(error.code, "\(certificateFile): \(error.message)") }
    }

    /// The federation that an authority's certificate names by its one URI `spiffe://NAME` (X509-SVID §4.1: a signing
    /// certificate's own id has no path).
    ///
    /// - Throws: `.unusableCertificate`.
    public static func federation(of certificate: Certificate) throws(TrustError) -> String {
        let uris = certificate.uriNames.map { String(decoding: $0, as: UTF8.self) }
        guard uris.count == 1, uris[0].hasPrefix(uriPrefix) else {
            throw TrustError(
                .unusableCertificate, "the certificate does not name its federation by one URI spiffe://NAME")
        }
        let name = String(uris[0].dropFirst(uriPrefix.count))
        guard SPIFFEID.isFederation(name) else {
            throw TrustError(.unusableCertificate, "the certificate names no federation: \(printable(uris[0].utf8))")
        }
        return name
    }

    /// Issues a node certificate for TLS server and client use, with exactly one URI and the given names. It expires no later than the issuer's
    /// certificate.
    ///
    /// - Parameters:
    ///   - validSeconds: the lifetime from now. The start is backdated by 5 minutes.
    ///   - now: seconds since 1970.
    ///   - notBefore: the earliest start, so that the certificate does not predate the revocation of an earlier one.
    /// - Throws: `.malformedName` for an invalid name or one of another federation; `.limitExceeded`; `.unusableKey`; `.unusableCertificate` once
    ///   the issuer has expired.
    public func issue(
        id: SPIFFEID, publicKey: PublicKey, dnsNames: [String] = [], addresses: [String] = [],
        validSeconds: Int = Issuer.validSeconds, now: Int64 = FederationAuthority.currentSeconds(), notBefore: Int64? = nil
    ) throws(TrustError) -> Certificate {
        guard id.federation == federation else {
            throw TrustError(.malformedName, "\(id) is not of the federation \(federation)")
        }
        guard dnsNames.count + addresses.count <= Self.maximumNames else {
            throw TrustError(.limitExceeded, "more than \(Self.maximumNames) names for one certificate")
        }
        guard (1...Self.maximumValidSeconds).contains(validSeconds) else {
            throw TrustError(.limitExceeded, "a certificate cannot be valid for \(validSeconds) s")
        }
        for name in dnsNames where !Self.isDNSName(name) {
            throw TrustError(.malformedName, "\"\(printable(name.utf8, limit: 64))\" is not a valid DNS name")
        }
        guard ES256.supports(publicKey.handle) else {
            throw TrustError(.unusableKey, "a node's key must be on the curve P-256")
        }
        guard now < certificate.notAfter else {
            throw TrustError(.unusableCertificate, "the issuer of \(federation) has expired; make a new one")
        }
        let start = max(now - Self.backdatingSeconds, certificate.notBefore, notBefore ?? .min)
        var builder = CertificateBuilder.leaf(
            "\(id.site)/\(id.node)", from: start, until: min(now + Int64(validSeconds), certificate.notAfter))
        builder.uris = [id.uri]
        builder.dnsNames = dnsNames
        builder.addresses = addresses
        return try builder.sign(key: publicKey, issuer: certificate, signer: key)
    }

    /// Letters, digits, inner dashes, dots between labels, 253 bytes (RFC 1123 §2.1).
    static func isDNSName(_ name: String) -> Bool { SPIFFEID.isFederation(name.lowercased()) }
}

extension Issuer {
    /// Signs a statement by the federation's operator.
    ///
    /// - Parameters:
    ///   - now: seconds since 1970.
    ///   - previous: serial of the statement on the same subject that this one replaces; 0 if there is none.
    /// - Returns: the token, for distribution to every node's ledger.
    /// - Throws: `.limitExceeded` if ledgers would reject the statement.
    public func sign(
        _ body: Statement.Body, now: Int64 = FederationAuthority.currentSeconds(), previous: UInt64 = 0
    ) throws(TrustError) -> [UInt8] {
        try Statement(
            federation: federation, serial: Statement.serial(now: now, previous: previous), issuedAt: UInt64(max(0, now)),
            signers: chain.map { Base64.encode($0.der) }, body: body
        ).signed(key: key, certificate: certificate)
    }
}

extension Statement {
    /// The serial of a new statement: milliseconds since 1970, but always above the previous serial.
    ///
    /// - Parameters:
    ///   - now: seconds since 1970.
    ///   - previous: serial of the last statement on the same subject; 0 if there is none.
    public static func serial(now: Int64, previous: UInt64) -> UInt64 {
        max(previous == .max ? previous : previous + 1, UInt64(max(0, now)) * 1000)
    }
}

extension FederationAuthority {
    /// The initial trust bundle. The root signs it, or the issuer if the root's key cannot sign statements, which the ledger allows.
    static func firstBundle(
        _ federation: String, root: Certificate, key: PrivateKey, issuer: Issuer, now: Int64
    ) throws(TrustError) -> [UInt8] {
        let body = Statement.Body.bundle(BundleStatement(roots: [Base64.encode(root.der)]))
        guard ES256.supports(key.handle) else { return try issuer.sign(body, now: now) }
        return try Statement(
            federation: federation, serial: Statement.serial(now: now, previous: 0), issuedAt: UInt64(max(0, now)),
            signers: [], body: body
        ).signed(key: key, certificate: root)
    }
}
