/// A flow that is scheduled by a `DeficitRing`.
protocol ScheduledFlow {
    /// Its queued requests.
    var count: Int { get }
    /// Whether the flow has queued work.
    var isWaiting: Bool { get }
}

/// A deficit round robin scheduler, in the variant that lets a turn overdraw its credit and repay it later (surplus round robin: Adiseshu,
/// Parulkar, Varghese 1996; FQ-CoDel, RFC 8290 §4.2, does the same).
///
/// Invariant: the service of any two continuously backlogged flows differs by at most one quantum plus the largest cost. A flow that goes idle in
/// debt stays until the debt is repaid or all flows are idle. Otherwise a flow that sends large requests one at a time would never pay.
struct DeficitRing<Flow: ScheduledFlow> {
    private struct Node {
        var key: UInt64
        var flow: Flow
        var deficit: Int
        var previous: Int
        var next: Int
    }

    let quantum: Int
    private var nodes: [Node] = []
    private var free: [Int] = []
    private var indexByKey: [UInt64: Int] = [:]
    /// Index of the flow whose turn it is, or -1 if the ring is empty.
    private var current = -1

    init(quantum: Int) {
        precondition(quantum > 0, "the quantum must be positive")
        self.quantum = quantum
    }

    /// Number of flows that are backlogged or in debt.
    var count: Int { indexByKey.count }

    func flow(of key: UInt64) -> Flow? { indexByKey[key].map { nodes[$0].flow } }

    /// The flow with the most requests, once the flow of `key` has one more. That flow wins a tie.
    ///
    /// - Returns: nil if it has no request yet.
    func longest(favoring key: UInt64?) -> (flow: Flow, isFavored: Bool)? {
        guard let longest = indexByKey.values.max(by: { nodes[$0].flow.count < nodes[$1].flow.count }) else { return nil }
        let favored = key.flatMap(flow(of:))
        let favoredCount = key == nil ? 0 : (favored?.count ?? 0) + 1
        if nodes[longest].flow.count > favoredCount { return (nodes[longest].flow, false) }
        guard let favored, favored.isWaiting else { return nil }
        return (favored, true)
    }

    mutating func index(of key: UInt64, orInsert flow: @autoclosure () -> Flow) -> Int {
        indexByKey[key] ?? insert(key, flow())
    }

    subscript(index: Int) -> Flow {
        get { nodes[index].flow }
        _modify { yield &nodes[index].flow }
    }

    /// Adds a flow at the end of the round.
    private mutating func insert(_ key: UInt64, _ flow: Flow) -> Int {
        var node = Node(key: key, flow: flow, deficit: quantum, previous: 0, next: 0)
        let index: Int
        if let reused = free.popLast() {
            index = reused
            nodes[index] = node
        } else {
            index = nodes.count
            nodes.append(node)
        }
        if current < 0 {
            node.previous = index
            node.next = index
            current = index
        } else {
            node.previous = nodes[current].previous
            node.next = current
            nodes[node.previous].next = index
            nodes[current].previous = index
        }
        nodes[index] = node
        indexByKey[key] = index
        return index
    }

    /// Returns the flow whose turn it is, or nil if all are idle. Returns the same flow until `charge` is called.
    mutating func turn() -> Int? {
        var visited = 0
        while current >= 0 {
            if nodes[current].deficit > 0 {
                if nodes[current].flow.isWaiting { return current }
                // The flow is idle and has no debt.
                remove(current)
                continue
            }
            nodes[current].deficit += quantum
            current = nodes[current].next
            visited += 1
            // After a round in which no flow could be served, skip all further such rounds in one step.
            if visited >= count {
                skipRounds()
                visited = 0
            }
        }
        return nil
    }

    /// Advances by as many rounds as it takes for a backlogged flow to repay its debt.
    private mutating func skipRounds() {
        var rounds = Int.max
        for index in indexByKey.values where nodes[index].flow.isWaiting {
            let deficit = nodes[index].deficit
            rounds = min(rounds, deficit > 0 ? 0 : -deficit / quantum + 1)
        }
        guard rounds > 0, rounds < Int.max else { return }
        for index in indexByKey.values { nodes[index].deficit += rounds * quantum }
    }

    /// Charges a flow for the work served in its turn.
    mutating func charge(_ index: Int, _ cost: Int) { nodes[index].deficit -= cost }

    /// Removes a flow that went idle, unless it is in debt and there is room to remember that.
    mutating func removeIfNotInDebt(_ index: Int, keeping maximum: Int) {
        precondition(!nodes[index].flow.isWaiting, "cannot settle a flow with queued work")
        if nodes[index].deficit > 0 || count > maximum { remove(index) }
    }

    private mutating func remove(_ index: Int) {
        let node = nodes[index]
        indexByKey[node.key] = nil
        free.append(index)
        if node.next == index {
            current = -1
            return
        }
        nodes[node.previous].next = node.next
        nodes[node.next].previous = node.previous
        if current == index { current = node.next }
    }
}
