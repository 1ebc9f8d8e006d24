import Base
import Glibc

/// Replaces a federation's root without interrupting trust: add the new root, switch to an issuer under it, then drop the old root. This type
/// handles only files and signatures; the caller must check that each phase has reached every node (docs/internals/trust.md).
///
/// During a rollover the directory also holds `root.next.pem`, `root.next.key` and, briefly, `issuer.next.*`. Each step can be interrupted and
/// repeated.
public struct RootRollover: Sendable {
    public let directory: String
    public let federation: String
    /// The root being replaced.
    public let old: Certificate
    /// The new root; nil until it is created.
    public private(set) var new: Certificate?

    /// Reads the folder of the federation.
    public init(directory: String) throws(TrustError) {
        self.directory = directory
        let authority = try FederationAuthority.load(directory: directory)
        federation = authority.federation
        old = authority.root
        if access(Self.nextCertificatePath(directory), F_OK) == 0 {
            new = try Certificate(pemFile: Self.nextCertificatePath(directory))
        }
    }

    public static func nextCertificatePath(_ directory: String) -> String { directory + "/root.next.pem" }
    public static func nextKeyPath(_ directory: String) -> String { directory + "/root.next.key" }
    private static func oldPath(_ directory: String, _ suffix: String) -> String { directory + "/root.old.\(suffix)" }
    private static func nextIssuerPath(_ directory: String, _ suffix: String) -> String {
        directory + "/issuer.next.\(suffix)"
    }

    // MARK: 1. Add the new root

    /// Creates the new root, unless an earlier run did.
    ///
    /// - Parameters:
    ///   - held: an external key; if nil, a key is generated in the directory.
    ///   - passphrase: encrypts the generated key; if nil, it is unencrypted, for single-machine federations.
    ///   - now: seconds since 1970.
    public mutating func makeRoot(
        held: PrivateKey? = nil, passphrase: [UInt8]?, validDays: Int = FederationAuthority.validDays,
        now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) {
        guard new == nil else { return }
        let key: PrivateKey
        if let held { key = held } else { key = try PrivateKey.generate() }
        if held == nil {
            if let passphrase {
                try key.write(pemFile: Self.nextKeyPath(directory), passphrase: passphrase)
            } else {
                try key.write(pemFile: Self.nextKeyPath(directory))
            }
        }
        let created = try FederationAuthority.selfSigned(
            federation, key, now: now, until: now + Int64(validDays) * 86_400)
        try created.write(pemFile: Self.nextCertificatePath(directory))
        new = created
    }

