import APITypes
import Configuration
import Gossip
import Scaling

/// The fields of a node's topology response that findings and commands use. As in all these response types, unknown fields are ignored.
package struct TopologyResponse: Decodable {
    package struct Responder: Decodable {
        package var site: String
        package var node: String
    }
    package struct Node: Decodable {
        package var node: String
        package var state: String
        package var draining: Bool
        package var maintenance: AnnouncedMaintenance?
        package var api: String?
        package var mesh: String?
        package var via: [String]?
        package var version: String?
        var heardSecondsAgo: Double?
        package var certificateExpires: String?
    }
    package struct Model: Decodable {
        package var id: String
        package var state: String
        package var backend: String
        /// For an adapter, the model whose slots it shares.
        package var parent: String?
        package var slots: Int?
        package var running: Int?
        package var waiting: Int?
        var waitCause: String?
    }
    package struct Site: Decodable {
        package var site: String
        package var nodes: [Node]
        package var models: [Model]
    }
    package struct Link: Decodable {
        var from: String
        package var to: String
        package var state: String
        package var rttMilliseconds: Double?
        package var exchangedSecondsAgo: Double?
    }
    package struct FederationLink: Decodable {
        package var federation: String
        package var state: String
        package var reason: String?
        var advice: String?
        package var takes: [String]
        package var offers: [String]
    }
    enum CodingKeys: String, CodingKey {
        case federation, at, sites, links, federationLinks
        case responder = "self"
    }
    package var federation: String
    package var responder: Responder
    /// The time of the response, by the responding node's clock.
    package var at: String
    package var sites: [Site]
    package var links: [Link]
    /// Nil from releases up to 0.3.0.
    package var federationLinks: [FederationLink]?
}

package struct CatalogResponse: Decodable {
    package struct Site: Decodable {
        package var site: String
        package var node: String
        package var state: String
        package var stateReason: String?
        package var aliases: [String]?
        /// The sites whose requests start the model.
        package var startsFor: [String]?
        package var retires: String?
        package var successor: String?
        package var policy: String?
        /// Whether access rules limit who may use it.
        package var restricted: Bool?
        var parent: String?
        var withdrawn: [String]?
        var probe: ProbeResults?
        var repository: Fact?
        var revision: Fact?
        var dtype: Fact?
        var engine: Fact?
        var engineVersion: Fact?
    }
    struct Fact: Decodable {
        var value: String?
    }
    package struct Model: Decodable {
        package var id: String
        package var sites: [Site]
    }
    package var models: [Model]
}

package struct HealthResponse: Decodable {
    package struct WrongClock: Decodable {
        var node: String
        package var aheadSeconds: Double
    }
    package struct Node: Decodable {
        package var site: String
        package var node: String
        package var clockAheadSeconds: Double?
        package var stateFreeBytes: UInt64?
        package var heldEntries: Int?
        package var globusQueueSeconds: Double?
        var isolated: Bool?
        var twin: Bool?
        var revoked: String?
        var refusedConnections: Int?
        var modelsBeyondRecord: Int?
        var unofferedModels: Int?
        var firstUnofferedModel: String?
        var modelsWithoutScheduler: Int?
        var firstSchedulerError: String?
        var jobProblems: [NodeHealth.JobProblem]?
        var overdueWaits: [OverdueWait]?
        package var requests: Int?
        var failures: Int?
        package var lastFailure: String?
        var inOutcomes: Bool?
        package var unreachable: Bool?
        package var wrongClocks: [WrongClock]?
        var problem: String?

        package var name: String { "\(site)/\(node)" }
    }
    package var nodes: [Node]
    package var outcomes: [RequestCounts]?
    package var findings: [Finding]?

    package init(nodes: [Node]) { self.nodes = nodes }
}

package struct AnnouncedMaintenance: Decodable, CustomStringConvertible {
    var from: String
    var until: String?

    package var description: String {
        Quoting.cut("maintenance from \(from)" + (until.map { " until \($0)" } ?? ""), scalars: 100)
    }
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
