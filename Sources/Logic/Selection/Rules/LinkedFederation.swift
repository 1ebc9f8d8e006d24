import Base
import FoundationEssentials
import Gossip

/// This node's agreement with another federation: which of our models its users may use, and which of its models ours may use. The federations
/// are never merged: no gossip crosses a link, and of the operators' statements only revocations.
public struct LinkedFederation: Sendable, Equatable {
    /// The federation's name, as in its nodes' certificates.
    public var federation: String
    /// IDs of our models that are offered to it. `*` means all models of this node.
    public var offers: [String]
    /// Which of its users may use them, in addition to the models' own rules. An empty rule allows all.
    public var users: AccessRule
    /// User domains that its sites may vouch for here. `*` means any.
    public var vouches: [String]
    /// IDs of its models that our users may use. `*` means all that it offers.
    public var takes: [String]

    public static let any = "*"
    /// Maximum number of linked federations per node, and of models in one list.
    public static let allowed = 16
    public static let maxModels = 256

    public init(
        federation: String, offers: [String] = [], users: AccessRule = AccessRule(), vouches: [String] = [],
        takes: [String] = []
    ) {
        self.federation = federation
        self.offers = offers
        self.users = users
        self.vouches = vouches
        self.takes = takes
    }

    /// Whether one of our models is offered to it. Local-only and high-assurance models never are.
    public func offers(_ variant: Variant) -> Bool {
        variant.policy != "local" && !variant.highAssurance && (offers.contains(variant.id) || offers.contains(Self.any))
    }

    public func takes(_ model: String) -> Bool { takes.contains(model) || takes.contains(Self.any) }

    /// The additional access rule for its users on our models, if any.
    public var rule: NamedRule? {
        users.isEmpty ? nil : NamedRule(name: "the link with \(federation)", rule: users)
    }
}

extension [LinkedFederation] {
    /// The IDs of the offered models by federation, for a node's catalog. Nil if there are none.
    public func offered(of models: [Variant]) -> [String: [String]]? {
        var offered: [String: [String]] = [:]
        for link in self {
            let ids = models.filter(link.offers).map(\.id)
            if !ids.isEmpty { offered[link.federation] = ids }
        }
        return offered.isEmpty ? nil : offered
    }
}

/// What a node sends to a node of a linked federation: the nodes that offer models to it, and the users it may vouch for. The list travels over
/// the mutually authenticated link and is never forwarded.
public struct LinkList: Codable, Sendable, Equatable {
    public struct Node: Codable, Sendable, Equatable {
        public var site: String
        public var node: String
        /// URL of its mesh port.
        public var mesh: String
        public var models: [Variant]
        public var load: [ModelLoad]
    }

    /// The sending federation.
    public var federation: String
    /// User domains that the requesting federation may vouch for.
    public var vouches: [String]
    public var nodes: [Node]

    /// Limits on the size of a list, the number of its nodes, and the length of an address.
    public static let maxBytes = 1 << 20
    public static let maxNodes = 256
    static let addressBytes = 512

    /// The path of the list on the mesh port.
    public static let path: StaticString = "/meshnode/v1/link"

    public func encode() -> [UInt8] { JSONCoding.encode(self) ?? [] }

    /// Returns nil if the bytes are not a list of this federation or exceed the limits.
    public static func decode(_ bytes: [UInt8], of federation: String) -> LinkList? {
        guard bytes.count <= maxBytes, let list = JSONCoding.decode(LinkList.self, bytes),
            list.federation == federation, list.nodes.count <= maxNodes,
            list.vouches.count <= Vouching.maxDomains,
            list.nodes.allSatisfy({ node in
                NodeID(site: node.site, node: node.node).isValid && node.mesh.utf8.count <= addressBytes
                    && node.models.count <= LinkedFederation.maxModels
            })
        else { return nil }
        return list
    }
}

/// A node of a linked federation, as far as it is known here.
public struct LinkedNode: Sendable, Equatable {
    public var id: NodeID
    /// URL of its mesh port.
    public var mesh: String
    /// The offered models that this node accepts.
    public var models: [Variant]
    public var load: [ModelLoad]
    /// User domains that we may vouch for there.
    public var vouches: [String]
    /// When the node was last listed, in monotonic nanoseconds.
    public var lastContactAt: UInt64
}

extension LinkedFederation {
    /// The list for the linked federation: our reachable nodes that offer it a model.
    public func list(of mesh: MeshView, as federation: String) -> LinkList {
        let nodes = mesh.nodes.compactMap { node -> LinkList.Node? in
            guard node.state == .alive, let identity = node.identity, !identity.draining, identity.via == nil,
                let catalog = node.catalog, let offered = catalog.linked?[self.federation].map(Set.init)
            else { return nil }
            let models = catalog.models.filter { offered.contains($0.id) }.prefix(Self.maxModels).map { variant in
                var exported = variant
                // Our endpoints are for our own federation.
                exported.direct = nil
                exported.start = variant.start?.exported(to: self.federation)
                exported.access += rule.map { [$0] } ?? []
                return exported
            }
            guard !models.isEmpty else { return nil }
            let load = node.load?.models.filter { offered.contains($0.id) } ?? []
            return LinkList.Node(
                site: node.id.site, node: node.id.node, mesh: identity.mesh, models: models, load: load)
        }
        return LinkList(
            federation: federation, vouches: vouches, nodes: Array(nodes.prefix(LinkList.maxNodes)))
    }

    /// The nodes and models of a list that this node accepts.
    public func taken(_ list: LinkList, now: UInt64) -> [LinkedNode] {
        list.nodes.compactMap { node in
            let models = node.models.filter { takes($0.id) }.map { variant in
                var taken = variant
                // An alias that was not agreed on could attract requests meant for another model.
                taken.aliases = variant.aliases.filter(takes)
                if let successor = variant.retirement?.successor, !takes(successor) { taken.retirement?.successor = nil }
                return taken
            }
            guard !models.isEmpty else { return nil }
            return LinkedNode(
                id: NodeID(federation: federation, site: node.site, node: node.node), mesh: node.mesh, models: models,
                load: node.load, vouches: list.vouches, lastContactAt: now)
        }
    }
}
