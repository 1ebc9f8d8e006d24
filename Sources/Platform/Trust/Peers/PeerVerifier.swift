import Base

/// Authenticates a peer by its certificate.
///
/// The trusted roots are selected by the federation and site that the certificate names, before its chain is verified, so authorities of other
/// federations or sites are never considered (X509-SVID §5.2). Intermediates are constrained by their own URI (`IssuerScope`).
public struct PeerVerifier: Sendable {
    /// A verified identity and the root that it chains to.
    public struct Proof: Sendable {
        public let identity: SPIFFEID
        /// SHA-256 of the root at the end of its path.
        public let root: [UInt8]
    }

    /// One federation's trust stores: a common one, and one for each site with its own roots.
    private struct Domain: Sendable {
        let common: TrustStore
        let bySite: [String: TrustStore]
    }

    public let federation: String
    private let domains: [String: Domain]
    private let revoked: @Sendable (SPIFFEID, Certificate) -> PeerRefusal?

    /// Maximum number of intermediates that a peer may present. Longer chains are rejected unexamined.
    public static let maxPresentedIntermediates = 8

    /// - Parameter roots: the federation's roots; two during a rollover.
    public init(federation: String, roots: [Certificate]) {
        self.init(federation: federation, bundle: TrustBundle(serial: 0, roots: roots))
    }

    /// - Parameters:
    ///   - federation: this node's federation.
    ///   - bundle: that federation's trust bundle.
    ///   - linked: bundles of other federations, by name. Their peers are accepted under their own federation, so callers must check
    ///     `SPIFFEID.federation`.
    ///   - revoked: returns the refusal for a revoked certificate, or nil.
    public init(
        federation: String, bundle: TrustBundle, linked: [String: TrustBundle] = [:],
        revoked: @escaping @Sendable (SPIFFEID, Certificate) -> PeerRefusal? = { _, _ in nil }
    ) {
        self.federation = federation
        domains = linked.merging([federation: bundle]) { _, own in own }.mapValues { bundle in
            Domain(
                common: TrustStore(bundle.roots), bySite: bundle.siteRoots.mapValues { TrustStore(bundle.roots + $0) })
        }
        self.revoked = revoked
    }

    /// - Parameters:
    ///   - intermediates: the other certificates that the peer sent, in any order.
    ///   - now: seconds since 1970.
    ///   - expected: the node that was dialed, for an outbound connection.
    /// - Throws: the first check that fails.
    public func verify(
        leaf: Certificate, intermediates: [Certificate], now: Int64, expected: (site: String, node: String)? = nil
    ) throws(PeerRefusal) -> SPIFFEID {
        try prove(leaf: leaf, intermediates: intermediates, now: now, expected: expected).identity
    }

    /// Like `verify`, but also returns the root of the chain.
    public func prove(
        leaf: Certificate, intermediates: [Certificate], now: Int64, expected: (site: String, node: String)? = nil
    ) throws(PeerRefusal) -> Proof {
        // 1) Cheap checks of the certificate's own fields.
        guard !leaf.isAuthority, !leaf.isMarkedAuthority else { throw .notALeaf }
        let identity = try SPIFFEID(of: leaf)
        guard let domain = domains[identity.federation] else {
            throw .otherFederation(found: identity.federation, expected: federation)
        }
        if let reason = leaf.usageViolation { throw .wrongUsage(reason: reason) }

        // 2) The chain, at the current time.
        guard intermediates.count <= Self.maxPresentedIntermediates else {
            throw .untrustedChain(reason: "more than \(Self.maxPresentedIntermediates) issuers were presented")
        }
        let store = domain.bySite[identity.site] ?? domain.common
        let path = try store.path(leaf: leaf, intermediates: intermediates, now: now)
        if let foreign = path.scopes.first(where: { !$0.covers(identity) }) {
            throw .outOfScope(issuer: foreign.description, node: identity.uri)
        }

        // 3) Revocation.
        if let refusal = revoked(identity, leaf) { throw refusal }

        // 4) The expected identity.
        if let expected, identity.site != expected.site || identity.node != expected.node {
            throw .unexpectedNode(found: "\(identity.site)/\(identity.node)", expected: "\(expected.site)/\(expected.node)")
        }
        return Proof(identity: identity, root: path.root)
    }

    /// Verifies a chain given as one list, leaf first.
    public func verify(
        chain: [Certificate], now: Int64, expected: (site: String, node: String)? = nil
    ) throws(PeerRefusal) -> SPIFFEID {
        guard let leaf = chain.first else { throw .noCertificate }
        return try verify(leaf: leaf, intermediates: Array(chain.dropFirst()), now: now, expected: expected)
    }
}

extension SPIFFEID {
    /// The node that a certificate names by its one URI.
    ///
    /// - Throws: `.noIdentity`, `.severalIdentities`, `.malformedIdentity`.
    public init(of leaf: Certificate) throws(PeerRefusal) {
        let uris = leaf.uriNames
        guard let uri = uris.first else { throw .noIdentity }
        guard uris.count == 1 else { throw .severalIdentities }
        guard uri.allSatisfy({ (0x21...0x7e).contains($0) }),
            let identity = try? SPIFFEID(uri: String(decoding: uri, as: UTF8.self))
        else { throw .malformedIdentity(uri: printable(uri)) }
        self = identity
    }
}

