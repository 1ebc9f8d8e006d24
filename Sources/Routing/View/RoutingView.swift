import Base
import Gossip
import LocalModels
import Selection
import Transport

/// The routing table of all workers: an immutable snapshot that is replaced atomically.
public final class RoutingView: Sendable {
    /// The routes of each model, by ID and by alias.
    public let routes: [String: ModelRoutes]
    /// The IDs of all models that have an alias, also if another model has that name in `routes`.
    package let aliased: [String: [String]]
    /// Model IDs without aliases, sorted.
    public let models: [String]
    /// Retired offers, by ID and by alias. They are not in `routes`.
    public let retired: [String: [Candidate]]
    public let mesh: MeshView
    /// Nodes of linked federations that offer us models.
    public let linked: [LinkedNode]
    /// The reachable nodes with models whose links are kept warm.
    public let links: [MeshLink]
    /// Whether a node is alive whose catalog has not arrived yet.
    public let lacksCatalogs: Bool
    /// What the reachable nodes have published of their users' requests, by model.
    let demands: [String: [(node: NodeID, demand: ModelDemand)]]
    /// Up to two nodes whose catalogs are known: enough to tell whether there is one besides this node.
    private let withCatalog: [NodeID]
    private let upstreams: [NodeID: (location: MeshLocation, upstream: Upstream)]

    public func hasCatalog(ofOtherThan node: NodeID) -> Bool { withCatalog.contains { $0 != node } }

    /// The mesh port of another node; nil where that is not known.
    public func upstream(of node: NodeID) -> Upstream? { upstreams[node]?.upstream }

    public init(
        routes: [String: ModelRoutes], models: [String], mesh: MeshView, links: [MeshLink] = [], linked: [LinkedNode] = [],
        upstreams: [NodeID: (location: MeshLocation, upstream: Upstream)] = [:], retired: [String: [Candidate]] = [:],
        aliased: [String: [String]] = [:]
    ) {
        self.aliased = aliased
        self.retired = retired
        self.upstreams = upstreams
        self.linked = linked
        self.routes = routes
        self.models = models
        self.mesh = mesh
        self.links = links
        var demands: [String: [(node: NodeID, demand: ModelDemand)]] = [:]
        for node in mesh.nodes where node.state == .alive || node.state == .suspect {
            for demand in node.load?.demand ?? [] where routes[demand.id] != nil {
                let isFull = demands[demand.id]?.dropLast(ModelDemand.maxPerModel - 1).last?.node == node.id
                if !isFull { demands[demand.id, default: []].append((node.id, demand)) }
            }
        }
        self.demands = demands
        lacksCatalogs = mesh.nodes.contains { $0.state == .alive && $0.catalog == nil }
        withCatalog = Array(mesh.nodes.lazy.filter { $0.catalog != nil }.prefix(2).map(\.id))
    }

    public static let empty = RoutingView(
        routes: [:], models: [], mesh: MeshView(at: Instant(nanoseconds: 0), nodes: []))
}

/// Builds routing views from mesh views. Upstreams and live loads are carried over from one view to the next.
public struct RoutingViewBuilder {
    private struct LoadKey: Hashable {
        let node: NodeID
        let model: String
    }

    public let me: NodeID
    /// What this node serves itself.
    public var local: [LocalModel]
    public var hasSiteSecret = false
    private let makeUpstream: (MeshLocation, Upstream?) -> Upstream?
    private let makeDirect: (NodeID, Variant, DirectOffer) -> LocalModel?
    private let vouches: (String) -> [String]?
    private let federation: String
    private var directs: [LoadKey: (offer: DirectOffer, model: LocalModel)] = [:]
    private var upstreams: [NodeID: (location: MeshLocation, upstream: Upstream)] = [:]
    private var loads: [LoadKey: LiveLoad] = [:]
    private var loadVersions: [NodeID: Version] = [:]
    private var linkedReceivedAt: [NodeID: UInt64] = [:]

