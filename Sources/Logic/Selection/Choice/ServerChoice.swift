import Base

/// Chooses among the servers of a pool, by the estimate that also chooses among sites. It performs no I/O.
package struct ServerChoice {
    /// A server that may take the request.
    package struct Option {
        /// Its position in the pool.
        let member: Int
        let work: WorkTracker
        let pacer: Pacer?
        let slots: Int
        /// The requests that have one of its slots, or wait for one.
        let taken: Int
        /// The share of its capacity that is in use.
        let occupancy: Double
        /// Whether it has just failed a request.
        let isAvoided: Bool
        /// Whether its pace admits the request now.
        fileprivate var canBegin = true
        /// Set for a batch row if chat needs the server's time.
        fileprivate var isKeptForChat = false
        /// Set for an interactive request if a batch fills the server, and others are for chat.
        fileprivate var isLeftToRows = false

        package init(
            member: Int, work: WorkTracker, pacer: Pacer?, slots: Int, taken: Int, occupancy: Double, isAvoided: Bool = false
        ) {
            self.member = member
            self.work = work
            self.pacer = pacer
            self.slots = slots
            self.taken = taken
            self.occupancy = occupancy
            self.isAvoided = isAvoided
        }

        fileprivate var isFull: Bool { taken >= slots }
    }

    /// The cost of a full server over an empty one. It decides where nothing else is known.
    private static let occupancySeconds = Choice.Settings().crowdedSeconds
    /// The cost of a server that is left to rows. Only a long cached prompt outweighs it.
    private static let besideRowsSeconds = 3.0
    /// Fewer cached tokens than this are no reason to wait for a server.
    private static let minCacheGainTokens = 256
    /// The longest wait for a slot of one server while another has room.
    private static let maxWaitSeconds = 10.0
    /// New text displaces other text from a cache. At a server that has got all of the recent new text, this multiple of its reading time is
    /// added. So the caches of all servers are used, also by a single client.
    private static let displacementWeight = 2.0

    package let member: Int
    /// Nil if the request has no prompt to compare.
    package let outlook: Outlook?
    /// Set if the server is full, but has so much less to read that the request should wait for up to this time.
    package let waitSeconds: Double?

    /// Returns nil if there is no option.
    ///
    /// - Parameter mayWait: whether the request may wait for a full server that has its prompt cached.
    package init?(among options: [Option], prompt: PromptPrefixes?, answerTokens: Int, mayWait: Bool, now: UInt64) {
        let outlooks = prompt.map { prompt in options.map { Optional($0.work.outlook(for: prompt, now: now)) } } ?? []
        let estimator = prompt.map { WorkEstimator($0, answerTokens: answerTokens, among: outlooks) }
        let estimates = outlooks.compactMap { $0.flatMap { estimator?.estimate($0) } }
        let recentNewTokens = outlooks.reduce(1) { $0 + ($1?.recentNewTokens ?? 0) }
        let displacementWeight = prompt?.prefixes.isEmpty == false ? Self.displacementWeight : 0
        func cachedTokens(_ index: Int) -> Int { estimates.isEmpty ? 0 : estimates[index].cachedTokens }
        let cachedWhereReady = options.indices.lazy.filter { options[$0].canBegin }.map(cachedTokens).max()
        /// A server of a lower tier wins, whatever it costs.
        func tier(_ index: Int) -> Int {
            let option = options[index]
            let isWorthWaiting = cachedWhereReady.map { cachedTokens(index) >= $0 + Self.minCacheGainTokens } ?? true
            let isLate = !option.canBegin && !isWorthWaiting
            return (option.isAvoided ? 8 : 0) + (option.isFull ? 4 : 0) + (option.isKeptForChat ? 2 : 0) + (isLate ? 1 : 0)
        }
        func cost(_ index: Int) -> Double {
            let besideRows = options[index].isLeftToRows ? Self.besideRowsSeconds : 0
            let occupancy = options[index].occupancy * Self.occupancySeconds + besideRows
            guard let estimator, let outlook = outlooks[index] else { return occupancy }
            let estimate = estimates[index]
            let displacement = estimate.newTextSeconds * displacementWeight * outlook.recentNewTokens / recentNewTokens
            let margin = index == estimator.familiar ? estimate.marginSeconds : 0
            return occupancy + estimate.costSeconds + displacement - margin
        }
        guard let ready = options.indices.min(by: { (tier($0), cost($0)) < (tier($1), cost($1)) }) else {
            return nil
        }
        var chosen = ready
        var chosenCost = cost(ready)
        for index in estimates.indices where mayWait && options[index].isFull && !options[index].isAvoided {
            let position = options[index].taken + 1 - options[index].slots
            let wait = estimates[index].serviceSeconds * Double(position) / Double(options[index].slots)
            guard wait < estimates[ready].patienceSeconds, wait + cost(index) < chosenCost else { continue }
            chosen = index
            chosenCost = wait + cost(index)
        }
        member = options[chosen].member
        outlook = outlooks.isEmpty ? nil : outlooks[chosen]
        waitSeconds = chosen == ready ? nil : min(estimates[ready].patienceSeconds, Self.maxWaitSeconds)
    }

    /// Notes which servers can begin a request. While a batch runs, chat keeps to the first few, and so leaves the others to the rows.
    package static func applyPaces(to options: inout [Option], forRow isRow: Bool, now: UInt64) {
        var chatLoad = 0.0
        var hasRows = false
        for index in options.indices {
            options[index].pacer?.pace.withLock { pace in
                options[index].canBegin = pace.roomTokens(forRow: isRow, now: now) > 0
                options[index].isKeptForChat = isRow && pace.hasChat && !options[index].canBegin
                chatLoad += pace.chatLoad(now: now)
                if pace.hasRows { hasRows = true }
            }
        }
        guard !isRow, hasRows else { return }
        let chatServers = max(Int(min(chatLoad, Double(options.count)).rounded(.up)), 1)
        for index in options.indices {
            options[index].isLeftToRows = index >= chatServers
            // A short wait at a server for chat is better than slow tokens beside the rows.
            if index < chatServers { options[index].canBegin = true }
        }
    }
}
