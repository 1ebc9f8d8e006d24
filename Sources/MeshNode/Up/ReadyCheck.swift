import CLinux
import FoundationEssentials
import Gossip

/// Whether a federation that was started is ready: every node says so, and each one's catalog holds every model of the topology in
/// the state it was declared to begin in, and knows who carries for sites that take no calls.
struct ReadyCheck {
    let files: FederationFiles

    /// For one answer, and asked again: another program may hold the port, and the node may have ended for that.
    private static let timeoutSeconds: Double = 2

    private struct Catalog: Decodable {
        struct Model: Decodable {
            struct Site: Decodable {
                var site: String
                var node: String
                var state: String
                var startsFor: [String]
            }
            var id: String
            var sites: [Site]
        }
        var models: [Model]
    }

    private struct Sites: Decodable {
        struct Site: Decodable {
            struct Node: Decodable {
                var node: String
                var via: [String]?
            }
            var site: String
            var nodes: [Node]
        }
        var sites: [Site]
    }

    /// The first thing that is missing at a node; nil if nothing is.
    ///
    /// - Parameter isWhole: whether all nodes have been started. Until then it only has to say that it is ready.
    func missing(at node: FederationFiles.PlannedNode, isWhole: Bool) -> String? {
        do throws(CommandFailure) {
            let client = try NodeClient(node: node.api, token: files.tokens.viewer, timeoutSeconds: Self.timeoutSeconds)
            let ready = try client.fetch("/readyz")
            guard ready.status == 200 else {
                return "node \(node.id) is not ready: \(String(decoding: ready.body, as: UTF8.self))"
            }
            guard isWhole else { return nil }
            let catalog = try client.fetch("/mesh/catalog")
            guard catalog.status == 200, let found = try? JSONDecoder().decode(Catalog.self, from: Data(catalog.body))
            else { return "node \(node.id) tells no catalog" }
            if let missing = missing(in: found) { return "at node \(node.id): \(missing)" }
            return try missingCarrier(client).map { "at node \(node.id): \($0)" }
        } catch { return "node \(node.id): \(error.message)" }
    }

    private func missingCarrier(_ client: NodeClient) throws(CommandFailure) -> String? {
        let carried = files.topology.sites.filter(\.outboundOnly)
        guard !carried.isEmpty else { return nil }
        let answer = try client.fetch("/mesh/topology")
        let found = try? JSONDecoder().decode(Sites.self, from: Data(answer.body))
        for site in carried {
            let told = found?.sites.first { $0.site == site.site }?.nodes ?? []
            for node in site.nodes {
                let via = told.first { $0.node == node.node }?.via ?? []
                for carrier in files.topology.carriers(of: site) where !via.contains("\(carrier)") {
                    return "\(carrier) does not carry for \(site.site)/\(node.node) yet"
                }
            }
        }
        return nil
    }

    private func missing(in catalog: Catalog) -> String? {
        for site in files.topology.sites {
            for node in site.nodes {
                for model in site.models where model.retirement?.at ?? .max > mesh_realtime_ns() / 1_000_000_000 {
                    let entry = catalog.models.first { $0.id == model.id }?.sites.first {
                        $0.site == site.site && $0.node == node.node
                    }
                    guard let entry else { return "\(model.id) of \(site.site)/\(node.node) is not in the catalog" }
                    // Its server loads it for the first request.
                    let isOnDemand = model.start == nil && entry.state == "stopped" && !entry.startsFor.isEmpty
                    if entry.state != model.state.rawValue, !isOnDemand {
                        return "\(model.id) of \(site.site)/\(node.node) is \(entry.state), to be \(model.state.rawValue)"
                    }
                }
            }
        }
        return nil
    }
}