    /// - Parameters:
    ///   - makeUpstream: makes the upstream for a node's location, given its previous upstream. Returns nil for an invalid address.
    ///   - makeDirect: makes the model that runs requests at another site's endpoint, or returns nil if this node cannot.
    ///   - federation: this node's federation, as linked ones know it.
    ///   - vouches: returns the user domains that a site may vouch for by its admission, or nil if it has none.
    public init(
        me: NodeID, local: [LocalModel], makeUpstream: @escaping (MeshLocation, Upstream?) -> Upstream?,
        makeDirect: @escaping (NodeID, Variant, DirectOffer) -> LocalModel? = { _, _, _ in nil },
        federation: String = "", vouches: @escaping (String) -> [String]? = { _ in [Vouching.any] }
    ) {
        self.federation = federation
        self.vouches = vouches
        self.makeDirect = makeDirect
        self.me = me
        self.local = local
        self.makeUpstream = makeUpstream
    }

    /// - Parameters:
    ///   - linked: nodes of linked federations that offer us models.
    ///   - now: monotonic nanoseconds.
    public mutating func build(_ mesh: MeshView, linked: [LinkedNode] = [], now: UInt64) -> RoutingView {
        var table = RouteTable(site: me.siteName)
        let isDraining = mesh[me]?.identity?.draining ?? false
        let admitted = vouches(me.site)
        for model in local {
            table.add(
                Candidate(
                    node: me, isLocal: true, nodeState: .alive, isDraining: isDraining, variant: model.variant,
                    load: model.gate.load), .local(model))
        }
        var links: [MeshLink] = []
        for node in mesh.nodes where node.id != me {
            guard let catalog = node.catalog, let identity = node.identity,
                let upstream = mesh.place(of: node).flatMap({ upstream($0) })
            else {
                continue
            }
            applyLoad(node, now: now)
            upstream.link.setGone(node.state == .unreachable || node.state == .dead)
            if let seconds = node.roundTripSeconds {
                upstream.link.recordRoundTrip(nanoseconds: LiveLoad.nanoseconds(seconds))
            }
            if !catalog.models.isEmpty, node.state == .alive || node.state == .suspect,
                links.count < MeshLink.maxWarmConnections
            {
                let slots = node.load?.models.reduce(0) { $0 + min($1.slots, MeshLink.maxBurst) }
                links.append(MeshLink(node: node.id, upstream: upstream, slots: slots ?? 0))
            }
            let vouching = Vouching(
                site: me.site, isOwn: node.id.site == me.site, admitted: admitted, terms: catalog.terms)
            for variant in catalog.models {
                let load = load(node.id, variant.parent ?? variant.id)
                if let seconds = node.roundTripSeconds { load.setRoundTrip(seconds: seconds) }
                table.add(
                    Candidate(
                        node: node.id, isLocal: false, nodeState: node.state, isDraining: identity.draining,
                        variant: variant,
                        load: load, vouching: vouching, api: identity.api,
                        isReplica: hasSiteSecret && vouching.isOwn), .peer(upstream))
                if let direct = direct(node, variant, vouching) { table.directs[variant.id, default: []].append(direct) }
            }
        }
        for node in linked {
            guard let upstream = upstream(MeshLocation(node: node.id, address: node.mesh)) else { continue }
            applyLoad(node)
            let vouching = Vouching(
                site: NodeID(federation: federation, site: me.site, node: me.node).siteName, admitted: admitted,
                narrowed: node.vouches)
            for variant in node.models {
                table.add(
                    Candidate(
                        node: node.id, isLocal: false, nodeState: .alive, isDraining: false, variant: variant,
                        load: load(node.id, variant.parent ?? variant.id), vouching: vouching), .peer(upstream))
            }
        }
        forget(allBut: mesh, linked)
        let (routes, models) = table.finish()
        return RoutingView(
            routes: routes, models: models, mesh: mesh, links: links, linked: linked, upstreams: upstreams,
            retired: table.retired, aliased: table.aliases)
    }

