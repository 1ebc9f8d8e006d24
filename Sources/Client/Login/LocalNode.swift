import Base
import Configuration
import Glibc
import Host
import Trust

/// A node that is set up on this machine, and whose operator's token the caller can read.
package struct LocalNode: Sendable {
    /// How the commands of a node's own machine reach it.
    package struct Address: Codable, Sendable {
        /// The URL that others use.
        package var advertised: String
        /// The same, or one on loopback.
        package var url: String
        /// The file with the roots of its certificate; nil if the system's are needed, or none.
        package var rootsFile: String?

        /// A running node keeps its address in this file of its state directory, because its configuration may have been edited since.
        private static let fileName = "api.ready"

        /// - Parameter port: the API's port.
        package init(_ configuration: NodeConfiguration, url: String, port: Int) {
            let (tls, listen) = (configuration.tls, configuration.listen.api)
            let isOnLoopback = tls?.issuer != nil && listen.isWildcard
            advertised = url
            self.url =
                isOnLoopback
                ? "http://\(HostAndPort(host: listen.address.contains(":") ? "::1" : "127.0.0.1", port: port))" : url
            let isNodeCertificate = tls?.files?.certificateFile == configuration.trust.certificateFile
            rootsFile = isNodeCertificate ? configuration.trust.caFile : tls?.issuer?.certificateFile
        }

        fileprivate init?(ofRunning folder: JoinFolder) {
            guard StateDirectory.isInUse(folder.stateDirectory),
                let bytes = try? PublicFile.read("\(folder.stateDirectory)/\(Self.fileName)"),
                let address = JSONCoding.decode(Self.self, bytes)
            else { return nil }
            self = address
        }

        /// Does nothing unless the node has a folder in which commands would look. If it fails, they go by the configuration.
        package func save(for configuration: NodeConfiguration) {
            let folder = JoinFolder(ConfigurationFile.directory(of: configuration.stateDirectory))
            guard access(folder.operatorTokenFile, F_OK) == 0 else { return }
            try? PublicFile.write("\(configuration.stateDirectory)/\(Self.fileName)", JSONCoding.encode(self) ?? [])
        }

        /// Whether a URL leads to this node.
        func matches(_ other: String) -> Bool {
            WebAddress(other).map { [url, advertised].map { WebAddress($0)?.origin }.contains($0.origin) } ?? false
        }
    }

    package let folder: JoinFolder
    package let address: Address
    private let isAuthority: Bool

    /// Nil if the node is not running and its configuration cannot be read.
    package init?(_ folder: JoinFolder) {
        let configuration = try? NodeConfiguration.loadCore(path: folder.configurationFile)
        let configured = configuration.map { Address($0, url: $0.apiURL, port: $0.listen.api.port) }
        guard let address = Address(ofRunning: folder) ?? configured else { return nil }
        self.folder = folder
        self.address = address
        isAuthority = configuration?.trust.issuer != nil
    }

    /// The node of `meshnode share`.
    package static var shared: LocalNode? { JoinFolder.shared.flatMap(LocalNode.init) }

    /// All of them: the shared one, then registration authorities, then the others.
    static let all: [LocalNode] = {
        let nodes = JoinFolder.nearby.compactMap(LocalNode.init)
        return [shared].compactMap(\.self) + nodes.filter(\.isAuthority) + nodes.filter { !$0.isAuthority }
    }()

    /// The node at a URL.
    static func at(_ url: String) -> LocalNode? { all.first { $0.address.matches(url) } }

    /// The operator's token, and the URL to send it to.
    var operatorCredential: (node: String, CallerCredential)? {
        guard let bytes = try? SecretFile.read(folder.operatorTokenFile) else { return nil }
        return (address.url, CallerCredential(token: SecretText.token(in: bytes), source: .explicit))
    }
}
