import Base

/// The operator's statements that are in effect: trusted roots, admitted sites and revocations. Every node has a ledger, and two are equal if
/// their `digest` is.
///
/// A bundle must be signed by an already trusted root; other statements by a root or a federation-wide issuer under one. Statements become
/// invalid when their root is removed, so they must be re-signed first.
public final class TrustLedger: Sendable {
    /// A statement with the signed token that is forwarded to peers.
    public struct Held: Sendable, Equatable {
        public let statement: Statement
        public let token: [UInt8]
        /// Thumbprint of the certificate that signed it, in hexadecimal.
        let keyID: String

        /// Whether a previously verified statement is still valid under another bundle.
        func isValid(under bundle: TrustBundle, now: Int64) -> Bool {
            statement.signer(under: bundle, keyID: keyID, now: now) != nil
        }
    }

    private struct State {
        var bundle: TrustBundle
        /// The statements, keyed by subject.
        var held: [String: Held] = [:]
        var digest = ""
    }

    /// How far ahead of ours the operator's clock may be.
    public static let leewaySeconds: Int64 = 300
    public static let maximumStatements = 8192

    public let federation: String
    private let state: Locked<State>

    /// - Parameter roots: the node's initially configured roots, which a bundle statement replaces.
    public init(federation: String, roots: [Certificate]) {
        self.federation = federation
        state = Locked(State(bundle: TrustBundle(serial: 0, roots: roots)))
    }

    public var bundle: TrustBundle { state.withLock { $0.bundle } }

    /// A hash of all statements, equal on nodes that hold the same ones; empty if there are none.
    public var digest: String { state.withLock { $0.digest } }

    /// The statements, sorted by subject.
    public var held: [Held] { state.withLock { $0.held.sorted { $0.key < $1.key }.map(\.value) } }

    public func admission(of site: String) -> Admission? {
        state.withLock {
            if case .admission(let admission) = $0.held["admission/\(site)"]?.statement.body { admission } else { nil }
        }
    }

    /// The revocation that applies to a certificate, if any.
    ///
    /// - Parameters:
    ///   - notBefore: the start of the certificate's validity, in seconds since 1970.
    ///   - now: seconds since 1970.
    public func revocation(site: String, node: String, notBefore: Int64, now: Int64) -> Revocation? {
        state.withLock { state in
            for subject in ["revocation/\(site)", "revocation/\(site)/\(node)"] {
                guard let held = state.held[subject], case .revocation(let revocation) = held.statement.body,
                    !Self.hasExpired(held.statement, in: state.held, now: now)
                else { continue }
                if notBefore < Int64(clamping: revocation.revokedAt) { return revocation }
                // A site with its own authority could issue itself new certificates.
                if revocation.node == nil, !Self.isAdmittedSince(held.statement, site: site, in: state.held) {
                    return revocation
                }
            }
            return nil
        }
    }

    /// Verifies and stores a statement from any source.
    ///
    /// - Parameter now: seconds since 1970.
    /// - Returns: the statement if it is new; nil if the ledger already has it or a newer one on its subject.
    public func take(_ token: [UInt8], now: Int64) throws(StatementRefusal) -> Statement? {
        let (statement, parsed) = try Statement.parse(token)
        guard statement.federation == federation else { throw .foreignFederation }
        let bundle = self.bundle
        if let existing = heldStatement(statement.subject),
            existing.token == token || existing.statement.serial > statement.serial
        {
            return nil
        }
        guard Int64(clamping: statement.issuedAt) <= now + Self.leewaySeconds else { throw .futureDated }
        if state.withLock({ Self.hasExpired(statement, in: $0.held, now: now) }) { throw .expired }
        try Self.check(statement, parsed, bundle, now: now)
        var next: TrustBundle?
        if case .bundle(let body) = statement.body { next = try TrustBundle(body, serial: statement.serial) }
        return try put(Held(statement: statement, token: token, keyID: parsed.keyID ?? ""), next, now: now) ? statement : nil
    }

    /// Drops expired revocations and returns whether there were any. A site's revocation stays until the site is admitted again.
    public func expire(now: Int64) -> Bool {
        state.withLock { state in
            let before = state.held
            state.held = before.filter { !Self.hasExpired($0.value.statement, in: before, now: now) }
            guard state.held.count != before.count else { return false }
            state.digest = Self.digest(of: state.held)
            return true
        }
    }

    private func heldStatement(_ subject: String) -> Held? { state.withLock { $0.held[subject] } }

    /// Stores a statement. Returns false if another thread stored the same or a newer one meanwhile.
    private func put(_ held: Held, _ bundle: TrustBundle?, now: Int64) throws(StatementRefusal) -> Bool {
        let result = state.withLock { state -> Result<Bool, StatementRefusal> in
            let subject = held.statement.subject
            if let existing = state.held[subject] {
                guard Self.isNewer(held, than: existing) else { return .success(false) }
            } else if state.held.count >= Self.maximumStatements {
                return .failure(.full)
            }
            state.held[subject] = held
            if let bundle {
                state.bundle = bundle
                state.held = state.held.filter { $0.key == subject || $0.value.isValid(under: bundle, now: now) }
            }
            state.digest = Self.digest(of: state.held)
            return .success(true)
        }
        return try result.get()
    }

