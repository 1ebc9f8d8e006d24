// What nodes publish so that all of them can work out which site adds a server of a model, and which releases one. It names sites, never users.

/// The servers of a model at a node that starts them for other sites too.
public struct ServerReport: Codable, Sendable, Equatable {
    /// The slots of one server. Until one has run, those seen at other sites, or else 0.
    public var slots = 0
    /// The servers that answer and are to stay.
    public var serving = 0
    /// Those, and the ones that are expected on time, less those for which the budget is about to end.
    public var planned = 0
    /// The servers that it keeps whatever the federation needs.
    public var kept = 0
    /// How many more it could start.
    public var room = 0
    /// Whether it has node-hours left for other sites.
    public var hasBudget = false
    /// The servers that it has promised to keep, and until when, in seconds since 1970.
    public var promised = 0
    public var promisedUntil = 0.0
    /// Set while it wants to release a server: it asks the others to stay until then.
    public var asksUntil: Double?
    /// The node-hours that it has spent for other sites alone today (UTC).
    public var lentNodeHours = 0.0

    public init() {}

    private enum CodingKeys: CodingKey {
        case slots, serving, planned, kept, room, hasBudget, promised, promisedUntil, asksUntil, lentNodeHours
    }

    /// Decodes a peer's report.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        func count(_ key: CodingKeys) throws -> Int { Bounds.count(try container.decode(Int.self, forKey: key)) }
        (slots, serving, planned) = (try count(.slots), try count(.serving), try count(.planned))
        (kept, room, promised) = (try count(.kept), try count(.room), try count(.promised))
        hasBudget = try container.decode(Bool.self, forKey: .hasBudget)
        promisedUntil = Bounds.moment(try container.decode(Double.self, forKey: .promisedUntil))
        asksUntil = try container.decodeIfPresent(Double.self, forKey: .asksUntil).map(Bounds.moment)
        lentNodeHours = Bounds.seconds(try container.decode(Double.self, forKey: .lentNodeHours))
    }
}

/// Those requests for one model at one entry node that may run at the same sites.
public struct ModelDemand: Codable, Sendable, Equatable {
    /// The most that count for one model and node.
    public static let maxPerModel = 8

    public var id: String
    /// The sites at which they may run.
    public var sites: [String]
    /// Those of them that would not start a server for these users, although they do for others of their site.
    public var unfunded: [String] = []
    /// The recent mean of the number that run or wait, and its variance.
    public var mean = 0.0
    public var variance = 0.0
    /// Set once servers are lost: the mean that ran without a queue before, if it is more than the slots that are left.
    public var meanBeforeLoss: Double?
    /// The slots that batches need to finish in their windows.
    public var backlog = 0.0
    /// The minute of the latest request, in seconds since 1970.
    public var usedAt = 0.0
    /// Whether the node counts them for entry nodes that publish no demand, and so not for its own users.
    public var isForGuests = false

    public init(id: String, sites: [String]) { (self.id, self.sites) = (id, sites) }

    private enum CodingKeys: CodingKey {
        case id, sites, unfunded, mean, variance, meanBeforeLoss, backlog, usedAt, isForGuests
    }

    /// Decodes a peer's demand.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        func number(_ key: CodingKeys) throws -> Double { Bounds.seconds(try container.decode(Double.self, forKey: key)) }
        func names(_ key: CodingKeys) throws -> [String] {
            Array(try container.decode([String].self, forKey: key).prefix(StartOffer.maxSites))
        }
        (id, sites, unfunded) = (try container.decode(String.self, forKey: .id), try names(.sites), try names(.unfunded))
        (mean, variance, backlog) = (try number(.mean), try number(.variance), try number(.backlog))
        meanBeforeLoss = try container.decodeIfPresent(Double.self, forKey: .meanBeforeLoss).map(Bounds.seconds)
        usedAt = Bounds.moment(try container.decode(Double.self, forKey: .usedAt))
        isForGuests = try container.decode(Bool.self, forKey: .isForGuests)
    }
}

/// An announced time during which a node is drained, in seconds since 1970.
public struct Maintenance: Codable, Sendable, Equatable {
    public var from: UInt64
    /// Nil if it lasts until an operator ends it.
    public var until: UInt64?

    public init(from: UInt64, until: UInt64?) { (self.from, self.until) = (from, until) }

    public func isOver(at seconds: UInt64) -> Bool { seconds >= until ?? .max }
    public func contains(_ seconds: UInt64) -> Bool { seconds >= from && !isOver(at: seconds) }
}
