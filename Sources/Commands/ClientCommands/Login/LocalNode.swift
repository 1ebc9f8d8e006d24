import Base
import Configuration
import Glibc
import OperatingSystem
import Transport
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
            guard StateLink(folder)?.problem == nil, StateDirectory.isInUse(folder.stateDirectory),
                let bytes = try? PublicFile.read("\(folder.stateDirectory)/\(Self.fileName)"),
                let address = JSONCoding.decode(Self.self, bytes)
            else { return nil }
            self = address
        }

        /// Does nothing unless the node has a folder in which commands would look. If it fails, they go by the configuration.
        package func save(for configuration: NodeConfiguration) {
            // The state may be behind a link, and then only the key shows where the folder is.
            let folders = [configuration.stateDirectory, configuration.trust.keyFile].map {
                JoinFolder(ConfigurationFile.directory(of: $0))
            }
            guard folders.contains(where: { access($0.operatorTokenFile, F_OK) == 0 }) else { return }
            try? PublicFile.write("\(configuration.stateDirectory)/\(Self.fileName)", JSONCoding.encode(self) ?? [])
        }

        /// Whether a URL leads to this node.
        package func matches(_ other: String) -> Bool {
            WebAddress(other).map { [url, advertised].map { WebAddress($0)?.origin }.contains($0.origin) } ?? false
        }
    }

    package let folder: JoinFolder
    package let address: Address
    private let isAuthority: Bool
    /// The usual one and the configured one, since the file may have been edited while the node runs.
    private let stateDirectories: [String]

    /// Nil if the node is not running and its configuration cannot be read.
    package init?(_ folder: JoinFolder) {
        let configuration = try? NodeConfiguration.loadCore(path: folder.configurationFile)
        let configured = configuration.map { Address($0, url: $0.apiURL, port: $0.listen.api.port) }
        guard let address = Address(ofRunning: folder) ?? configured else { return nil }
        self.folder = folder
        self.address = address
        isAuthority = configuration?.trust.issuer != nil
        stateDirectories = [folder.stateDirectory, configuration?.stateDirectory].compactMap(\.self)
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

    /// Why a token that is sent to the node's address now could reach someone else; nil if it cannot.
    ///
    /// Without TLS nothing proves who answers, and any user can take a port that is free.
    var deliveryProblem: String? {
        guard let url = WebAddress(address.url), url.scheme == "http", url.isLoopback else { return nil }
        if let problem = StateLink(folder)?.problem { return problem }
        // A node holds its state before it opens its port, and after it has closed it.
        let stranger = PortOwners.of(url.port).first { $0 != folder.owner && $0 != 0 }
        let taken = stranger.map { "user \($0) listens on the port of \(address.url), so no token is sent there" }
        guard !stateDirectories.contains(where: StateDirectory.isInUse) else { return taken }
        return "your node is not running: start it with meshnode share" + (taken.map { "; \($0)" } ?? "")
    }

    /// A token for this node. That of `share` gets it only while it has no `deliveryProblem`.
    func credential(_ token: String) -> (node: String, CallerCredential) {
        let isShared = folder.path == JoinFolder.forSharing?.path || StateLink(folder) != nil
        return (address.url, CallerCredential(token: token, source: .explicit, recipient: isShared ? self : nil))
    }

    /// The operator's token, and the URL to send it to.
    package var operatorCredential: (node: String, CallerCredential)? {
        guard let text = try? SecretFile.readText(folder.operatorTokenFile) else { return nil }
        return credential(SecretText.token(in: text))
    }
}
