/// A model whose users have waited clearly longer than they were told, as one node reports it.
package struct OverdueWait: Codable, Sendable, Equatable {
    package static let maxCount = 64
    private static let maxScalars = 300
    private static let numbers = 0...1 << 30

    package var model: String
    /// The site that they wait for.
    package var site: String
    /// What the model does there.
    package var reason: String
    package var requests: Int
    package var waitedSeconds: Int
    /// Nil if they got no estimate.
    package var toldSeconds: Int?
    /// How long ago the wait began.
    package var ageSeconds: Int

    package init(
        model: String, site: String, reason: String, requests: Int, waitedSeconds: Int, toldSeconds: Int?, ageSeconds: Int
    ) {
        self.model = model
        self.site = site
        self.reason = reason
        self.requests = requests
        self.waitedSeconds = waitedSeconds
        self.toldSeconds = toldSeconds
        self.ageSeconds = ageSeconds
    }

    /// The same within limits, because a peer's report may hold anything.
    package var bounded: OverdueWait {
        func bounded(_ number: Int) -> Int { min(max(number, Self.numbers.lowerBound), Self.numbers.upperBound) }
        func cut(_ text: String) -> String { String(text.unicodeScalars.prefix(Self.maxScalars)) }
        return OverdueWait(
            model: cut(model), site: cut(site), reason: cut(reason), requests: bounded(requests),
            waitedSeconds: bounded(waitedSeconds), toldSeconds: toldSeconds.map(bounded), ageSeconds: bounded(ageSeconds))
    }
}

/// The overdue waits that the nodes of a federation report, and which of them are findings.
package struct OverdueWaits {
    private let byModel: [String: [OverdueWait]]

    package init(reports: [OverdueWait]) { byModel = Dictionary(grouping: reports.map(\.bounded), by: \.model) }

    /// The longest wait for a model, with the requests of all nodes; nil if there is no finding.
    ///
    /// - Parameter isOffered: returns whether a site has the model in the catalog. A wait for any other site is over.
    package func finding(about model: String, isOffered: (_ site: String) -> Bool) -> OverdueWait? {
        let reports = byModel[model, default: []].filter { isOffered($0.site) }
        var longest = reports.max { $0.waitedSeconds < $1.waitedSeconds }
        longest?.requests = reports.reduce(0) { $0 + $1.requests }
        return longest
    }
}
