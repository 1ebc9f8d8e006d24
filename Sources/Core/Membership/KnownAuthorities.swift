import Base
import Gossip
import Trust

/// The other registration authorities that this node has seen. An authority waits for them before a late renewal, since they may have revoked
/// nodes while it was down. A node whose certificate has expired asks them first.
///
/// They are persisted in `stateDirectory/authorities`, each as a line `SITE/NODE NOTBEFORE URL`. Earlier releases wrote only the name.
package final class KnownAuthorities: Sendable {
    static let fileName = "authorities"

    private struct Authority: Equatable {
        /// The start of its certificate's validity, in seconds since 1970. A revocation from before that is of an earlier node of its name.
        var notBefore = Int64.min
        /// The URL of its mesh port.
        var address: String?
    }

    private let path: String
    private let known: Locked<[NodeID: Authority]>
    /// The start of each certificate in the last view, by its base64.
    private let certificates = Locked<[String: Int64]>([:])

    package init(directory: String) {
        path = "\(directory)/\(Self.fileName)"
        var found: [NodeID: Authority] = [:]
        for line in String(decoding: (try? PublicFile.read(path)) ?? [], as: UTF8.self).split(separator: "\n") {
            let words = line.split(separator: " ").map(String.init)
            guard let id = words.first.flatMap({ NodeID($0) }) else { continue }
            found[id] = Authority(
                notBefore: words.dropFirst().first.flatMap { Int64($0) } ?? .min, address: words.dropFirst(2).first)
        }
        known = Locked(found)
    }

    package var names: [String] { known.withLock { $0 }.keys.map(\.description).sorted() }
    package var addresses: [String] { known.withLock { $0 }.values.compactMap(\.address) }

    /// Adds the authorities of a view, and drops those that were revoked or are ordinary nodes now.
    package func update(from mesh: MeshView, me: NodeID, ledger: TrustLedger) throws(TrustError) {
        let before = known.withLock { $0 }
        var after = before.filter { id, authority in
            ledger.revocation(site: id.site, node: id.node, notBefore: authority.notBefore, now: PeerGate.now) == nil
        }
        let parsed = certificates.withLock { $0 }
        var current: [String: Int64] = [:]
        for node in mesh.nodes where node.id != me && node.id.federation == nil && node.state == .alive {
            guard let identity = node.identity else { continue }
            guard identity.issues == true else {
                after[node.id] = nil
                continue
            }
            let notBefore =
                parsed[identity.certificate] ?? (try? Certificate(base64: identity.certificate))?.notBefore
                ?? .min
            current[identity.certificate] = notBefore
            let isOneWord = identity.mesh.utf8.count <= 512 && identity.mesh.utf8.allSatisfy { $0 > 0x20 }
            after[node.id] = Authority(notBefore: notBefore, address: isOneWord ? identity.mesh : nil)
        }
        certificates.withLock { [current] in $0 = current }
        guard after != before else { return }
        known.withLock { [after] in $0 = after }
        let lines = after.map { "\($0.key) \($0.value.notBefore) \($0.value.address ?? "")\n" }
        try PublicFile.write(path, Array(lines.sorted().joined().utf8))
    }
}
