import APITypes
import Base
import Gossip
import Scaling

/// `GET /mesh/health`: the findings, and the live nodes' health reports.
package struct HealthResponse: Codable, Sendable {
    package struct WrongClock: Codable, Sendable {
        var node: String
        package var aheadSeconds: Double
    }

    struct JobProblem: Codable {
        var model: String
        var what: String
        var advice: String
        var waiting: [String]
    }

    /// A node's `NodeHealth`, which explains the fields.
    package struct Node: Codable, Sendable {
        package var site: String
        package var node: String
        package var clockAheadSeconds: Double?
        package var stateFreeBytes: UInt64?
        package var heldEntries: Int?
        package var globusQueueSeconds: Double?
        var isolated: Bool?
        var requests: Int?
        var failures: Int?
        var lastFailure: String?
        var unreachable: Bool?
        var twin: Bool?
        var revoked: String?
        var refusedConnections: Int?
        var modelsBeyondRecord: Int?
        var unofferedModels: Int?
        var firstUnofferedModel: String?
        var modelsWithoutScheduler: Int?
        var firstSchedulerError: String?
        var jobProblems: [JobProblem]
        var overdueWaits: [OverdueWait]
        var inOutcomes: Bool
        var wrongClocks: [WrongClock]
        /// Why the node gave no report.
        var problem: String?

        package var name: String { "\(site)/\(node)" }
    }

    @Time var at = Timestamp.now
    package var findings: [Finding] = []
    package var nodes: [Node]
    package var outcomes: [RequestCounts]

    package init(nodes: [Node], outcomes: [RequestCounts]) {
        self.nodes = nodes
        self.outcomes = outcomes
    }
}

extension HealthResponse.Node {
    private static let maxWrongClocks = 16
    private static let maxSkewSeconds = 1e12

    /// Cuts the texts and lists, because a peer's report may hold anything.
    package init(_ id: NodeID, health: NodeHealth?, clockAheadSeconds: Double?, problem: String?) {
        func cut(_ text: String?, scalars: Int) -> String? { text.map { String($0.unicodeScalars.prefix(scalars)) } }
        let jobProblems = (health?.jobProblems ?? []).prefix(NodeHealth.JobProblem.maxCount)
            .map { NodeHealth.JobProblem(model: $0.model, what: $0.what, advice: $0.advice, waiting: $0.waiting) }
            .map { HealthResponse.JobProblem(model: $0.model, what: $0.what, advice: $0.advice, waiting: $0.waiting ?? []) }
        let wrongClocks = (health?.wrongClocks ?? [:]).filter { $0.value.magnitude < Self.maxSkewSeconds }.sorted(by: <)
            .prefix(Self.maxWrongClocks).map { HealthResponse.WrongClock(node: $0.key, aheadSeconds: $0.value) }
        let overdueWaits = (health?.overdueWaits ?? []).prefix(OverdueWait.maxCount).map(\.bounded)
        self.init(
            site: id.site, node: id.node, clockAheadSeconds: clockAheadSeconds, stateFreeBytes: health?.stateFreeBytes,
            heldEntries: health?.heldEntries, globusQueueSeconds: health?.globusQueueSeconds, isolated: health?.isIsolated,
            requests: health?.requests, failures: health?.failures, lastFailure: cut(health?.lastFailure, scalars: 200),
            unreachable: health?.isUnreachable, twin: health?.hasTwin, revoked: health?.revocation,
            refusedConnections: health?.refusedConnections, modelsBeyondRecord: health?.modelsBeyondRecord,
            unofferedModels: health?.unofferedModels, firstUnofferedModel: cut(health?.firstUnofferedModel, scalars: 300),
            modelsWithoutScheduler: health?.modelsWithoutScheduler,
            firstSchedulerError: cut(health?.firstSchedulerError, scalars: 300), jobProblems: jobProblems,
            overdueWaits: overdueWaits, inOutcomes: health?.outcomes != nil, wrongClocks: wrongClocks, problem: problem)
    }
}

/// `GET /mesh/history`.
package struct HistoryResponse: Codable {
    package var changes: [StateChange]

    package init(changes: [StateChange]) { self.changes = changes }
}

/// Total slots and running and queued requests across running models. An adapter shares those of its parent.
package struct ModelLoads: Equatable {
    package var slots = 0
    package var running = 0
    package var waiting = 0
    /// Why requests wait in the longest of the queues.
    package var waitCause: String?

    package init(_ models: [TopologyResponse.Model]) {
        let ids = Set(models.map(\.id))
        for model in models where model.state == "running" && model.parent.map(ids.contains) != true {
            slots += model.slots ?? 0
            running += model.running ?? 0
            waiting += model.waiting ?? 0
        }
        waitCause = models.max { $0.waiting ?? 0 < $1.waiting ?? 0 }?.waitCause
    }
}