/// Why a peer's certificate was rejected. Each case calls for a different action by the operator.
public enum PeerRefusal: Error, Hashable, Sendable, CustomStringConvertible {
    /// The peer presented no certificate.
    case noCertificate
    /// The certificate expired at this time, in seconds since 1970.
    case expired(notAfter: Int64)
    /// The certificate is not valid until this time, in seconds since 1970. This often indicates a wrong clock.
    case notYetValid(notBefore: Int64)
    /// No path to the federation's authority.
    case untrustedChain(reason: String)
    /// The certificate is not usable as both client and server of a mesh link.
    case wrongUsage(reason: String)
    /// The certificate has no URI name.
    case noIdentity
    /// The certificate has more than one URI name, which X509-SVID §2 forbids.
    case severalIdentities
    /// Its URI is not `spiffe://federation/site/name/node/name`.
    case malformedIdentity(uri: String)
    /// The certificate names another federation, regardless of its chain.
    case otherFederation(found: String, expected: String)
    /// An authority's certificate, which must not be used as a peer identity (X509-SVID §4.1).
    case notALeaf
    /// A key below 112 bits of strength (NIST SP 800-57), here or in an issuer.
    case weakKey
    /// The node's key is not of the type that nodes sign with, or a key in the chain is not allowed in FIPS mode.
    case unsuitableKey(reason: String)
    /// A signature by a digest below 112 bits, here or in an issuer.
    case weakSignature
    /// An issuer in the chain may not sign for that site. `issuer` is its declared scope.
    case outOfScope(issuer: String, node: String)
    /// The federation's operator revoked the certificate at this time (seconds since 1970) for this reason.
    case revoked(at: Int64, reason: String)
    /// The certificate is valid but names a different `site/node` than the one dialed.
    case unexpectedNode(found: String, expected: String)

    public var description: String {
        switch self {
        case .noCertificate: "the peer presented no certificate"
        case .expired(let notAfter): "the certificate expired on \(Timestamp.text(seconds: notAfter)): renew it"
        case .notYetValid(let notBefore):
            "the certificate is not valid before \(Timestamp.text(seconds: notBefore)): compare the clocks"
        case .untrustedChain(let reason): "the certificate is not trusted by this federation: \(reason)"
        case .wrongUsage(let reason): "the certificate is not valid for mesh links: \(reason)"
        case .noIdentity: "the certificate carries no URI that names a node"
        case .severalIdentities: "the certificate carries more than one URI: its node is ambiguous"
        case .malformedIdentity(let uri):
            "the certificate names no node: \(uri) is not spiffe://federation/site/name/node/name"
        case .otherFederation(let found, let expected):
            "the certificate belongs to the federation \(found), this node to \(expected)"
        case .notALeaf: "the certificate is an authority's, not a node's"
        case .weakKey: "the certificate or one of its issuers has a key that is too weak"
        case .unsuitableKey(let reason): "the certificate's key, or that of one of its issuers, is not used here: \(reason)"
        case .weakSignature: "the certificate or one of its issuers is signed with a digest that is too weak"
        case .outOfScope(let issuer, let node):
            "the certificate names \(node), and an issuer of it (\(issuer)) may not sign for that site"
        case .revoked(let at, let reason):
            "the certificate was revoked on \(Timestamp.text(seconds: at)) by the federation's operator: \(printable(reason.utf8))"
        case .unexpectedNode(let found, let expected): "the certificate belongs to the node \(found), not to \(expected)"
        }
    }
}

/// The nodes that an issuer may certify, according to its URI. `spiffe://FEDERATION` covers every site, and `spiffe://FEDERATION/site/SITE` only
/// that site. An issuer without a URI, as is typical of a facility's existing authority, is limited only by the issuers above it.
enum IssuerScope: Equatable {
    case unbounded
    case federation(String)
    case site(federation: String, site: String)
    /// The issuer has an unrecognized URI, or several, and may not certify any node.
    case none(printableURI: String)

    init(uris: [[UInt8]]) {
        guard let first = uris.first else {
            self = .unbounded
            return
        }
        let printableURI = printable(first)
        guard uris.count == 1, first.allSatisfy({ (0x21...0x7e).contains($0) }) else {
            self = .none(printableURI: printableURI)
            return
        }
        let parts = String(decoding: first, as: UTF8.self).split(separator: "/", omittingEmptySubsequences: false)
            .map(String.init)
        switch parts.count {
        case 3 where parts[0] == "spiffe:" && parts[1].isEmpty && SPIFFEID.isFederation(parts[2]):
            self = .federation(parts[2])
        case 5
        where parts[0] == "spiffe:" && parts[1].isEmpty && SPIFFEID.isFederation(parts[2]) && parts[3] == "site"
            && SPIFFEID.isLabel(parts[4]):
            self = .site(federation: parts[2], site: parts[4])
        default: self = .none(printableURI: printableURI)
        }
    }

    /// Whether it may sign the certificate of a node.
    func covers(_ node: SPIFFEID) -> Bool {
        switch self {
        case .unbounded: true
        case .federation(let federation): federation == node.federation
        case .site(let federation, let site): federation == node.federation && site == node.site
        case .none: false
        }
    }

    var description: String {
        switch self {
        case .unbounded: "no URI"
        case .federation(let federation): "spiffe://\(federation)"
        case .site(let federation, let site): "spiffe://\(federation)/site/\(site)"
        case .none(let printableURI): printableURI
        }
    }
}
