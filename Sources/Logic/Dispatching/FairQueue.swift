import Selection

/// The waiting requests of a model. Interactive requests go before rows, and each kind is shared fairly between sites, projects and users.
///
/// While both kinds wait, rows get `batchShare` of the tokens, so they never starve. Each interactive request adds credit in proportion to its
/// tokens, and a row goes first once the credit covers it.
package struct FairQueue: Sendable {
    /// Where a request stands, until the queue changes.
    struct Position {
        fileprivate let isRow: Bool
        fileprivate let inFlow: Flow.Position
    }

    private let batchShare: Double
    private var interactive = Flow()
    private var rows = Flow()
    private var credit = 0.0
    package private(set) var lightCount = 0
    private(set) var lightTokens = 0.0
    /// The prompt tokens of the rows.
    private(set) var rowTokens = 0

    init(batchShare: Double) {
        precondition(batchShare >= 0 && batchShare < 1, "batchShare must be in 0..<1")
        self.batchShare = batchShare
    }

    package var count: Int { interactive.count + rows.count }
    package var interactiveCount: Int { interactive.count }
    package var rowCount: Int { rows.count }

    /// What a request is charged.
    static func cost(tokens: Int) -> Double {
        let units = (min(max(tokens, 1), Rules.Order.maxTokens) - 1) / Rules.Order.unitTokens + 1
        return Double(units * Rules.Order.unitTokens)
    }

    mutating func add(_ waiting: Waiting) {
        tally(waiting, 1)
        if waiting.request.lane == .row { rows.add(waiting) } else { interactive.add(waiting) }
    }

    private mutating func tally(_ waiting: borrowing Waiting, _ change: Int) {
        lightTokens += Double(change) * waiting.lightTokens
        if waiting.request.lane == .light { lightCount += change }
        if waiting.request.lane == .row { rowTokens += change * waiting.request.promptTokens }
    }

    /// The first request in fair order for which `body` has a result.
    func first<Result>(_ body: (borrowing Waiting) -> Result?) -> (position: Position, result: Result)? {
        let rowCost = rows.first { Self.cost(tokens: $0.request.totalTokens) }?.result
        let areRowsFirst = credit >= rowCost ?? .infinity
        return first(isRow: areRowsFirst, body) ?? first(isRow: !areRowsFirst, body)
    }

    func first<Result>(isRow: Bool, _ body: (borrowing Waiting) -> Result?) -> (position: Position, result: Result)? {
        guard let found = isRow ? rows.first(body) : interactive.first(body) else { return nil }
        return (Position(isRow: isRow, inFlow: found.position), found.result)
    }

    func position(of ticket: Int, lane: Lane, turn: Turn) -> Position? {
        let found = lane == .row ? rows.position(of: ticket, turn.keys) : interactive.position(of: ticket, turn.keys)
        return found.map { Position(isRow: lane == .row, inFlow: $0) }
    }

    /// - Parameter tokens: what its turn is charged; 0 if it leaves without being served.
    @discardableResult
    mutating func remove(at position: Position, charging tokens: Double = 0) -> Waiting {
        let waiting: Waiting
        if position.isRow {
            waiting = rows.remove(at: position.inFlow, charging: tokens)
            credit = max(credit - tokens, 0)
        } else {
            waiting = interactive.remove(at: position.inFlow, charging: tokens)
            // Rows that cannot be sent for a while must not all go first afterwards.
            credit = min(credit + tokens * batchShare / (1 - batchShare), Double(Rules.Order.maxTokens))
        }
        if rows.count == 0 { credit = 0 }
        tally(waiting, -1)
        return waiting
    }

    /// The request that gives way to a new one in a full queue; nil if that is the new one itself.
    func displaced(by request: borrowing DispatchRequest) -> Position? {
        let isRow = rows.count > interactive.count
        let keys = request.turn.keys
        let found =
            isRow
            ? rows.newestOfLargest(beside: keys, sparesOwn: request.lane == .row)
            : interactive.newestOfLargest(beside: keys, sparesOwn: true)
        return found.map { Position(isRow: isRow, inFlow: $0) }
    }

    mutating func sort(dueAt: (borrowing DispatchRequest) -> Double) {
        if interactive.count > lightCount { interactive.sort(dueAt: dueAt) }
    }

    /// About how many requests would be served before this one if it arrived now.
    package func countAhead(of request: borrowing DispatchRequest) -> Int {
        let keys = request.turn.keys
        return request.lane == .row ? interactive.count + rows.countAhead(keys) : interactive.countAhead(keys)
    }
}
