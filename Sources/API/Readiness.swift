import APITypes
import CLinux
import Gossip
import LocalModels
import Routing
import Selection
import Transport

/// Tracks whether a node that has just started has learned which models the other nodes serve.
package struct Readiness: Sendable {
    /// Maximum wait for other nodes. If none responds, this node serves the models that it knows of.
    package static let settlingNanoseconds: UInt64 = 5_000_000_000

    package let meshState: MeshState
    /// Whether addresses of other nodes are known.
    let expectsOthers: Bool
    package let startedAt = mesh_monotonic_ns()

    /// Whether the first routing table has been built. Until then the node's own models would seem not to exist.
    package var knowsOwnModels: Bool { meshState.view !== RoutingView.empty }

    /// Whether the node has just started and lacks the catalogs of other nodes; for a few seconds at most.
    package var awaitsCatalogs: Bool {
        guard expectsOthers, mesh_monotonic_ns() &- startedAt < Self.settlingNanoseconds else { return false }
        let view = meshState.view
        return view.lacksCatalogs || !view.hasCatalog(ofOtherThan: meshState.me)
    }

    /// Whether a model that seems to be missing may be in a catalog that has not arrived yet.
    var mayLackCatalogs: Bool { awaitsOthers || awaitsCatalogs }

    /// Whether the node knows of other nodes and has heard from none since it started.
    package var awaitsOthers: Bool {
        expectsOthers && !meshState.view.hasCatalog(ofOtherThan: meshState.me)
    }
}

/// Right after startup a node does not know what other sites offer, and must not claim that they lack a model.
extension NodeAPI {
    /// Waits for the catalogs of the other nodes, for a few seconds at most.
    package func awaitCatalogs(on loop: Loop) async {
        while readiness.awaitsCatalogs { await Alarm(loop: loop).sleep(nanoseconds: 10_000_000) }
    }

    /// Delays a request for an unknown model until the other nodes' catalogs have arrived.
    @inline(never)
    func awaitCatalogs(_ call: Call, _ route: InferenceRoute, _ body: Range<Int>, sites: [String]?) async {
        let bytes = UnsafeRawBufferPointer(rebasing: call.client.bytes[body])
        let types = call.client.texts(.contentType)
        guard let range = await offLoop(.scanning(body.count), { (try? route.scan(bytes, contentTypes: types))?.model })
        else { return }
        let name = JSONScanner.text(bytes, in: range)
        let ownSite = "@\(meshState.me.site)"
        let model = name.hasSuffix(ownSite) ? String(name.dropLast(ownSite.count)) : name
        while readiness.awaitsCatalogs, currentRoutes(of: model, for: nil)?.isOffered(at: sites) != true {
            await Alarm(loop: call.worker.loop).sleep(nanoseconds: 10_000_000)
        }
    }

    /// Answers 503 where a request allows only sites whose catalogs may not have arrived yet.
    func rejectIfCatalogsPending(_ routes: ModelRoutes, _ sites: [String]?) throws(APIError) {
        guard !routes.isOffered(at: sites), readiness.mayLackCatalogs else { return }
        throw APIError(
            503, type: "server_error", code: "model_not_running", parameter: "model",
            "the node has just started, and no site that the request allows has offered it \(routes.id) yet",
            retryAfterSeconds: 1)
    }
}

extension ModelRoutes {
    /// Whether one of these sites has the model; nil stands for any site.
    package func isOffered(at sites: [String]?) -> Bool {
        guard let sites else { return true }
        return candidates.contains { sites.contains($0.node.siteName) }
    }
}
