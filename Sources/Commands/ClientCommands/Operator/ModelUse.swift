import APITypes
import Configuration
import OperatingSystem

/// The work that depends on a node's models at this moment.
package struct ModelUse {
    private let loads: [LoadResponse.Model]
    private let batches: [NodeBatches.Batch]

    package init(at configuration: NodeConfiguration, _ client: NodeClient) throws(CommandFailure) {
        let nodes = try decode(LoadResponse.self, client.get("/mesh/load")).sites
        loads = nodes.filter { $0.site == configuration.site && $0.node == configuration.node }.flatMap(\.models)
        batches = try decode(NodeBatches.self, client.get("/mesh/batches")).data.filter {
            [.validating, .inProgress].contains($0.status)
        }
    }

    /// Nil if nothing uses any of these names.
    package func description(of names: Set<String>) -> String? {
        if let batch = batches.first(where: { $0.model.map(names.contains) == true }) {
            return "the batch \(Quoting.cut(batch.id)) is not finished"
        }
        let requests = loads.filter { names.contains($0.id) }.reduce(0) { $0 + $1.running + $1.waiting }
        return requests > 0 ? "it has \(requests) \(requests == 1 ? "request" : "requests")" : nil
    }
}
