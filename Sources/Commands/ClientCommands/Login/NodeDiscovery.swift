import Base
import Configuration
import OperatingSystem
import Trust

/// A node's public discovery document, `/.well-known/meshnode`: its federation, and where its users log in.
package struct NodeDiscovery: Decodable, Equatable, Sendable {
    struct Authentication: Decodable, Equatable, Sendable {
        var authorizationServer: String?
        var nativeClientId: String?
        var scopes: [SiteScope]?
        var policies: [String]?
        var issuers: [Issuer]?

        private enum CodingKeys: String, CodingKey {
            case authorizationServer, nativeClientId, scopes, issuers
            case policies = "session_required_policies"
        }
    }

    package struct Node: Codable, Equatable, Sendable {
        package var site: String
        package var node: String
        package var api: String

        package init(site: String, node: String, api: String) {
            self.site = site
            self.node = node
            self.api = api
        }
    }

    package var federation: String
    package var site: String
    package var node: String
    var authentication: Authentication
    package var nodes: [Node]
    package var draining: Bool
    package var cutOff: Bool
    package var dataRules: Bool
    package var proof: String?

    package static let path = "/.well-known/meshnode"
    /// Limits on the document: its size in bytes, and the number of sites and addresses that it may list.
    package static let maxDocumentBytes = 1 << 20
    static let maxSites = 1024
    static let maxAddresses = 64

    /// Parses a discovery response. It is untrusted: the server may not be a node at all.
    package static func read(_ body: [UInt8], from node: String) throws(CommandFailure) -> NodeDiscovery {
        guard let discovery = JSONCoding.decode(NodeDiscovery.self, body) else {
            throw CommandFailure(exitCode: 1, message: "\(node) is not responding as a MeshNode: is the address correct?")
        }
        guard Names.isVisible(discovery.federation), Names.isVisible(discovery.site), discovery.federation.utf8.count <= 256
        else {
            throw CommandFailure(exitCode: 1, message: "\(node) did not report its federation and site")
        }
        return discovery
    }

    /// Returns the validated login parameters.
    ///
    /// - Throws: if the node offers no login, or one that would send secrets unencrypted.
    func login(at node: String, _ issuer: Issuer? = nil) throws(CommandFailure) -> (
        server: String, clientID: String, sites: [SiteScope]
    ) {
        if let issuer, let client = issuer.nativeClientId {
            return (issuer.issuer, client, issuer.sites.prefix(Self.maxSites).compactMap(\.validated))
        }
        guard let server = authentication.authorizationServer, let client = authentication.nativeClientId,
            let scopes = authentication.scopes, !scopes.isEmpty
        else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "\(node) has no login: ask its operator for an API key, put it into MESHNODE_KEY, and give commands --node. "
                    + "If you are logged in elsewhere, put it into MESHNODE_TOKEN instead")
        }
        guard let address = WebAddress(server), address.isOrigin, address.scheme == "https" || address.isLoopback
        else {
            throw CommandFailure(
                exitCode: 1, message: "\(node) names \(Quoting.excerpt(server)) for logging in, which is not https")
        }
        // Skip invalid entries of other sites, so that they cannot prevent logging in here.
        let sites = scopes.prefix(Self.maxSites).compactMap(\.validated)
        guard Names.isVisible(client), client.utf8.count <= 256, !sites.isEmpty else {
            throw CommandFailure(exitCode: 1, message: "\(node) returned login settings that cannot be used")
        }
        return (address.origin, client, sites)
    }
}

/// The scope that a site's tokens must have, and the addresses of its nodes.
struct SiteScope: Codable, Equatable, Sendable {
    var site: String
    var scope: String
    var apis: [String]

    /// The validated entry without its invalid addresses, or nil if the scope or site is invalid. The scope must be a single token (RFC 6749
    /// §3.3): more would request consent that the user does not see.
    fileprivate var validated: SiteScope? {
        let isSingleToken = scope.utf8.allSatisfy {
            $0 > 0x20 && $0 < 0x7F && $0 != UInt8(ascii: "\"") && $0 != UInt8(ascii: "\\")
        }
        guard !scope.isEmpty, scope.utf8.count <= 512, isSingleToken, Names.isVisible(site), site.utf8.count <= 256 else {
            return nil
        }
        let validAddresses = apis.filter { WebAddress($0) != nil }.prefix(NodeDiscovery.maxAddresses)
        return SiteScope(site: site, scope: scope, apis: Array(validAddresses))
    }
}