    /// Drops the state of nodes and models that no longer exist. Otherwise peers could fill our memory with new names.
    private mutating func forget(allBut mesh: MeshView, _ linked: [LinkedNode]) {
        let nodes = Set(mesh.nodes.map(\.id) + linked.map(\.id))
        upstreams = upstreams.filter { nodes.contains($0.key) }
        loadVersions = loadVersions.filter { nodes.contains($0.key) }
        var models: Set<LoadKey> = []
        for node in mesh.nodes {
            for variant in node.catalog?.models ?? [] {
                models.insert(LoadKey(node: node.id, model: variant.parent ?? variant.id))
            }
            for model in node.load?.models ?? [] { models.insert(LoadKey(node: node.id, model: model.id)) }
        }
        for node in linked {
            for variant in node.models { models.insert(LoadKey(node: node.id, model: variant.parent ?? variant.id)) }
        }
        linkedReceivedAt = linkedReceivedAt.filter { nodes.contains($0.key) }
        loads = loads.filter { models.contains($0.key) }
        directs = directs.filter { models.contains($0.key) }
    }

    /// Applies a linked federation's load report to the live loads.
    private mutating func applyLoad(_ node: LinkedNode) {
        guard linkedReceivedAt[node.id] != node.lastContactAt else { return }
        linkedReceivedAt[node.id] = node.lastContactAt
        for model in node.load {
            load(node.id, model.id).update(
                slots: model.slots, running: model.running, waiting: model.waiting, now: node.lastContactAt)
        }
    }

    /// Applies a new load record to the live loads.
    private mutating func applyLoad(_ node: NodeView, now: UInt64) {
        guard let load = node.load, let version = node.loadVersion, loadVersions[node.id] != version else { return }
        loadVersions[node.id] = version
        let lastContactAt = node.loadReceivedAt?.nanoseconds ?? now
        for model in load.models {
            let known = self.load(node.id, model.id)
            known.update(slots: model.slots, running: model.running, waiting: model.waiting, now: lastContactAt)
            known.update(model.work ?? .idle, now: lastContactAt)
            known.learn(
                walltimeEnds: model.walltimeRemainingSeconds.map { lastContactAt &+ LiveLoad.nanoseconds($0) },
                tokensPerSecond: model.tokensPerSecond)
        }
    }

    private mutating func direct(_ node: NodeView, _ variant: Variant, _ vouching: Vouching) -> DirectRoute? {
        if variant.isRetired(nowSeconds: wallSeconds()) { return nil }
        // Use the time of our own last exchange with the node. Records relayed by others may be arbitrarily old.
        guard let offer = node.directOffer(of: variant, to: me.site), let exchangedAt = node.exchangedAt else { return nil }
        let key = LoadKey(node: node.id, model: variant.id)
        if directs[key]?.offer != offer {
            directs[key] = makeDirect(node.id, variant, offer).map { (offer, $0) }
        }
        guard let model = directs[key]?.model else { return nil }
        // A direct request goes through Globus Compute, whatever data path the site declares.
        var submitted = variant
        submitted.path = .globusCloud
        return DirectRoute(
            node: node.id, model: model,
            candidate: Candidate(
                node: node.id, isLocal: false, nodeState: .alive, isDraining: false, variant: submitted,
                load: model.gate.load,
                vouching: vouching, api: node.identity?.api),
            nodeState: node.state, lastContactAt: exchangedAt.nanoseconds, maximumAge: UInt64(offer.maxAgeSeconds * 1e9))
    }

    private mutating func load(_ node: NodeID, _ model: String) -> LiveLoad {
        let key = LoadKey(node: node, model: model)
        if let known = loads[key] { return known }
        let created = LiveLoad()
        loads[key] = created
        return created
    }

    private mutating func upstream(_ location: MeshLocation) -> Upstream? {
        let known = upstreams[location.node]
        if let known, known.location == location { return known.upstream }
        guard let created = makeUpstream(location, known?.upstream) else { return nil }
        upstreams[location.node] = (location, created)
        return created
    }
}

