import Base
import FoundationEssentials

/// A declaration from a federation's operator to all nodes. It is distributed as a JWS (`Statement.type`) signed by a federation root or an
/// issuer under one. Anyone can forward it, but no one else can create one.
public struct Statement: Codable, Sendable, Equatable {
    public var federation: String
    /// Orders statements on the same subject; the highest wins. It is max(previous serial + 1, milliseconds since 1970).
    public var serial: UInt64
    /// Seconds since 1970.
    public var issuedAt: UInt64
    /// The signing issuer's certificate and its intermediates, as base64 DER; empty if a root signed.
    public var signers: [String]
    public var body: Body

    public enum Body: Codable, Sendable, Equatable {
        case bundle(BundleStatement)
        case admission(Admission)
        case revocation(Revocation)
    }

    /// `typ` of the token.
    public static let type = "meshnode-statement+jws"

    public init(federation: String, serial: UInt64, issuedAt: UInt64, signers: [String], body: Body) {
        self.federation = federation
        self.serial = serial
        self.issuedAt = issuedAt
        self.signers = signers
        self.body = body
    }

    /// The statement's key: a newer statement on the same subject replaces this one.
    public var subject: String {
        switch body {
        case .bundle: "bundle"
        case .admission(let admission): "admission/\(admission.site)"
        case .revocation(let revocation): "revocation/\(revocation.site)" + (revocation.node.map { "/\($0)" } ?? "")
        }
    }
}

/// The roots that the federation trusts. It must be signed by a root that was already trusted.
public struct BundleStatement: Codable, Sendable, Equatable {
    /// The federation's roots as base64 DER; two during a rollover.
    public var roots: [String]
    /// The roots of sites with their own authority. Each is valid only for its site's nodes, in addition to the federation's roots.
    public var siteRoots: [String: [String]]
    /// Certificates valid from before this time must be renewed immediately; seconds since 1970.
    public var renewBefore: UInt64?

    public init(roots: [String], siteRoots: [String: [String]] = [:], renewBefore: UInt64? = nil) {
        self.roots = roots
        self.siteRoots = siteRoots
        self.renewBefore = renewBefore
    }
}

/// Admits a site to the federation.
public struct Admission: Codable, Sendable, Equatable {
    public var site: String
    /// The lowercase identity provider domains whose users the site's nodes may vouch for; `*` matches any.
    public var domains: [String]
    /// Maximum number of nodes.
    public var nodes: Int

    public init(site: String, domains: [String], nodes: Int) {
        self.site = site
        self.domains = domains
        self.nodes = nodes
    }
}

/// Revokes a site or a node. Its certificates valid from before `revokedAt` are rejected everywhere. A site's later certificates are also
/// rejected until it is admitted again.
public struct Revocation: Codable, Sendable, Equatable {
    public var site: String
    /// The revoked node; nil revokes the whole site.
    public var node: String?
    /// Seconds since 1970.
    public var revokedAt: UInt64
    /// When the last affected certificate expires, in seconds since 1970. The revocation is then dropped, but a site's only after the site is
    /// admitted again.
    public var expires: UInt64
    public var reason: String

    /// The reason of a revocation for which the member itself has asked.
    public static let departureReason = "it has left the federation"
    /// The reason of a revocation after which the name goes on with a new certificate.
    public static let replacementReason = "a new invitation has given its name a new certificate"

    public init(site: String, node: String? = nil, revokedAt: UInt64, expires: UInt64, reason: String) {
        self.site = site
        self.node = node
        self.revokedAt = revokedAt
        self.expires = expires
        self.reason = reason
    }
}

extension Statement {
    /// Limits on a token's size and contents.
    public static let maximumBytes = 262_144
    static let maxRoots = 8
    static let maxSiteRoots = 1024
    static let maxSigners = 2
    public static let maxDomains = 256
    public static let maxReasonBytes = 512
    /// Maximum number of nodes of one site.
    public static let maximumNodes = 10_000

    /// Whether all names are valid and all counts are within limits.
    var isWithinLimits: Bool {
        guard signers.count <= Self.maxSigners, serial > 0 else { return false }
        switch body {
        case .bundle(let bundle):
            return (1...Self.maxRoots).contains(bundle.roots.count) && bundle.siteRoots.count <= Self.maxSiteRoots
                && bundle.siteRoots.allSatisfy { SPIFFEID.isLabel($0.key) && $0.value.count <= Self.maxRoots }
        case .admission(let admission):
            return SPIFFEID.isLabel(admission.site) && (0...Self.maximumNodes).contains(admission.nodes)
                && admission.domains.count <= Self.maxDomains
                && admission.domains.allSatisfy { $0 == Admission.anyDomain || SPIFFEID.isFederation($0) }
        case .revocation(let revocation):
            return SPIFFEID.isLabel(revocation.site) && revocation.node.map(SPIFFEID.isLabel) ?? true
                && revocation.reason.utf8.count <= Self.maxReasonBytes && revocation.expires > revocation.revokedAt
        }
    }
}

extension Admission {
    /// The wildcard that matches every domain, for a private federation.
    public static let anyDomain = "*"

    /// Whether the site may vouch for users of this domain.
    public func vouches(for domain: String) -> Bool { domains.contains(domain) || domains.contains(Self.anyDomain) }
}

extension Statement {
    /// Signs the statement and returns the token.
    ///
    /// - Parameters:
    ///   - key: the private key of `certificate`.
    ///   - certificate: a root (then `signers` is empty), or the first of `signers`.
    public func signed(key: PrivateKey, certificate: Certificate) throws(TrustError) -> [UInt8] {
        guard isWithinLimits else {
            throw TrustError(.limitExceeded, "a name or a number in the statement on \(subject) is not allowed")
        }
        let payload: [UInt8]
        do {
            let encoder = JSONEncoder()
            encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
            payload = Array(try encoder.encode(self))
        } catch { throw TrustError(.library, "a statement cannot be written as JSON: \(error)") }
        let token = try JWS.sign(payload: payload, type: Self.type, key: key, keyID: Digest.hex(certificate.thumbprint))
        guard token.count <= Self.maximumBytes else {
            throw TrustError(.limitExceeded, "the statement on \(subject) has more than \(Self.maximumBytes) bytes")
        }
        return token
    }

    /// Parses a token and checks its format and limits, but not its signature.
    static func parse(_ token: [UInt8]) throws(StatementRefusal) -> (Statement, JWS.Parsed) {
        let parsed: JWS.Parsed
        do throws(TrustError) {
            parsed = try JWS.parse(token, maxBytes: maximumBytes)
        } catch { throw .malformed }
        guard parsed.type == type, let statement = JSONCoding.decode(Statement.self, parsed.payload),
            statement.isWithinLimits
        else { throw .malformed }
        return (statement, parsed)
    }
}

/// Why a statement was rejected.
public enum StatementRefusal: String, Error, Sendable, CaseIterable {
    /// The token is not a statement or exceeds the limits.
    case malformed
    case foreignFederation
    /// The signer is not authorized to make this statement.
    case notAuthorised
    case badSignature
    /// Dated more than `TrustLedger.leewaySeconds` in the future.
    case futureDated
    /// The statement has expired.
    case expired
    /// The ledger is full.
    case full
}
