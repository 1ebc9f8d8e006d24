import Base

/// What a site has served for other sites and received from them: the response of `GET /mesh/usage/sites`.
package struct SiteUsage: Codable, Sendable {
    package enum Direction: String, Codable, Sendable, CaseIterable {
        /// Requests of the other site's users that ran at this site.
        case served
        /// Requests of this site's users that ran at the other site.
        case received
    }

    package struct Row: Codable, Sendable {
        /// In UTC: `2026-12-01`.
        package let day: String
        package let site: String
        package let direction: Direction
        package var requests: Int
        package var failures: Int
        package var inputTokens: Int
        package var outputTokens: Int
        package var cachedTokens: Int

        package init(day: String, site: String, direction: Direction, sum: UsageSum) {
            self.day = day
            self.site = site
            self.direction = direction
            requests = sum.requests
            failures = sum.failures
            inputTokens = sum.inputTokens
            outputTokens = sum.outputTokens
            cachedTokens = sum.cachedTokens
        }

        package var numbers: [Int] { [requests, failures, inputTokens, outputTokens, cachedTokens] }
        package var tokens: Int { inputTokens &+ outputTokens }

        /// Wraps around instead of trapping, because another node may send any number.
        package func adding(_ other: Row) -> Row {
            var sum = self
            sum.requests &+= other.requests
            sum.failures &+= other.failures
            sum.inputTokens &+= other.inputTokens
            sum.outputTokens &+= other.outputTokens
            sum.cachedTokens &+= other.cachedTokens
            return sum
        }
    }

    /// A node of this site.
    package struct Node: Codable, Sendable {
        package let node: String
        /// Why its records are missing from the rows.
        @Omitted package var problem: String?

        package init(node: String, problem: String?) {
            self.node = node
            self.problem = problem
        }
    }

    package let firstDay: String
    package let lastDay: String
    package let nodes: [Node]
    /// One for each day, site and direction, in this order.
    package let rows: [Row]

    /// - Parameter rows: those with the same day, site and direction are added up.
    package init(firstDay: String, lastDay: String, nodes: [Node], rows: [Row]) {
        self.firstDay = firstDay
        self.lastDay = lastDay
        self.nodes = nodes
        let sums = Dictionary(rows.map { ([$0.day, $0.site, $0.direction.rawValue], $0) }) { $0.adding($1) }
        self.rows = sums.sorted { $0.key.lexicographicallyPrecedes($1.key) }.map(\.value)
    }
}
