import Gossip

/// Tracks the scenario's expectations incrementally while the simulation runs.
struct ExpectationTracker {
    /// Number of nodes that have not started yet. The mesh cannot converge before they have.
    var unstartedCount: Int

    var convergence: Convergence
    var timed: [TimedExpectation]
    /// For each node, the indices of the timed expectations that watch it.
    private var watched: [[Int]]
    var windows: [Window] = []
    /// Total bytes sent by all nodes that count against traffic targets.
    var traffic: UInt64 = 0
    /// `traffic`, sampled every second.
    private(set) var history: [UInt64] = []
    var falseDeaths: [FalseDeaths] = []
    /// The peak record bytes held by any one node.
    var maxRecordBytes = 0

    init(_ scenario: Scenario, groups: [String: [Int]]) {
        unstartedCount = scenario.nodes
        convergence = Convergence(nodes: scenario.nodes, withLoad: scenario.records.loadEverySeconds == nil)
        timed = scenario.expectations.map { TimedExpectation($0.kind, groups: groups, nodes: scenario.nodes) }
        watched = Array(repeating: [], count: scenario.nodes)
        for (index, expectation) in timed.enumerated() {
            for origin in expectation.members { watched[origin].append(index) }
        }
        windows = scenario.expectations.map { Window($0.kind) }
        falseDeaths = scenario.expectations.map { FalseDeaths($0.kind, groups: groups) }
    }

    /// Handles a named mark, or the start of the run for nil.
    mutating func mark(_ name: String?, at now: UInt64, since lastStep: UInt64, sent: [Traffic]) {
        for index in timed.indices where timed[index].begins(with: name) { timed[index].startedAt = now }
        let idle = idleRate(before: now, since: lastStep)
        for index in windows.indices { windows[index].mark(name, at: now, total: traffic, idle: idle, sent: sent) }
        for index in falseDeaths.indices { falseDeaths[index].mark(name) }
        checkExpectations(at: now)
    }

    /// Registers the records published at a mark, to track which nodes have seen them.
    mutating func publish(_ items: [(origin: Int, kind: RecordKind, version: Version)], mark: String) {
        for index in timed.indices where timed[index].isSeen(mark: mark) {
            for item in items {
                timed[index].add(item)
                if !watched[item.origin].contains(index) { watched[item.origin].append(index) }
            }
        }
    }

    /// Records a change in one observer's view of one node.
    mutating func recordChange(_ observer: Int, _ origin: Int, _ old: ObservedNode, _ new: ObservedNode) {
        convergence.recordChange(observer, origin, old, new)
        for index in watched[origin] { timed[index].recordChange(observer, origin, new) }
    }

    /// Called after all changes from one event at a node have been reported.
    mutating func settle(_ observer: Int, at now: UInt64) {
        convergence.settle(observer, at: now)
        checkExpectations(at: now)
    }

    /// Updates whether a node is present and whether its view is compared.
    mutating func set(_ node: Int, isCompared: Bool, isPresent: Bool, at now: UInt64) {
        convergence.set(node, isCompared: isCompared, isPresent: isPresent, at: now)
        checkExpectations(at: now)
    }

    /// Resets the state of a restarted node.
    mutating func clear(_ observer: Int, at now: UInt64) {
        convergence.clear(observer, at: now)
        for index in timed.indices { timed[index].clear(observer) }
    }

    /// Checks whether any open expectation is now met.
    mutating func checkExpectations(at now: UInt64) {
        for index in timed.indices where timed[index].isOpen {
            let holds =
                timed[index].isConvergence
                ? unstartedCount == 0 && convergence.holds : timed[index].holds(convergence.isCompared)
            if holds { timed[index].metAt = now }
        }
    }

    /// Samples the traffic total. Called every second.
    mutating func sampleTraffic() { history.append(traffic) }

    /// The whole mesh's idle traffic before `now`, in bytes per second; nil if it was not idle for long enough.
    private func idleRate(before now: UInt64, since lastStep: UInt64) -> Double? {
        let last = history.count - 1
        // Use only the second half of the time since the last step, when its effects have settled.
        let first = max((Int(lastStep / 1_000_000_000) + 1 + last) / 2, last - 60)
        guard last - first >= 5 else { return nil }
        return Double(history[last] - history[first]) / Double(last - first)
    }
}

/// An expectation with a deadline: when its clock started and when it was met.
struct TimedExpectation {
    private let kind: Expectation.Kind
    /// The nodes that the expectation is about.
    private(set) var members: [Int] = []
    private let isMember: [Bool]
    /// For each observer, the number of expected items in its view.
    private var observed: [Int]
    private var isObserved: [[Bool]] = []
    private var items: [(origin: Int, kind: RecordKind, version: Version)] = []
    var startedAt: UInt64?
    var metAt: UInt64?

