import Base
import Gossip
import Trust

/// The other registration authorities that an authority has seen, kept over a restart in `stateDirectory/authorities`, one `SITE/NODE` a
/// line. They may have revoked nodes while this one was off.
final class KnownAuthorities: Sendable {
    static let fileName = "authorities"

    private let path: String
    private let known: Locked<Set<NodeID>>

    init(directory: String) {
        path = "\(directory)/\(Self.fileName)"
        let lines = String(decoding: (try? PublicFile.read(path)) ?? [], as: UTF8.self).split(separator: "\n")
        known = Locked(Set(lines.compactMap { NodeID(String($0)) }))
    }

    var names: [String] { known.withLock { $0 }.map(\.description).sorted() }

    /// Adds the authorities of a view, and drops those that were revoked or are ordinary nodes now.
    func update(from mesh: MeshView, me: NodeID, ledger: TrustLedger) throws(TrustError) {
        let before = known.withLock { $0 }
        var after = before.filter {
            ledger.revocation(site: $0.site, node: $0.node, notBefore: .min, now: PeerGate.now) == nil
        }
        for node in mesh.nodes where node.id != me && node.id.federation == nil && node.state == .alive {
            guard let identity = node.identity else { continue }
            if identity.issues == true { after.insert(node.id) } else { after.remove(node.id) }
        }
        guard after != before else { return }
        known.withLock { [after] in $0 = after }
        try PublicFile.write(path, Array((names.joined(separator: "\n") + "\n").utf8))
    }
}
