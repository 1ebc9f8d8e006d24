import ClientCommands
import OperatingSystem
import Trust

/// The fields of `GET /mesh/federation` that the commands use.
struct FederationResponse: Decodable {
    struct LocalNode: Decodable {
        var site: String
        var node: String
        var revoked: String?
        var issuer: String?
    }
    struct Root: Decodable {
        var sha256: String
        var subject: String
        var expires: String
    }
    struct Bundle: Decodable {
        var serial: UInt64
        var renewBefore: String?
        var roots: [Root]
    }
    struct Member: Decodable {
        var site: String
        var node: String
        var state: String
        var certificateExpires: String?
        var root: String?
        var issues: Bool
        var bundle: UInt64
        var ledger: String?

        var name: String { "\(site)/\(node)" }
        var isAlive: Bool { state == "alive" || state == "suspect" }
    }
    struct Revocation: Decodable {
        var site: String
        var node: String?
        var revokedAt: String
        var expires: String
        var reason: String
    }
    enum CodingKeys: String, CodingKey {
        case federation, ledger, bundle, members, revocations, statements
        case local = "self"
    }
    var federation: String
    var local: LocalNode
    var ledger: String
    var bundle: Bundle
    var members: [Member]
    var revocations: [Revocation]
    var statements: [String]

    static func fetch(_ client: NodeClient) throws(CommandFailure) -> FederationResponse {
        try decode(FederationResponse.self, try client.get("/mesh/federation"))
    }

    /// The statements, decoded without checking their signatures.
    var decodedStatements: [Statement] { statements.compactMap { try? Statement(unverified: Array($0.utf8)) } }

    /// The trust bundle that is in force.
    var bundleStatement: BundleStatement? {
        decodedStatements.compactMap { if case .bundle(let bundle) = $0.body { bundle } else { nil } }.first
    }
}

extension NodeClient {
    /// Submits signed statements to the node, which propagates them.
    func submit(statements tokens: [[UInt8]]) throws(CommandFailure) {
        guard !tokens.isEmpty else { return }
        _ = try get("/mesh/federation/statements", method: "POST", json: tokens.flatMap { $0 + [UInt8(ascii: "\n")] })
    }
}