    /// Breaks ties on the token bytes, so that all nodes choose the same statement.
    private static func isNewer(_ one: Held, than other: Held) -> Bool {
        if one.statement.serial != other.statement.serial { return one.statement.serial > other.statement.serial }
        return other.token.lexicographicallyPrecedes(one.token)
    }

    /// Whether a statement can be dropped. A site's revocation stays past its expiry until the site is admitted again; otherwise replaying the
    /// old admission would restore the site.
    private static func hasExpired(_ statement: Statement, in held: [String: Held], now: Int64) -> Bool {
        guard case .revocation(let revocation) = statement.body, Int64(clamping: revocation.expires) <= now else {
            return false
        }
        return revocation.node != nil || isAdmittedSince(statement, site: revocation.site, in: held)
    }

    private static func isAdmittedSince(_ revocation: Statement, site: String, in held: [String: Held]) -> Bool {
        held["admission/\(site)"].map { $0.statement.serial >= revocation.serial } ?? false
    }

    private static func digest(of held: [String: Held]) -> String {
        guard !held.isEmpty else { return "" }
        var tokens: [UInt8] = []
        for (_, value) in held.sorted(by: { $0.key < $1.key }) { tokens += value.token + [0] }
        return Digest.hex(Array(Digest.sha256(tokens).prefix(16)))
    }
}

extension TrustLedger {
    /// Verifies a statement's signature and its signer's authority.
    static func check(
        _ statement: Statement, _ parsed: JWS.Parsed, _ bundle: TrustBundle, now: Int64
    ) throws(StatementRefusal) {
        guard let signer = statement.signer(under: bundle, keyID: parsed.keyID, now: now) else { throw .notAuthorised }
        do throws(TrustError) {
            try JWS.verify(parsed, certificate: signer)
        } catch { throw .badSignature }
    }
}

extension Statement {
    /// The signer's certificate, if it is authorized to make this statement under `bundle`.
    ///
    /// - Parameter keyID: the token's `kid`.
    func signer(under bundle: TrustBundle, keyID: String?, now: Int64) -> Certificate? {
        guard let first = signers.first else {
            return bundle.roots.first { $0.notAfter >= now && Digest.hex($0.thumbprint) == keyID }
        }
        // An issuer's key must not be able to change the trusted roots, unless no root can sign statements.
        if case .bundle = body, bundle.roots.contains(where: \.signsStatements) { return nil }
        guard let issuer = Self.certificate(first), Digest.hex(issuer.thumbprint) == keyID,
            issuer.isIssuer(of: federation)
        else { return nil }
        let others = signers.dropFirst().compactMap(Self.certificate)
        return TrustStore(bundle.roots).issuerFailure(issuer, intermediates: others, now: now) == nil ? issuer : nil
    }

    private static func certificate(_ encoded: String) -> Certificate? {
        try? Certificate(base64: encoded)
    }
}

extension Certificate {
    /// Whether this is a federation-wide issuer: an authority whose only URI is the federation's (X509-SVID §4.1).
    func isIssuer(of federation: String) -> Bool {
        let uris = uriNames
        return isAuthority && uris.count == 1 && uris[0] == Array("spiffe://\(federation)".utf8)
    }

    /// Whether its key can sign statements, which are ES256.
    var signsStatements: Bool { ES256.supports(publicKey.handle) }
}

extension TrustLedger {
    /// Why the ledger rejects an otherwise valid certificate; nil if it does not.
    ///
    /// - Parameter now: seconds since 1970.
    public func refusal(of identity: SPIFFEID, _ certificate: Certificate, now: Int64) -> PeerRefusal? {
        guard identity.federation == federation,
            let revocation = revocation(
                site: identity.site, node: identity.node, notBefore: certificate.notBefore, now: now)
        else { return nil }
        return .revoked(at: Int64(clamping: revocation.revokedAt), reason: revocation.reason)
    }
}

extension Statement {
    /// Parses a token without verifying it. Only for display and sorting.
    ///
    /// - Throws: `.malformed`.
    public init(unverified token: [UInt8]) throws(StatementRefusal) { self = try Self.parse(token).0 }
}

/// The currently trusted authorities.
public struct TrustBundle: Sendable {
    /// Serial of the bundle's statement; 0 for the node's initially configured roots.
    public let serial: UInt64
    public let roots: [Certificate]
    /// Roots by site, valid only for that site's nodes.
    public let siteRoots: [String: [Certificate]]
    /// Certificates valid from before this time must be renewed immediately; seconds since 1970.
    public let renewBefore: UInt64?

    public init(
        serial: UInt64, roots: [Certificate], siteRoots: [String: [Certificate]] = [:], renewBefore: UInt64? = nil
    ) {
        self.serial = serial
        self.roots = roots
        self.siteRoots = siteRoots
        self.renewBefore = renewBefore
    }

    init(_ statement: BundleStatement, serial: UInt64) throws(StatementRefusal) {
        func certificates(_ encoded: [String]) throws(StatementRefusal) -> [Certificate] {
            var found: [Certificate] = []
            for text in encoded {
                guard let certificate = try? Certificate(base64: text),
                    certificate.isAuthority
                else { throw .malformed }
                found.append(certificate)
            }
            return found
        }
        var sites: [String: [Certificate]] = [:]
        for (site, encoded) in statement.siteRoots { sites[site] = try certificates(encoded) }
        self.init(
            serial: serial, roots: try certificates(statement.roots), siteRoots: sites, renewBefore: statement.renewBefore)
    }
}
