public import Gossip
public import Routing

/// What a node tells the others of how it is.
public struct NodeHealth: Codable, Sendable, Equatable {
    /// Its clock: milliseconds since 1970.
    public var at: UInt64
    /// Room on the disk of its state directory.
    public var stateFreeBytes: UInt64
    /// What waits in memory to be written to its databases.
    public var heldEntries: Int
    /// How long a task given now would wait until it is submitted to Globus Compute, at the slowest endpoint; nil: it has none.
    public var globusQueueSeconds: Double?
    /// It serves its own users by its own models alone; nil: an earlier version, which does not say.
    public var isIsolated: Bool?
    /// Of the last quarter of an hour: requests of people that came to it, those that the mesh failed, and what the last of these was told.
    public var requests: Int?
    public var failures: Int?
    public var lastFailure: String?
    /// The same requests by model and site; nil: an earlier version.
    public var outcomes: [RequestCounts]?
    /// Peers have tried to call it, and none has got through.
    public var isUnreachable: Bool?
    /// Nodes whose clock is too far off for the mesh, with the seconds that it is ahead.
    public var wrongClocks: [String: Double]?

    public init(at: UInt64, stateFreeBytes: UInt64, heldEntries: Int, globusQueueSeconds: Double? = nil) {
        self.at = at
        self.stateFreeBytes = stateFreeBytes
        self.heldEntries = heldEntries
        self.globusQueueSeconds = globusQueueSeconds
    }
}

/// What came of asking one node.
public struct AskedHealth: Sendable, Equatable {
    public var node: NodeID
    public var health: NodeHealth?
    /// How far its clock is ahead of this node's; to half of the time that the answer took.
    public var clockAheadSeconds: Double?
    /// Why it does not tell.
    public var problem: String?

    public init(node: NodeID, health: NodeHealth? = nil, clockAheadSeconds: Double? = nil, problem: String? = nil) {
        self.node = node
        self.health = health
        self.clockAheadSeconds = clockAheadSeconds
        self.problem = problem
    }
}

/// Asks the nodes that are alive how they are, this one among them.
public protocol HealthBook: Sendable {
    func ask() async -> [AskedHealth]
    /// What is wrong according to the answers of these three routes, so that findings and routes cannot disagree.
    func findings(topology: String, catalog: String, health: String, history: [StateChange]) -> [Finding]
}

public enum HealthLimits {
    /// Nodes asked at once.
    public static let nodesAsked = 64
}
