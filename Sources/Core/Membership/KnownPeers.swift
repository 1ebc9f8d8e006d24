import Configuration
import Gossip
import Trust

/// The last known other nodes, divided by whether they are still members.
package struct KnownPeers {
    /// Most promising first.
    package private(set) var members: [KnownPeerStore.Node] = []
    package private(set) var gone: [KnownPeerStore.Node] = []

    package init(_ nodes: some Sequence<KnownPeerStore.Node>, ledger: TrustLedger) {
        for node in nodes {
            if ledger.isGone(site: node.site, node: node.node, lastSeenAt: node.lastContactAt, now: PeerGate.now) {
                gone.append(node)
            } else {
                members.append(node)
            }
        }
    }

    /// Reads them from the state of a node, which may be running.
    package init(of configuration: NodeConfiguration, ledger: TrustLedger) {
        let nodes = Self.read(from: configuration.stateDirectory)
        self.init(nodes.filter { $0.site != configuration.site || $0.node != configuration.node }, ledger: ledger)
    }

    /// The addresses of the nodes that were alive when a node last wrote to a directory.
    package static func lastAlive(in directory: String) -> [String] {
        read(from: directory).filter { $0.state == NodeState.alive.rawValue }.map(\.address)
    }

    private static func read(from directory: String) -> [KnownPeerStore.Node] {
        (try? KnownPeerStore.readOnly(at: "\(directory)/\(KnownPeerStore.fileName)", now: PeerGate.now)) ?? []
    }

    /// The addresses that are not worth dialing. A node can advertise any address, so those of members are left out.
    package var formerMemberAddresses: Set<String> { Set(gone.map(\.address)).subtracting(members.map(\.address)) }

    /// The addresses to try when no seed responds.
    package var fallbackAddresses: [String] { members.prefix(Self.maxFallbackAddresses).map(\.address) }

    private static let maxFallbackAddresses = 64
}
