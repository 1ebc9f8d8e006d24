import Base
import Configuration
import OperatingSystem
import Transport
import Trust

/// What an unauthenticated client may learn: the federation's name and roots.
package struct JoinBundle: Codable, Sendable {
    package var federation: String
    /// Base64 DER.
    package var roots: [String]
    /// The operator's signed statement about the roots. If nil, only the invitation's pin applies.
    package var statement: String?

    package init(federation: String, roots: [String], statement: String?) {
        self.federation = federation
        self.roots = roots
        self.statement = statement
    }
}

/// A request to join.
package struct JoinRequest: Codable, Sendable {
    /// The invitation's secret, base64url.
    package var secret: String
    /// PKCS #10, base64 DER.
    package var request: String
    /// The name that the node wants.
    package var node: String
    /// The node's host names and addresses.
    package var names: [String]

    package init(secret: String, request: String, node: String, names: [String]) {
        self.secret = secret
        self.request = request
        self.node = node
        self.names = names
    }

    package static let maxNames = 8
}

/// What a node receives when it joins. Also the format of the file that `federation sign` writes.
package struct JoinResponse: Codable, Sendable {
    package var federation: String
    package var site: String
    package var node: String
    /// The node's certificate followed by the intermediates, in base64 DER.
    package var certificates: [String]
    /// The federation's trusted roots, in base64 DER.
    package var roots: [String]
    /// The operator's signed statements, as tokens.
    package var statements: [String]
    /// Mesh addresses of nodes, `HOST:PORT`.
    package var seeds: [String]
    /// The host names of the machine at the first seed.
    package var hostNames: [String]?

    package init(
        federation: String, site: String, node: String, certificates: [String], roots: [String], statements: [String],
        seeds: [String]
    ) {
        self.federation = federation
        self.site = site
        self.node = node
        self.certificates = certificates
        self.roots = roots
        self.statements = statements
        self.seeds = seeds
    }

    package static let maxCertificates = 1 + Issuer.maximumChain
    package static let maxRoots = 8
    package static let maxStatements = 4096
    package static let maxSeeds = 16
    /// Maximum size of the whole response.
    package static let maximumBytes = 1 << 20
}

/// Converts certificates to and from base64 DER.
package enum EncodedCertificates {
    package static func encode(_ certificates: [Certificate]) -> [String] { certificates.map { Base64.encode($0.der) } }

    package static func decode(_ encoded: [String], atMost: Int) throws(TrustError) -> [Certificate] {
        guard encoded.count <= atMost else { throw TrustError(.limitExceeded, "more than \(atMost) certificates") }
        return try encoded.map { (text) throws(TrustError) in try Certificate(base64: text) }
    }
}

/// Names and addresses that no site owns, because many machines share them.
package enum SharedNames {
    /// RFC 1918, RFC 4193, link-local (RFC 3927, RFC 4291 §2.5.6) and loopback.
    private static let ranges = [
        "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "169.254.0.0/16", "127.0.0.0/8", "fc00::/7", "fe80::/10", "::1",
    ].compactMap { AddressRange($0) }

    package static func contains(_ name: String) -> Bool { name == "localhost" || ranges.contains { $0.contains(name) } }

    /// Whether the name is a loopback name, which every certificate already has.
    package static func isLoopback(_ name: String) -> Bool {
        name == "localhost" || ListenAddress(address: name, port: 0).isLoopback
    }
}

/// The JSON of join messages.
package enum JoinJSON {
    // The messages contain only strings and lists of strings, so encoding cannot fail.
    package static func encode(_ value: some Encodable) -> [UInt8] { JSONCoding.encode(value) ?? [] }
}

extension TLSContext {
    /// Accepts any certificate in the handshake and saves it. It is verified once the federation's roots are known.
    package static func enrolment() throws(TransportError) -> TLSContext {
        var settings = TLSContext.Settings(role: .client, verification: .custom { $0 })
        settings.applicationProtocols = [EnrolmentRoutes.applicationProtocol]
        settings.requiresTLS13 = true
        return try TLSContext(settings)
    }
}
