import ClientCommands
import Membership
import OperatingSystem
import Trust

extension FederationResponse {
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
