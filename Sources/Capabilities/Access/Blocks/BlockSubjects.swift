import API
import APITypes
import Base
import Configuration
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection

/// Finds out whom a block would stop. One that stops nobody yet is set all the same, with a warning: its subject may appear later.
extension AccessCapability {
    /// The subject of a block on a key: the name of a static token or a local user as it is stored, or else the ID of the key.
    ///
    /// - Throws: 409 if several keys have that name.
    func keySubject(_ name: String) throws(APIError) -> String {
        if let holder = holder(named: name) { return holder }
        return try access.keys.id(of: name, owner: nil, nowSeconds: wallSeconds()) ?? name
    }

    /// Why a block may not stop what the operator means; nil if it matches something that this node knows.
    func warning(for request: BlockRequest) -> String? {
        let subject = request.subject
        let keys = access.keys.list(of: nil)
        switch request.kind {
        case .key:
            guard holder(named: subject) == nil, !keys.contains(where: { $0.id == subject }) else { return nil }
            return "no key, static token or user of this node is called \(subject): meshnode keys list --all shows the keys"
        case .user:
            guard !knowsUser(EndUser.owner(in: subject)) else { return nil }
            let hint =
                keys.contains { $0.name == subject } ? "; for the key of that name: meshnode block key \(subject)" : ""
            return "this node knows no user \(subject)\(hint)"
        case .model: return meshState.view.routes[subject] == nil ? "no site has a model \(subject)" : nil
        case .peer:
            let isKnown = meshState.view.mesh.nodes.contains { node in
                ["\(node.id)", node.id.siteName, node.id.federation.map { "\($0):*" }].contains(subject)
            }
            // The nodes of a linked federation are not in the view of the mesh.
            let isLinked = configuration.links.contains { subject.hasPrefix("\($0.link.federation):") }
            return isKnown || isLinked ? nil : "this node knows no site or node \(subject)"
        case .isolation: return nil
        }
    }

    /// The stored name of a static token or a local user.
    func holder(named name: String) -> String? {
        access.tokenNames.contains(name) ? name : access.users.user(named: name)?.name
    }

    private func knowsUser(_ subject: String) -> Bool {
        let block = Block(id: "", kind: .user, subject: subject, reason: "", by: "", at: 0)
        let blocks = BlockSet([block], names: access.names.names)
        let holders = access.tokenNames.map { UserIdentity(staticToken: $0) } + access.users.all.map(\.identity)
        let owners = access.keys.list(of: nil).map(\.owner.current.user.identity)
        if (holders + owners).contains(where: { blocks.user($0, nowSeconds: 0) != nil }) { return true }
        let name = subject.lowercased()
        if access.names.names.entries.contains(where: {
            [$0.name, $0.subject, $0.person].contains { $0.lowercased() == name }
        }) {
            return true
        }
        // Only its own site knows whether a token of that name exists.
        return meshState.view.mesh.nodes.contains { $0.id.site != meshState.me.site && name.hasSuffix("@\($0.id.siteName)") }
    }
}
