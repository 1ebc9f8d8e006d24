import Base

/// A job of a site's scheduler that runs a model of this node.
public struct ScheduledJob: Sendable, Equatable {
    /// The scheduler's name of it.
    public var id: String
    public var model: String
    /// Nodes that it has for this model: models that share a job have equal parts of it.
    public var nodes: Double
    public var elapsedSeconds: Int

    private static let mostJobs = 200
    private static let mostNodes = 100_000.0
    private static let mostSeconds = 10_000_000.0

    /// Those that `status.py` tells of; at most 200.
    ///
    /// - Parameter model: this node's id of a model that the site's job names; nil: it has none.
    static func read(_ value: WireValue, model: (String) -> String?) -> [ScheduledJob] {
        var found: [ScheduledJob] = []
        for item in value["jobs"]?.items?.prefix(mostJobs) ?? [] {
            guard let id = item["id"]?.text, id.utf8.count <= 256, let nodes = item["nodes"]?.number, nodes > 0,
                let elapsed = item["elapsedSeconds"]?.number, elapsed > 0
            else { continue }
            let names = item["models"]?.items?.prefix(256).compactMap(\.text) ?? []
            for name in names {
                guard let model = model(name) else { continue }
                found.append(
                    ScheduledJob(
                        id: id, model: model, nodes: min(nodes, mostNodes) / Double(names.count),
                        elapsedSeconds: Int(min(elapsed, mostSeconds))))
            }
        }
        return found
    }
}