    /// Signs a bundle of both roots with the old one. With `renewBefore`, it asks all nodes to renew their certificates.
    ///
    /// - Parameters:
    ///   - key: the old root's key.
    ///   - present: the current bundle, whose site roots are preserved.
    ///   - serial: the current bundle's serial; 0 if there is none.
    public func bundleWithBothRoots(
        key: PrivateKey, present: BundleStatement?, serial: UInt64, renewBefore: Int64? = nil,
        now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> [UInt8] {
        let body = BundleStatement(
            roots: [old, try next].map { Base64.encode($0.der) }, siteRoots: present?.siteRoots ?? [:],
            renewBefore: renewBefore.map { UInt64(max(0, $0)) })
        let token = try sign(.bundle(body), by: old, key, serial: serial, now: now)
        try PublicFile.write(FederationAuthority.bundlePath(directory), token + [UInt8(ascii: "\n")])
        return token
    }

    private var next: Certificate {
        get throws(TrustError) {
            guard let new else {
                throw TrustError(
                    .file, "no rollover is in progress in \(directory); run: meshnode federation rollover start")
            }
            return new
        }
    }

    // MARK: 2. Switch to an issuer under the new root

    /// Replaces the issuer with one under the new root, unless that was already done.
    ///
    /// - Parameter key: the new root's key.
    public func switchIssuer(
        key: PrivateKey, now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> Issuer {
        let root = try next
        guard root.belongs(to: key) else {
            throw TrustError(.unusableKey, "the key does not belong to \(Self.nextCertificatePath(directory))")
        }
        try completeIssuer()
        let present = try Issuer(
            certificateFile: FederationAuthority.issuerPath(directory),
            keyFile: FederationAuthority.issuerKeyPath(directory))
        if TrustStore([root]).issuerFailure(present.certificate, intermediates: present.chain, now: now) == nil {
            return present
        }
        let issuerKey = try PrivateKey.generate()
        let certificate = try FederationAuthority.sign(
            issuerKey.publicKey(), federation, by: root, key, now: now, until: root.notAfter)
        try issuerKey.write(pemFile: Self.nextIssuerPath(directory, "key"))
        try certificate.write(pemFile: Self.nextIssuerPath(directory, "pem"))
        try completeIssuer()
        return try Issuer(chain: [certificate], key: issuerKey)
    }

    /// Installs the staged issuer, key first. A concurrent reader sees a mismatched pair and waits.
    private func completeIssuer() throws(TrustError) {
        let (certificate, key) = (Self.nextIssuerPath(directory, "pem"), Self.nextIssuerPath(directory, "key"))
        guard access(certificate, F_OK) == 0 else { return }
        if access(key, F_OK) == 0 { try Self.move(key, FederationAuthority.issuerKeyPath(directory)) }
        try Self.move(certificate, FederationAuthority.issuerPath(directory))
    }

    /// Re-signs all statements other than bundles with the new issuer, in their original order, because statements under the old root become
    /// invalid with it.
    ///
    /// - Parameters:
    ///   - statements: the current statements.
    public static func renew(
        _ statements: [Statement], by issuer: Issuer, now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> [[UInt8]] {
        var tokens: [[UInt8]] = []
        var serial: UInt64 = 0
        let issuerChain = issuer.chain.map { Base64.encode($0.der) }
        for statement in statements.sorted(by: { $0.serial < $1.serial }) {
            if case .bundle = statement.body { continue }
            serial = max(serial, statement.serial)
            guard statement.signers != issuerChain else { continue }
            let token = try issuer.sign(statement.body, now: now, previous: serial)
            serial = Statement.serial(now: now, previous: serial)
            tokens.append(token)
        }
        return tokens
    }

    // MARK: 3. Drop the old root

    /// Signs a bundle that contains only the new root, with the new root.
    ///
    /// - Parameter key: the new root's key.
    public func bundleWithNewRoot(
        key: PrivateKey, present: BundleStatement?, serial: UInt64, now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> [UInt8] {
        let root = try next
        let body = BundleStatement(roots: [Base64.encode(root.der)], siteRoots: present?.siteRoots ?? [:])
        return try sign(.bundle(body), by: root, key, serial: serial, now: now)
    }

    /// Installs the new root in the directory and archives the old one as `root.old.*`.
    ///
    /// - Parameter isNewKeyExternal: whether the new root's key is stored outside the directory, so that no file replaces the old key's.
    public mutating func finish(bundle: [UInt8], isNewKeyExternal: Bool = false) throws(TrustError) {
        let root = try next
        try PublicFile.write(FederationAuthority.bundlePath(directory), bundle + [UInt8(ascii: "\n")])
        let key = FederationAuthority.keyPath(directory)
        if access(Self.nextKeyPath(directory), F_OK) == 0 {
            if access(key, F_OK) == 0 { try Self.move(key, Self.oldPath(directory, "key")) }
            try Self.move(Self.nextKeyPath(directory), key)
        } else if isNewKeyExternal, access(key, F_OK) == 0, access(Self.oldPath(directory, "key"), F_OK) != 0 {
            try Self.move(key, Self.oldPath(directory, "key"))
        }
        try old.write(pemFile: Self.oldPath(directory, "pem"))
        try root.write(pemFile: FederationAuthority.certificatePath(directory))
        unlink(Self.nextCertificatePath(directory))
        new = nil
    }

    func sign(
        _ body: Statement.Body, by root: Certificate, _ key: PrivateKey, serial: UInt64, now: Int64
    ) throws(TrustError) -> [UInt8] {
        guard root.belongs(to: key) else {
            throw TrustError(.unusableKey, "the key does not belong to the root \(root.subject)")
        }
        guard root.signsStatements else {
            // The ledger accepts an issuer's signature if no root can sign statements.
            let issuer = try Issuer(
                certificateFile: FederationAuthority.issuerPath(directory),
                keyFile: FederationAuthority.issuerKeyPath(directory))
            return try issuer.sign(body, now: now, previous: serial)
        }
        return try Statement(
            federation: federation, serial: Statement.serial(now: now, previous: serial), issuedAt: UInt64(max(0, now)),
            signers: [], body: body
        ).signed(key: key, certificate: root)
    }

    private static func move(_ from: String, _ to: String) throws(TrustError) {
        guard rename(from, to) == 0 else { throw OpenFile.failure("replace", to, errno) }
    }
}

extension RootRollover {
    /// Signs a bundle that replaces the roots of a site with its own authority. They are valid only for that site's nodes, in addition to the
    /// federation's roots.
    ///
    /// - Parameters:
    ///   - roots: the site's roots; empty to remove them.
    ///   - key: the federation's root key.
    ///   - present: the current bundle.
    ///   - serial: the current bundle's serial; 0 if there is none.
    /// - Throws: `.alreadyExists` during a root rollover; `.unusableCertificate` for a certificate that is not an authority's.
    public func bundle(
        withRoots roots: [Certificate], of site: String, key: PrivateKey, present: BundleStatement?, serial: UInt64,
        now: Int64 = FederationAuthority.currentSeconds()
    ) throws(TrustError) -> [UInt8] {
        guard new == nil else {
            throw TrustError(.alreadyExists, "a rollover of the federation's root is in progress: finish it first")
        }
        guard old.belongs(to: key) else {
            throw TrustError(.unusableKey, "the key does not belong to the root in \(directory)")
        }
        for root in roots where !root.isAuthority {
            throw TrustError(.unusableCertificate, "\(root.subject) is not the certificate of an authority")
        }
        var body = present ?? BundleStatement(roots: [Base64.encode(old.der)])
        body.siteRoots[site] = roots.isEmpty ? nil : roots.map { Base64.encode($0.der) }
        let token = try sign(.bundle(body), by: old, key, serial: serial, now: now)
        try PublicFile.write(FederationAuthority.bundlePath(directory), token + [UInt8(ascii: "\n")])
        return token
    }
}
