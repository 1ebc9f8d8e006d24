import API
import APITypes
import Gossip
import NodeCore
import Routing
import Selection
import Transport

extension OperationsCapability {
    func registerCatalog(in registry: inout Registry) {
        registry.route(
            "catalog", .get, "/mesh/catalog", role: .viewer, handler: showCatalog,
            .init(.mesh, "The variants of each model, and the sites that offer them", response: .of(CatalogResponse.self)))
        registry.route(
            "load", .get, "/mesh/load", role: .viewer, handler: showLoad,
            .init(.mesh, "The load of each model, as known to this node", response: .of(LoadResponse.self)))
    }

    private func showCatalog(_ call: HTTPCall) async { await call.respond(catalog(now: call.worker.loop.now)) }

    func catalog(now: UInt64) -> CatalogResponse {
        let view = meshState.view
        let models = view.models.compactMap { id -> CatalogResponse.Model? in
            guard let routes = view.routes[id] else { return nil }
            let sites = routes.candidates.map { CatalogResponse.Site($0, at: view.mesh[$0.node], now: now) }
            return CatalogResponse.Model(id: id, sites: sites)
        }
        return CatalogResponse(models: models)
    }

    private func showLoad(_ call: HTTPCall) async {
        let (view, now) = (meshState.view, call.worker.loop.now)
        let sites = view.mesh.nodes.map {
            LoadResponse.Site($0, isSelf: $0.id == meshState.me, models: loads(of: $0, in: view), now: now)
        }
        var response = LoadResponse(sites: sites)
        response.heavyUsers = meshState.heavyUserList
        await call.respond(response)
    }

    private func loads(of node: NodeView, in view: RoutingView) -> [LoadResponse.Model] {
        view.models.compactMap { id in
            guard let routes = view.routes[id], let candidate = routes.candidates.first(where: { $0.node == node.id }) else {
                return nil
            }
            let load = routes.shownLoad(of: candidate)
            return load.heard == 0 ? nil : LoadResponse.Model(id: id, candidate, at: node, load: load)
        }
    }
}
