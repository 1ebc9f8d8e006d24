import Base
public import Gossip
public import Routing

/// What requests took, by model and site, out of their accounts: all workers fill it as requests end.
///
/// Only models of the catalog have accounts, but other sites name those: beyond a limit they are counted as `other`.
public final class ModelMetrics: Sendable {
    /// Whose requests are counted together.
    struct Name: Hashable {
        var model: String
        /// The site that answered or failed, or `none`.
        var site: String

        static let other = Name(model: "other", site: "other")
    }

    /// Of one name.
    final class Meter: Sendable {
        let outcomes = RequestRecord.Outcome.allCases.map { _ in SharedCounter() }
        let inputTokens = Histogram(bounds: HistogramBounds.tokens)
        let outputTokens = Histogram(bounds: HistogramBounds.tokens)
        let cachedTokens = SharedCounter()
        let firstToken = Histogram(bounds: HistogramBounds.waits, unit: 1e-3)
        let duration = Histogram(bounds: HistogramBounds.requests, unit: 1e-3)
        /// Microseconds.
        let tokenTime = Histogram(bounds: HistogramBounds.tokenTimes, unit: 1e-6)
    }

    static let namesAllowed = 200

    private let me: NodeID
    private let entered = Locked<[Name: Meter]>([:])
    private let served = Locked<[Name: Meter]>([:])

    public init(me: NodeID) { self.me = me }

    /// Counts requests that are over.
    public func take(_ records: [RequestRecord]) {
        var (lastEntered, lastServed) = (LastMeter(), LastMeter())
        for record in records {
            if record.entry == me {
                let site = record.server?.siteName ?? record.failedSite ?? "none"
                lastEntered.meter(entered, Name(model: record.model, site: site)).add(record)
            }
            if record.server == me { lastServed.meter(served, Name(model: record.model, site: me.site)).add(record) }
        }
    }

    /// Neighbouring requests mostly have the same name, and comparing it is cheaper than hashing it.
    private struct LastMeter {
        private var name = Name.other
        private var last: Meter?

        mutating func meter(_ table: borrowing Locked<[Name: Meter]>, _ name: Name) -> Meter {
            if let last, name == self.name { return last }
            let meter = ModelMetrics.meter(table, name)
            (self.name, last) = (name, meter)
            return meter
        }
    }

    private static func meter(_ table: borrowing Locked<[Name: Meter]>, _ name: Name) -> Meter {
        table.withLock { meters in
            if let meter = meters[name] { return meter }
            let place = meters.count < namesAllowed ? name : .other
            if let meter = meters[place] { return meter }
            let meter = Meter()
            meters[place] = meter
            return meter
        }
    }

    /// Of requests that came to this node; and of those that ran here.
    var all: (entered: [(Name, Meter)], served: [(Name, Meter)]) {
        func sorted(_ meters: [Name: Meter]) -> [(Name, Meter)] {
            meters.sorted { ($0.key.model, $0.key.site) < ($1.key.model, $1.key.site) }.map { ($0.key, $0.value) }
        }
        return (sorted(entered.withLock { $0 }), sorted(served.withLock { $0 }))
    }
}

extension ModelMetrics.Meter {
    fileprivate func add(_ account: RequestRecord) {
        let tokens = account.tokens
        // A site that only went on with an answer was given no prompt of the user's, and its first token was not the first.
        if !account.isContinuation {
            inputTokens.add(tokens.input)
            if let first = account.firstTokenMilliseconds { firstToken.add(first) }
        }
        outputTokens.add(tokens.output)
        cachedTokens.add(tokens.cached)
        guard !account.wentOn else { return }
        outcomes[RequestRecord.Outcome.allCases.firstIndex(of: account.outcome) ?? 0].add()
        guard account.server != nil else { return }
        duration.add(account.milliseconds)
        if let first = account.firstTokenMilliseconds, tokens.output > 1 {
            tokenTime.add((account.milliseconds - first) * 1000 / (tokens.output - 1))
        }
    }
}
