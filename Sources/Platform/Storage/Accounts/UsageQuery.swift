/// A usage query: which requests to sum and how to group them.
public struct UsageQuery: Codable, Sendable, Equatable {
    /// A dimension to group by.
    public enum Part: String, Codable, Sendable, CaseIterable {
        /// The user, the domain of the user name, and the API key used.
        case user, institution, key
        case project, model
        /// The site that ran the request.
        case site
        /// The other node involved: the serving node for requests that arrived here, or the entry node for requests that ran here. This node if
        /// there was no other.
        case peer
        /// In UTC: `2026-12-01`.
        case day

        /// The SQL expression, valid for both `accounts` and `totals`.
        public var expression: String {
            switch self {
            case .site: "substr(server, 1, instr(server, '/') - 1)"
            case .day: "strftime('%Y-%m-%d', day * 86400, 'unixepoch')"
            default: rawValue
            }
        }
    }

    /// The most rows of one result.
    public static let maxRows = 1_000_000

    /// The dimensions to group by; at least one.
    public var by: [Part]
    public var scope: AccountScope
    /// Start of the range (inclusive), in milliseconds since 1970. Where only totals remain, the whole day counts.
    public var since: UInt64 = 0
    /// End of the range (exclusive).
    public var until = UInt64(Int64.max)
    /// Restricts the query to one user. Both name and subject must match, because a name can be reassigned.
    public var owner: ResourceOwner?
    /// Restricts the query to requests that entered at one site and ran at another, by the names that these had then.
    public var isBetweenSites = false
    public var limit = 1000
    /// Number of result rows to skip.
    public var offset = 0

    public init(by: [Part], scope: AccountScope = .entered) {
        self.by = by
        self.scope = scope
    }
}

/// One result row of a usage query.
public struct UsageSum: Codable, Sendable, Equatable {
    /// The value of each dimension, in query order; nil if it has none.
    public var names: [String?]
    public var requests: Int
    public var failures: Int
    public var inputTokens: Int
    public var outputTokens: Int
    public var cachedTokens: Int
    /// Compute node hours, apportioned by response time among all requests for the same model and day. Nil if no scheduler reports them or the
    /// requests did not run here.
    public var nodeHours: Double?

    public init(
        names: [String?], requests: Int, failures: Int, inputTokens: Int, outputTokens: Int, cachedTokens: Int,
        nodeHours: Double? = nil
    ) {
        self.names = names
        self.requests = requests
        self.failures = failures
        self.inputTokens = inputTokens
        self.outputTokens = outputTokens
        self.cachedTokens = cachedTokens
        self.nodeHours = nodeHours
    }

    /// Adds up the rows of several nodes that have the same names. The largest comes first, as in each node's own result.
    public static func adding(_ sums: [UsageSum]) -> [UsageSum] {
        let totals = Dictionary(sums.map { ($0.names, $0) }) { first, second in
            let hours = [first.nodeHours, second.nodeHours].compactMap(\.self)
            return UsageSum(
                names: first.names, requests: first.requests &+ second.requests, failures: first.failures &+ second.failures,
                inputTokens: first.inputTokens &+ second.inputTokens,
                outputTokens: first.outputTokens &+ second.outputTokens,
                cachedTokens: first.cachedTokens &+ second.cachedTokens,
                nodeHours: hours.isEmpty ? nil : hours.reduce(0, +))
        }
        func size(_ sum: UsageSum) -> (Int, Int) { (sum.inputTokens &+ sum.outputTokens, sum.requests) }
        func names(_ sum: UsageSum) -> [String] { sum.names.map { $0 ?? "" } }
        return totals.values.sorted {
            size($0) == size($1) ? names($0).lexicographicallyPrecedes(names($1)) : size($0) > size($1)
        }
    }
}
