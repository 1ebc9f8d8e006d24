import Gossip
import Routing
import Transport

/// Just after its start a node does not know what other sites offer, and must not say that they lack a model.
extension NodeAPI {
    /// Waits for the catalogs of the other nodes, for a few seconds at most.
    func awaitFirstView(on loop: Loop) async {
        while control.awaitsFirstView { await Alarm(loop: loop).sleep(nanoseconds: 10_000_000) }
    }

    /// Answers 503 where a request allows only sites whose catalogs may not have arrived yet.
    func refuseUnheardSites(_ routes: ModelRoutes, _ sites: [String]?) throws(APIError) {
        guard !routes.isOffered(at: sites), control.awaitsOthers || control.awaitsFirstView else { return }
        throw APIError(
            503, type: "server_error", code: "model_not_running", parameter: "model",
            "the node has just started, and no site that the request allows has offered it \(routes.id) yet",
            retryAfterSeconds: 1)
    }
}

extension ModelRoutes {
    /// Whether one of these sites has the model; nil stands for any site.
    func isOffered(at sites: [String]?) -> Bool {
        guard let sites else { return true }
        return candidates.contains { sites.contains($0.node.siteName) }
    }
}
