import Base
import Gossip
import Selection

/// `GET /mesh/topology`: the federation as one node sees it.
package struct TopologyResponse: Codable, Sendable {
    package struct Responder: Codable, Sendable {
        package var site: String
        package var node: String
    }

    package struct Site: Codable, Sendable {
        package var site: String
        package var nodes: [Node]
        package var models: [Model]
    }

    package struct Node: Codable, Sendable {
        package var node: String
        @OneOf<NodeState> package var state: String
        package var draining: Bool
        @Omitted package var maintenance: AnnouncedMaintenance?
        var generation: UInt64
        package var api: String?
        package var mesh: String?
        /// Only a node that accepts no inbound connections has relays.
        package var via: [String]?
        package var version: String?
        var heardSecondsAgo: Double?
        @Time package var certificateExpires: String?
        /// Left out unless the node is a registration authority.
        @Omitted package var issues: Bool?
    }

    /// A model at a site, however many of its nodes have it: its best state, and the total load of the nodes in that state.
    package struct Model: Codable, Sendable {
        package var id: String
        @OneOf<ModelState> package var state: String
        var backend: String
        /// For an adapter, the model whose slots it shares.
        package var parent: String?
        /// Both are left out unless it retires.
        @Omitted var retires: String?
        @Omitted var successor: String??
        package var slots: Int?
        package var running: Int?
        package var waiting: Int?
        @OneOfOrNull<WaitCause> package var waitCause: String?
        var etaSeconds: Double?
        var walltimeRemainingSeconds: Double?
    }

    /// A node of a linked federation, as reported by its gateway.
    struct Linked: Codable {
        var federation: String?
        var site: String
        var node: String
        var mesh: String
        var models: [String]
        var heardSecondsAgo: Double
    }

    package struct FederationLink: Codable, Sendable {
        package var federation: String
        @OneOf<FederationLinkState> package var state: String
        package var reason: String?
        package var advice: String?
        package var takes: [String] = []
        package var offers: [String] = []

        package init(federation: String, state: FederationLinkState) {
            self.federation = federation
            self.state = state.rawValue
        }
    }

    package struct Link: Codable, Sendable {
        package enum State: String, CaseIterable { case up, down }

        var from: String
        package var to: String
        @OneOf<State> package var state: String
        package var rttMilliseconds: Double?
        package var exchangedSecondsAgo: Double?
    }

    private enum CodingKeys: String, CodingKey {
        case federation
        case responder = "self"
        case at, sites, linked, federationLinks, links, heavyUsers
    }

    package var federation: String
    package var responder: Responder
    /// By the responding node's clock.
    @Time package var at: String
    package var sites: [Site]
    var linked: [Linked]
    package var federationLinks: [FederationLink] = []
    @Omitted package var heavyUsers: [HeavyUser]?
    package var links: [Link] = []
}

extension TopologyResponse {
    /// - Parameter models: returns the models of a site.
    package init(
        federation: String, me: NodeID, mesh: MeshView, linked: [LinkedNode], now: UInt64, models: (String) -> [Model]
    ) {
        let sites = Dictionary(grouping: mesh.nodes, by: \.id.site).sorted { $0.key < $1.key }.map { site, nodes in
            Site(site: site, nodes: nodes.map { Node($0, isSelf: $0.id == me, now: now) }, models: models(site))
        }
        let linked = linked.map {
            Linked(
                federation: $0.id.federation, site: $0.id.site, node: $0.id.node, mesh: $0.mesh, models: $0.models.map(\.id),
                heardSecondsAgo: Instant(nanoseconds: $0.lastContactAt).ageSeconds(now: now))
        }
        self.init(
            federation: federation, responder: Responder(site: me.site, node: me.node), at: Timestamp.now, sites: sites,
            linked: linked)
    }
}

extension TopologyResponse.Node {
    fileprivate init(_ node: NodeView, isSelf: Bool, now: UInt64) {
        let identity = node.identity
        self.init(
            node: node.id.node, state: node.state.rawValue, draining: identity?.draining ?? false,
            maintenance: identity?.maintenance.map(AnnouncedMaintenance.init), generation: node.generation,
            api: identity?.api, mesh: identity?.mesh, via: identity?.via?.map(\.description), version: identity?.software,
            heardSecondsAgo: isSelf ? 0 : node.lastContactAt.ageSeconds(now: now),
            certificateExpires: identity.map { Timestamp.text(seconds: $0.certificateExpires) }, issues: identity?.issues)
    }
}

extension TopologyResponse.Model {
    /// - Parameter loads: those that the nodes in the best state have reported.
    package init(id: String, best: Candidate, retirement: Retirement?, loads: [LiveLoad.Sample], waitCause: WaitCause?) {
        func sum(_ number: (LiveLoad.Sample) -> Int) -> Int? { loads.isEmpty ? nil : loads.reduce(0) { $0 + number($1) } }
        let variant = best.variant
        self.init(
            id: id, state: best.state.rawValue, backend: variant.backend, parent: variant.parent, retires: retirement?.day,
            successor: retirement.map(\.successor), slots: sum(\.slots), running: sum(\.running), waiting: sum(\.waiting),
            waitCause: waitCause?.rawValue, etaSeconds: variant.etaSeconds,
            walltimeRemainingSeconds: variant.walltimeRemainingSeconds)
    }
}

extension TopologyResponse.Link {
    package init(from entry: String, to node: NodeView, state: State, now: UInt64) {
        self.init(
            from: entry, to: "\(node.id.site)/\(node.id.node)", state: state.rawValue,
            rttMilliseconds: node.roundTripSeconds.map { $0 * 1000 },
            exchangedSecondsAgo: node.exchangedAt?.ageSeconds(now: now))
    }
}

extension Instant {
    /// - Parameter now: monotonic nanoseconds.
    func ageSeconds(now: UInt64) -> Double { now > nanoseconds ? Double(now - nanoseconds) / 1e9 : 0 }
}
