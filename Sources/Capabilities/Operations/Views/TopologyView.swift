import API
import APITypes
import Base
import Gossip
import LocalModels
import NodeCore
import Routing
import Selection
import Transport

extension OperationsCapability {
    func registerTopology(in registry: inout Registry) {
        registry.route(
            "topology", .get, "/mesh/topology", role: .viewer, handler: showTopology,
            .init(
                .mesh, "Sites, nodes, models and connections, as this node sees them", response: .of(TopologyResponse.self)))
    }

    private func showTopology(_ call: HTTPCall) async { await call.respond(topology(now: call.worker.loop.now)) }

    func topology(now: UInt64) -> TopologyResponse {
        let view = meshState.view
        var topology = TopologyResponse(
            federation: api.settings.federation, me: meshState.me, mesh: view.mesh, linked: view.linked, now: now
        ) { models(of: $0, in: view) }
        topology.federationLinks = meshState.federationLinks.statuses.map { describe($0, in: view) }
        topology.heavyUsers = meshState.heavyUserList
        topology.links = view.mesh.nodes.filter { $0.id != meshState.me }.map { link(to: $0, now: now) }
        return topology
    }

    private func models(of site: String, in view: RoutingView) -> [TopologyResponse.Model] {
        view.models.compactMap { id in
            guard let routes = view.routes[id] else { return nil }
            let candidates = routes.candidates.filter { $0.node.siteName == site }
            guard let best = candidates.best else { return nil }
            let loads = candidates.filter { $0.state == best.state }.map(routes.shownLoad).filter { $0.heard != 0 }
            return TopologyResponse.Model(
                id: id, best: best, retirement: candidates.retirement, loads: loads,
                waitCause: waitCause(of: routes, at: candidates, in: view))
        }
    }

    /// Why requests wait at the node with the longest queue.
    private func waitCause(of routes: ModelRoutes, at candidates: [Candidate], in view: RoutingView) -> WaitCause? {
        let longest = candidates.max { routes.shownLoad(of: $0).waiting < routes.shownLoad(of: $1).waiting }
        guard let longest, routes.shownLoad(of: longest).waiting > 0 else { return nil }
        return view.mesh[longest.node]?.load?.models.first { $0.id == routes.id }?.waitCause
    }

    private func link(to node: NodeView, now: UInt64) -> TopologyResponse.Link {
        let isBlocked = meshState.blocks.current?.peer(node.id, nowSeconds: wallSeconds()) != nil
        let isUp = (node.state == .alive || node.state == .suspect) && !isBlocked
        return TopologyResponse.Link(from: api.entry, to: node, state: isUp ? .up : .down, now: now)
    }

    private func describe(_ status: LinkStatus, in view: RoutingView) -> TopologyResponse.FederationLink {
        let taken = view.linked.filter { $0.id.federation == status.link.federation }.flatMap(\.models)
        var link = TopologyResponse.FederationLink(federation: status.link.federation, state: status.state)
        link.reason = status.problem?.reason
        link.advice = status.problem?.advice
        link.takes = Set(taken.map(\.id)).sorted()
        link.offers = meshState.localModels.map(\.variant).filter(status.link.offers).map(\.id)
        return link
    }
}
