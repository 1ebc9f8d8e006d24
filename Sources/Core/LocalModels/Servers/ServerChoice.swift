import Selection

/// Chooses among the servers of a pool, by the estimate that also chooses among sites. It performs no I/O.
struct ServerChoice {
    /// A server that may take the request.
    struct Option {
        /// Its position in the pool.
        let member: Int
        let work: WorkTracker
        let slots: Int
        /// The requests that have one of its slots, or wait for one.
        let taken: Int
        /// The share of its capacity that is in use.
        let occupancy: Double
        /// Whether it has just failed a request.
        let isAvoided: Bool
        /// Whether its pace admits the request now.
        var canBegin = true
        /// Set for a batch row if chat needs the server's time.
        var isKeptForChat = false
        /// Set for an interactive request if a batch fills the server, and others are for chat.
        var isLeftToRows = false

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

    let member: Int
    /// Nil if the request has no prompt to compare.
    let outlook: Outlook?
    /// Set if the server is full, but has so much less to read that the request should wait for up to this time.
    let waitSeconds: Double?

    /// Returns nil if there is no option.
    init?(among options: [Option], for request: ServerPool.Request, now: UInt64) {
        let outlooks =
            request.prompt.map { prompt in options.map { Optional($0.work.outlook(for: prompt, now: now)) } } ?? []
        let estimator = request.prompt.map { WorkEstimator($0, answerTokens: request.answerTokens, among: outlooks) }
        let estimates = outlooks.compactMap { $0.flatMap { estimator?.estimate($0) } }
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
            guard let estimator else { return occupancy }
            return occupancy + estimates[index].costSeconds
                - (index == estimator.familiar ? estimates[index].marginSeconds : 0)
        }
        guard let ready = options.indices.min(by: { (tier($0), cost($0)) < (tier($1), cost($1)) }) else {
            return nil
        }
        var chosen = ready
        var chosenCost = cost(ready)
        for index in estimates.indices where request.mayWait && options[index].isFull && !options[index].isAvoided {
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
}