    init(_ kind: Expectation.Kind, groups: [String: [Int]], nodes: Int) {
        self.kind = kind
        var isMember = Array(repeating: false, count: nodes)
        observed = Array(repeating: 0, count: nodes)
        if case .detected(let group, let states, _, _, _) = kind {
            members = groups[group] ?? []
            for member in members { isMember[member] = true }
            let isInitiallyObserved = states.matchesUnknownNode
            isObserved = members.map { _ in Array(repeating: isInitiallyObserved, count: nodes) }
            if isInitiallyObserved { observed = Array(repeating: members.count, count: nodes) }
        }
        self.isMember = isMember
    }

    var isConvergence: Bool { if case .converged = kind { true } else { false } }

    /// Whether the expectation has a deadline.
    var isTimed: Bool {
        switch kind {
        case .converged, .seen, .detected: true
        default: false
        }
    }

    var isOpen: Bool { startedAt != nil && metAt == nil }

    func begins(with mark: String?) -> Bool {
        switch kind {
        case .converged(let after, _): after == mark
        case .detected(_, _, _, let after, _): after == mark
        case .seen(let seen, _, _): seen == mark
        default: false
        }
    }

    func isSeen(mark: String) -> Bool { if case .seen(mark, _, _) = kind { true } else { false } }

    mutating func add(_ item: (origin: Int, kind: RecordKind, version: Version)) {
        items.append(item)
        isObserved.append(Array(repeating: false, count: observed.count))
        // Its origin has it from the start.
        set(items.count - 1, item.origin, true)
    }

    mutating func recordChange(_ observer: Int, _ origin: Int, _ observation: ObservedNode) {
        switch kind {
        case .detected(_, let states, _, _, _):
            guard let index = members.firstIndex(of: origin) else { return }
            let isGone = observation.state == nil && states.matchesUnknownNode
            set(index, observer, isGone || observation.state.map(states.contains) ?? false)
        case .seen:
            for (index, item) in items.enumerated() where item.origin == origin {
                let held = Version(generation: observation.generation, sequence: observation.digest[item.kind])
                set(index, observer, held >= item.version)
            }
        default: break
        }
    }

    mutating func clear(_ observer: Int) {
        var isInitiallyObserved = false
        if case .detected(_, let states, _, _, _) = kind { isInitiallyObserved = states.matchesUnknownNode }
        for index in isObserved.indices { set(index, observer, isInitiallyObserved) }
    }

    func holds(_ isCompared: [Bool]) -> Bool {
        let share: Double
        switch kind {
        case .detected(_, _, let wanted, _, _): share = wanted
        case .seen(_, let wanted, _): share = wanted
        default: return false
        }
        guard !isObserved.isEmpty else { return false }
        var observerCount = 0
        var agreeing = 0
        for observer in isCompared.indices where isCompared[observer] && !isMember[observer] {
            observerCount += 1
            agreeing += observed[observer] == isObserved.count ? 1 : 0
        }
        return observerCount > 0 && Double(agreeing) >= share * Double(observerCount)
    }

    private mutating func set(_ index: Int, _ observer: Int, _ value: Bool) {
        guard isObserved[index][observer] != value else { return }
        isObserved[index][observer] = value
        observed[observer] += value ? 1 : -1
    }
}

extension [NodeState] {
    /// Whether a node that is missing from a view counts as being in one of these states.
    var matchesUnknownNode: Bool { contains(.dead) || contains(.left) }
}

/// Tracks incrementally whether all views are equal and correct, by hashing each view and counting the views per hash.
struct Convergence {
    let withLoad: Bool
    private(set) var isCompared: [Bool]
    /// The nodes that should appear alive: those whose views are compared, plus running nodes whose own views are not compared.
    private(set) var isPresent: [Bool]
    private var presentCount = 0
    /// The hash of each node's view.
    private var observed: [UInt64]
    /// The number of nodes that each node considers alive, including itself.
    private var alive: [Int]
    /// The hash under which each compared view is counted.
    private var counted: [UInt64?]
    private var counts: [UInt64: Int] = [:]
    private(set) var holds = false
    /// The last time at which the views had converged.
    private(set) var convergedAt: UInt64?

    init(nodes: Int, withLoad: Bool) {
        self.withLoad = withLoad
        isCompared = Array(repeating: false, count: nodes)
        isPresent = isCompared
        observed = Array(repeating: 0, count: nodes)
        alive = Array(repeating: 0, count: nodes)
        counted = Array(repeating: nil, count: nodes)
    }

