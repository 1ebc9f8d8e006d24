/// The requests that a server has from other clients than this node.
package struct OutsideLoad: Sendable, Equatable {
    package private(set) var running = 0
    package private(set) var waiting = 0
    /// What the last poll showed beyond this node's requests.
    private var lastExcess = 0

    /// Requests begin and end while a poll is on its way. So an excess counts only as far as two polls in a row show it.
    ///
    /// - Parameter ownRequests: those that this node has there. If nil, all count as its own.
    mutating func observe(_ report: ServerMetrics?, ownRequests: Int?) {
        let reported = report.map { $0.running + $0.waiting } ?? 0
        let excess = max(reported - (ownRequests ?? reported), 0)
        let lasting = min(excess, lastExcess)
        lastExcess = excess
        waiting = min(report?.waiting ?? 0, lasting)
        running = lasting - waiting
    }

    mutating func add(_ other: OutsideLoad) {
        running += other.running
        waiting += other.waiting
    }
}