/// Collects the candidates of one view by model, and resolves their aliases.
private struct RouteTable {
    /// This node's site.
    let site: String
    var directs: [String: [DirectRoute]] = [:]
    private(set) var retired: [String: [Candidate]] = [:]
    private var found: [String: (candidates: [Candidate], targets: [RouteTarget])] = [:]
    /// The IDs of the models that have each alias.
    private(set) var aliases: [String: [String]] = [:]
    /// This site's aliases for its own models.
    private var ownAliases: [String: String] = [:]

    init(site: String) { self.site = site }

    mutating func add(_ candidate: Candidate, _ target: RouteTarget) {
        let id = candidate.variant.id
        if candidate.variant.state != .running, candidate.variant.parent == nil { candidate.load.cache.forget() }
        if candidate.variant.isRetired(nowSeconds: wallSeconds()) {
            for name in [id] + candidate.variant.aliases where retired[name]?.count ?? 0 < Shortlist.maxCandidates {
                retired[name, default: []].append(candidate)
            }
            return
        }
        // A candidate mask must fit in one word.
        guard found[id]?.candidates.count ?? 0 < Shortlist.maxCandidates else { return }
        // A node that lists a model repeatedly must not crowd out others.
        if !candidate.isLocal, found[id]?.candidates.last?.node == candidate.node { return }
        found[id, default: ([], [])].candidates.append(candidate)
        found[id, default: ([], [])].targets.append(target)
        for alias in candidate.variant.aliases where aliases[alias]?.contains(id) != true {
            if aliases[alias]?.count ?? 0 < Shortlist.maxCandidates { aliases[alias, default: []].append(id) }
        }
        guard candidate.node.siteName == site else { return }
        for alias in candidate.variant.aliases where ownAliases[alias] == nil { ownAliases[alias] = id }
    }

    /// The routes by ID and by alias, and the sorted IDs.
    mutating func finish() -> (routes: [String: ModelRoutes], models: [String]) {
        // Another site cannot take over one of this site's aliases by using it as a model ID.
        for name in ownAliases.keys where found[name]?.candidates.contains(where: { $0.node.siteName == site }) == false {
            found[name] = nil
        }
        let models = found.mapValues { parts in
            let id = parts.candidates[0].variant.id
            return ModelRoutes(
                id: id, candidates: parts.candidates, targets: parts.targets, directs: directs[id] ?? [],
                hasRetiredOffers: retired[id] != nil)
        }
        var routes = models
        for (alias, id) in aliases.compactMapValues(\.first).merging(ownAliases, uniquingKeysWith: { $1 })
        where models[alias] == nil {
            routes[alias] = models[id]
        }
        // The aliases of a retired offer last while another site has the model.
        for (alias, ended) in retired where routes[alias] == nil { routes[alias] = models[ended[0].variant.id] }
        return (routes, models.keys.sorted())
    }
}

/// A model at another site's endpoint, to which this node may submit requests itself while that site's nodes are down.
public struct DirectRoute: Sendable {
    public let node: NodeID
    /// Runs requests at the site's endpoint, with this node's own client and callbacks.
    public let model: LocalModel
    /// The model as the site published it, with its node treated as reachable. The hard constraints are applied to this.
    public let candidate: Candidate
    /// The node's last known state.
    public let nodeState: NodeState
    /// Monotonic nanoseconds when this node last exchanged records with it.
    public let lastContactAt: UInt64
    /// How long after `lastContactAt` the site's rules may be applied here, in nanoseconds.
    public let maximumAge: UInt64

    /// Whether the site's rules are recent enough.
    func isFresh(now: UInt64) -> Bool { now <= lastContactAt || now - lastContactAt <= maximumAge }
}

extension NodeView {
    /// The variant's direct offer to the nodes of `site`. Nil if the node is draining or has left, or the model is not running.
    func directOffer(of variant: Variant, to site: String) -> DirectOffer? {
        guard let offer = variant.direct, offer.entrySites.contains(site), state != .left, identity?.left != true,
            identity?.draining != true, variant.state == .running, offer.maxAgeSeconds > 0, offer.maxAgeSeconds <= 86_400
        else { return nil }
        return offer
    }
}