    mutating func recordChange(_ observer: Int, _ origin: Int, _ old: ObservedNode, _ new: ObservedNode) {
        observed[observer] ^=
            old.fingerprint(of: origin, withLoad: withLoad) ^ new.fingerprint(of: origin, withLoad: withLoad)
        alive[observer] += (new.isAlive ? 1 : 0) - (old.isAlive ? 1 : 0)
    }

    mutating func settle(_ observer: Int, at now: UInt64) {
        if isCompared[observer], counted[observer] != observed[observer] {
            count(observer, as: observed[observer])
        }
        evaluate(at: now)
    }

    mutating func set(_ node: Int, isCompared: Bool, isPresent: Bool, at now: UInt64) {
        if self.isPresent[node] != isPresent {
            self.isPresent[node] = isPresent
            presentCount += isPresent ? 1 : -1
        }
        if self.isCompared[node] != isCompared {
            self.isCompared[node] = isCompared
            count(node, as: isCompared ? observed[node] : nil)
        }
        evaluate(at: now)
    }

    mutating func clear(_ observer: Int, at now: UInt64) {
        observed[observer] = 0
        alive[observer] = 0
        settle(observer, at: now)
    }

    private mutating func count(_ node: Int, as hash: UInt64?) {
        if let old = counted[node], let viewCount = counts[old] { counts[old] = viewCount > 1 ? viewCount - 1 : nil }
        if let hash { counts[hash, default: 0] += 1 }
        counted[node] = hash
    }

    /// Equal views are not enough: they must also show every present node as alive.
    private mutating func evaluate(at now: UInt64) {
        let before = holds
        holds = counts.count == 1 && (isCompared.firstIndex(of: true).map { alive[$0] == presentCount } ?? false)
        if holds || before { convergedAt = now }
    }
}

/// The interval between two marks, and the traffic sent in it.
struct Window {
    private let from: String?
    private let to: String?
    private let isUsed: Bool
    private var startedAt: UInt64?
    private var endedAt: UInt64?
    private var start: [Traffic] = []
    private var end: [Traffic] = []
    private var startTotal: UInt64 = 0
    private var endTotal: UInt64 = 0
    /// The whole mesh's idle traffic before the window, in bytes per second; nil if unknown.
    private(set) var idleRate: Double?

    init(_ kind: Expectation.Kind) {
        switch kind {
        case .bytesPerSecond(_, let from, let to, _), .exchangesPerSecond(_, let from, let to, _):
            (self.from, self.to, isUsed) = (from, to, true)
        case .bytesFor(let from, let to, _): (self.from, self.to, isUsed) = (from, to, true)
        default: (from, to, isUsed) = (nil, nil, false)
        }
    }

    /// A nil name marks the start of the run.
    mutating func mark(_ name: String?, at now: UInt64, total: UInt64, idle: Double?, sent: [Traffic]) {
        guard isUsed else { return }
        if name == from, startedAt == nil {
            startedAt = now
            start = sent
            startTotal = total
            idleRate = idle
        }
        if let name, name == to { close(at: now, total: total, sent: sent) }
    }

    mutating func close(at now: UInt64, total: UInt64, sent: [Traffic]) {
        guard isUsed, endedAt == nil else { return }
        endedAt = now
        end = sent
        endTotal = total
    }

    var seconds: Double? {
        guard let startedAt, let endedAt, endedAt > startedAt else { return nil }
        return VirtualTime.seconds(endedAt - startedAt)
    }

    /// The total that these nodes sent in the window.
    func sum(_ nodes: [Int]) -> Traffic {
        var sum = Traffic()
        for node in nodes where node < start.count && node < end.count { sum += end[node] - start[node] }
        return sum
    }

    /// Total bytes sent above the idle rate; nil if that is unknown.
    var bytesAboveIdle: Double? {
        guard let seconds, let idleRate else { return nil }
        return Double(endTotal - startTotal) - idleRate * seconds
    }
}

/// Counts the false verdicts, against nodes that were reachable, for one expectation.
struct FalseDeaths {
    private let from: String?
    private let to: String?
    private let outside: Set<Int>
    private var isCounting = false
    private(set) var count = 0

    init(_ kind: Expectation.Kind, groups: [String: [Int]]) {
        guard case .falseDeaths(_, let outside, let from, let to) = kind else {
            (from, to, self.outside) = (nil, nil, [])
            return
        }
        (self.from, self.to) = (from, to)
        self.outside = Set(outside.flatMap { groups[$0] } ?? [])
    }

    mutating func mark(_ name: String?) {
        if name == from { isCounting = true }
        if let name, name == to { isCounting = false }
    }

    mutating func verdict(by observer: Int, about origin: Int) {
        guard isCounting, !outside.contains(observer), !outside.contains(origin) else { return }
        count += 1
    }
}
