import API
import Configuration
import Host
import Routing
import Selection

/// The fields of a node's topology response that the commands use. As in all these response types, unknown fields are ignored.
package struct TopologyResponse: Decodable {
    struct Responder: Decodable {
        var site: String
        var node: String
    }
    package struct Node: Decodable {
        package var node: String
        package var state: String
        var draining: Bool
        var maintenance: AnnouncedMaintenance?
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
    }
    package struct Site: Decodable {
        package var site: String
        package var nodes: [Node]
        package var models: [Model]
    }
    struct Link: Decodable {
        var from: String
        var to: String
        var state: String
        var rttMilliseconds: Double?
        var exchangedSecondsAgo: Double?
    }
    enum CodingKeys: String, CodingKey {
        case federation, at, sites, links
        case responder = "self"
    }
    package var federation: String
    var responder: Responder
    /// The time of the response, by the responding node's clock.
    package var at: String
    package var sites: [Site]
    var links: [Link]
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
        var retires: String?
        var successor: String?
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
        var refusedConnections: Int?
        var modelsBeyondRecord: Int?
        var unofferedModels: Int?
        var firstUnofferedModel: String?
        var modelsWithoutScheduler: Int?
        var firstSchedulerError: String?
        var jobProblems: [NodeHealth.JobProblem]?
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
}

struct AnnouncedMaintenance: Decodable, CustomStringConvertible {
    var from: String
    var until: String?

    var description: String { Quoting.cut("maintenance from \(from)" + (until.map { " until \($0)" } ?? ""), scalars: 100) }
}

struct ModelsResponse: Decodable {
    /// The caller's role. Present only with `all=true`.
    var role: String?
    struct Site: Decodable {
        var site: String
        var state: String
        var maintenance: AnnouncedMaintenance?
    }
    struct Model: Decodable {
        var id: String
        var state: String
        var sites: [Site]
        var capabilities: [String]
        var retires: String?
        var successor: String?
        // The name in the JSON response.
        // swift-format-ignore: AlwaysUseLowerCamelCase
        var context_tokens: Int?
    }
    var data: [Model]
}

struct RouteResponse: Decodable {
    struct Candidate: Decodable {
        var site: String
        var score: Double?
        var state: String
        var ageSeconds: Double?
        var excluded: String?
        var node: String?
        var local: Bool?
        var slots: Int?
        var running: Int?
        var waiting: Int?
        var sentSince: Int?
        var roundTripSeconds: Double?
        var failedSecondsAgo: Double?
        var expectedSeconds: Double?
    }
    var model: String
    var chosen: String?
    var node: String?
    var reason: String?
    var queues: Bool?
    struct Start: Decodable {
        var site: String
        var underWay: Bool
        var etaSeconds: Double?
    }
    var start: Start?
    var scaling: String?
    var candidates: [Candidate]
}

/// Encodes a value as one line of JSON.
package func encode(_ value: some Encodable) throws(CommandFailure) -> String {
    guard let data = JSONCoding.encode(value) else {
        throw CommandFailure(exitCode: 1, message: "cannot encode the value as JSON")
    }
    return String(decoding: data, as: UTF8.self) + "\n"
}

package func decode<Value: Decodable>(_ type: Value.Type, _ body: [UInt8]) throws(CommandFailure) -> Value {
    guard let value = JSONCoding.decode(type, body) else {
        throw CommandFailure(exitCode: 1, message: "cannot parse the node's response: is it a MeshNode of this version?")
    }
    return value
}
