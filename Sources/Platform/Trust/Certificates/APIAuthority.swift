import Base
import COpenSSL

/// The authority by which a node certifies its own API port.
///
/// Usually it is a list of roots with one key, each of which can vouch only for its own few names (RFC 5280 §4.2.1.10). A user who installs one
/// trusts the node for nothing else. A new name gets a new root, so that the users of the earlier names need not change anything.
public struct APIAuthority: Sendable {
    /// One certificate that the API port presents.
    public struct Scope: Sendable {
        /// The host names and addresses.
        public let names: [String]
        /// The certificate that signs it, followed by any intermediates.
        let issuers: [Certificate]

        /// The root that users are asked to trust; nil if the issuer is not limited to these names.
        public var root: Certificate? { issuers[0].isConstrainedRoot ? issuers[0] : nil }
        /// Differs for each issuer and list of names.
        public var id: String {
            String(Digest.hex(Digest.sha256(issuers[0].der + names.joined(separator: " ").utf8)).prefix(16))
        }
    }

    public let scopes: [Scope]
    private let key: PrivateKey

    public static let maxNames = 64
    private static let day: Int64 = 86_400
    private static let rootSeconds = 20 * 365 * day
    /// Below the 398 days that browsers accept at most.
    private static let leafSeconds = 390 * day
    /// A laptop's clock may be wrong by a time zone.
    private static let backdatingSeconds = day

    /// - Parameter names: for an issuer that is no constrained root. The file then holds its chain.
    public init(certificateFile: String, keyFile: String, names: [String]) throws(TrustError) {
        let certificates = try Certificate.load(pemFile: certificateFile)
        key = try PrivateKey.load(pemFile: keyFile, anyKind: true) { () throws(TrustError) in
            throw TrustError(.unusableKey, "\(keyFile) has a passphrase, which a running node cannot ask for")
        }
        if certificates.allSatisfy(\.isConstrainedRoot) {
            scopes = certificates.map { Scope(names: $0.dnsNames + $0.addresses, issuers: [$0]) }
        } else if names.isEmpty {
            throw TrustError(.unusableCertificate, "\(certificateFile) is not limited to names of its own: set tls.names")
        } else {
            scopes = [Scope(names: names, issuers: certificates)]
        }
        for issuer in scopes.map(\.issuers[0]) where !issuer.isAuthority || !issuer.belongs(to: key) {
            throw TrustError(
                .unusableKey, "\(certificateFile) is not the certificate of an authority with the key \(keyFile)")
        }
    }

    public func covers(_ host: String) -> Bool { scopes.contains { $0.names.contains(host) } }

    // MARK: Roots

    /// Makes a root that can vouch for these names alone: for no subdomain, no other address, and nothing but TLS servers.
    ///
    /// - Parameter names: host names in lower case, and addresses.
    public static func makeRoot(for names: [String], key: PrivateKey, now: Int64) throws(TrustError) -> Certificate {
        let (dnsNames, addresses) = try split(names)
        // A constraint admits subdomains too, and a short name such as `dev` may be a top-level domain.
        var constraints = dnsNames.flatMap { ["permitted;DNS:\($0)", "excluded;DNS:.\($0)"] }
        let ipv6Mask = Array(repeating: "ffff", count: 8).joined(separator: ":")
        constraints += addresses.map { "permitted;IP:\($0)/\($0.contains(":") ? ipv6Mask : "255.255.255.255")" }
        // A kind of name that no constraint mentions would be free.
        if dnsNames.isEmpty { constraints.append("permitted;DNS:invalid") }
        if addresses.isEmpty { constraints += ["excluded;IP:0.0.0.0/0.0.0.0", "excluded;IP:::/::"] }
        constraints += ["permitted;email:invalid", "permitted;URI:invalid"]
        // Clients find a root by its subject, so no two may have the same.
        var builder = CertificateBuilder.authority(
            "MeshNode \(Digest.hex(Random.bytes(4))) for \(names.first ?? "")", from: now - backdatingSeconds,
            until: now + rootSeconds)
        builder.extensions += [
            (NID_ext_key_usage, "serverAuth"), (NID_name_constraints, "critical," + constraints.joined(separator: ",")),
        ]
        builder.dnsNames = dnsNames
        builder.addresses = addresses
        return try builder.sign(key: key, issuer: nil, signer: key)
    }

    /// Makes a root for one more name, with this authority's key.
    public func makeRoot(for name: String, now: Int64) throws(TrustError) -> Certificate {
        try Self.makeRoot(for: [name], key: key, now: now)
    }

    /// Validates names, which become part of OpenSSL's configuration syntax.
    private static func split(_ names: [String]) throws(TrustError) -> (dnsNames: [String], addresses: [String]) {
        var (dnsNames, addresses) = ([String](), [String]())
        for name in names {
            if let octets = a2i_IPADDRESS(name), name.allSatisfy({ $0.isHexDigit || $0 == "." || $0 == ":" }) {
                ASN1_OCTET_STRING_free(octets)
                addresses.append(name)
            } else if Issuer.isDNSName(name) {
                dnsNames.append(name)
            } else {
                throw TrustError(.malformedName, "\"\(printable(name.utf8, limit: 64))\" is not a host name or an address")
            }
        }
        return (dnsNames, addresses)
    }

    // MARK: Certificates

    /// Issues the certificate of a scope.
    ///
    /// - Returns: the chain that the port presents.
    public func issue(_ scope: Scope, for publicKey: PublicKey, now: Int64) throws(TrustError) -> [Certificate] {
        let issuer = scope.issuers[0]
        guard now < issuer.notAfter else { throw TrustError(.unusableCertificate, "\(issuer.subject) has expired") }
        // With spaces, the common name cannot be taken for a host name.
        var builder = CertificateBuilder.leaf(
            "MeshNode API", from: now - Self.backdatingSeconds, until: min(now + Self.leafSeconds, issuer.notAfter))
        builder.extensions = builder.extensions.map {
            $0.identifier == NID_ext_key_usage ? (NID_ext_key_usage, "serverAuth") : $0
        }
        (builder.dnsNames, builder.addresses) = try Self.split(scope.names)
        return [try builder.sign(key: publicKey, issuer: issuer, signer: key)] + (scope.root == nil ? scope.issuers : [])
    }

    /// Whether a certificate is not valid yet, or has passed half of its lifetime.
    public static func isDue(_ certificate: Certificate, now: Int64) -> Bool {
        now < certificate.notBefore || now >= certificate.notBefore + leafSeconds / 2
    }
}

extension Certificate {
    /// Whether it is a root with name constraints that lists its names, as `APIAuthority.makeRoot` makes them.
    fileprivate var isConstrainedRoot: Bool {
        subject == issuer && X509_get_ext_by_NID(handle, NID_name_constraints, -1) >= 0 && !(dnsNames + addresses).isEmpty
    }
}
