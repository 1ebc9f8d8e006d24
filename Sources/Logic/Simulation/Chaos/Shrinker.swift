import Gossip

/// Minimizes a failing run by removing steps and nodes as long as it still fails in the same way (delta debugging; Zeller, Hildebrandt 2002). It
/// keeps the nodes that the failed expectation is about, their steps and the marks that it names: without them it would fail only because nothing
/// happened.
public struct Shrinker {
    /// A smaller scenario with the same failure. Its random groups and faults are written out explicitly.
    public struct Shrunk: Sendable {
        public var scenario: Scenario
        public var failure: Failure
        /// Number of runs that shrinking took.
        public var runs: Int
    }

    private let seed: UInt64
    private let maxRuns: Int
    private var best: Scenario
    private var failure: Failure
    /// The expectation that failed; nil if an invariant was violated.
    private let failedExpectation: Expectation.Kind?
    private var runs = 0
    private var progress: ((Int, Int) -> Void)?

    /// - Parameters:
    ///   - failure: the failure of this scenario with this seed.
    ///   - runs: the maximum number of runs, after which the best result so far is returned.
    public init(_ scenario: Scenario, seed: UInt64, failure: Failure, runs: Int = 500) {
        self.seed = seed
        self.maxRuns = runs
        self.failure = failure
        best = scenario.resolved(seed: seed).scenario
        if case .expectation(let index) = failure.kind {
            failedExpectation = best.expectations[index].kind
            best.expectations = [best.expectations[index]]
            self.failure.kind = .expectation(0)
        } else {
            // An invariant fails regardless of the expectations, but a scenario needs at least one.
            failedExpectation = nil
            best.expectations = [Expectation(.converged(after: nil, withinSeconds: best.runSeconds))]
        }
    }

    /// - Parameter progress: called with the number of runs done and of steps remaining.
    public mutating func shrink(progress: ((Int, Int) -> Void)? = nil) -> Shrunk {
        self.progress = progress
        endSoonAfterFailure()
        var before = Int.max
        while size < before, runs < maxRuns {
            before = size
            removeFaults()
            removeRepairs()
            removeNodes()
        }
        best.groups = best.groups.filter { isUsed($0.name) }
        return Shrunk(scenario: best, failure: failure, runs: runs)
    }

    private var size: Int { best.steps.count + best.nodes }

    /// Adopts the candidate if it fails in the same way.
    private mutating func adoptIfSameFailure(_ candidate: Scenario) -> Bool {
        guard runs < maxRuns else { return false }
        runs += 1
        var run = Run(candidate, seed: seed)
        let outcome = run.run()
        progress?(runs, best.steps.count)
        guard let found = outcome.failure, found.kind == failure.kind, found.mode == failure.mode else { return false }
        best = candidate
        failure = found
        return true
    }

    /// Drops everything after a violated invariant. Does not apply to expectations, which are evaluated at the end.
    private mutating func endSoonAfterFailure() {
        if case .expectation = failure.kind { return }
        var candidate = best
        candidate.runSeconds = min(best.runSeconds, failure.seconds + 0.001)
        candidate.steps.removeAll { $0.at > failure.seconds }
        _ = adoptIfSameFailure(candidate)
    }

    // MARK: - Steps

    /// Removes halves, quarters, … of the steps that can go without leaving a fault unrepaired.
    private mutating func removeFaults() {
        var parts = 2
        while runs < maxRuns {
            let removable = best.steps.indices.filter { isRemovable($0) }
            guard !removable.isEmpty else { return }
            parts = min(parts, removable.count)
            let length = (removable.count + parts - 1) / parts
            var hasShrunk = false
            for start in stride(from: 0, to: removable.count, by: length) {
                let removed = Set(removable[start..<min(start + length, removable.count)])
                if adoptIfSameFailure(without(removed)) {
                    hasShrunk = true
                    break
                }
            }
            if hasShrunk {
                parts = max(parts - 1, 2)
            } else if parts >= removable.count {
                return
            } else {
                parts = min(parts * 2, removable.count)
            }
        }
    }

    private func isRemovable(_ index: Int) -> Bool {
        let action = best.steps[index].action
        return !isNeeded(action) && action.undoes(baseline: best.network).isEmpty
    }

    /// Whether removing this step could make the expectation fail trivially.
    private func isNeeded(_ action: Step.Action) -> Bool {
        guard let failedExpectation else { return false }
        if let mark = action.mark, failedExpectation.marks.contains(mark) { return true }
        if case .mark = action { return false }
        if case .refused = failedExpectation { return action.injectedFault == .hostility }
        guard let subject = failedExpectation.subject, subject != "all" else { return false }
        if action.groups.contains(subject) { return true }
        // The scenario may affect the same nodes through another group.
        guard failedExpectation.requiresFault, !best.steps.contains(where: { $0.action.groups.contains(subject) }) else {
            return false
        }
        let touched = members(action)
        return touched.isEmpty || !touched.isDisjoint(with: best.indices(of: subject))
    }

    /// Removes, one at a time, the repairs whose fault is gone or is also repaired later.
    private mutating func removeRepairs() {
        var index = best.steps.count - 1
        while index >= 0, runs < maxRuns {
            if isRedundant(index) { _ = adoptIfSameFailure(without([index])) }
            index -= 1
        }
    }

    private func isRedundant(_ index: Int) -> Bool {
        let action = best.steps[index].action
        let repairs = action.undoes(baseline: best.network)
        guard !repairs.isEmpty, !isNeeded(action) else { return false }
        let faults = best.steps[..<index].filter { step in
            if case .network(let model) = step.action, model != best.network { return repairs.contains(.network) }
            return step.action.injectedFault.map(repairs.contains) ?? false
        }
        if !faults.contains(where: { overlap($0.action, action) }) { return true }
        return best.steps[(index + 1)...].contains { later in
            later.action.undoes(baseline: best.network).isSuperset(of: repairs) && covers(later.action, action)
        }
    }

    private func overlap(_ a: Step.Action, _ b: Step.Action) -> Bool {
        let one = members(a)
        let other = members(b)
        return one.isEmpty || other.isEmpty || !one.isDisjoint(with: other)
    }

    private func covers(_ later: Step.Action, _ action: Step.Action) -> Bool {
        let all = members(later)
        return all.isEmpty || (!members(action).isEmpty && all.isSuperset(of: members(action)))
    }

    /// The nodes that a step affects; empty means all.
    private func members(_ action: Step.Action) -> Set<Int> {
        if action.groups.contains("all") { return [] }
        return Set(action.groups.flatMap { best.indices(of: $0) })
    }

    private func without(_ removed: Set<Int>) -> Scenario {
        var candidate = best
        candidate.steps = best.steps.indices.filter { !removed.contains($0) }.map { best.steps[$0] }
        return candidate
    }

    // MARK: - Nodes

    private mutating func removeNodes() {
        var node = best.nodes - 1
        while node >= 0, best.nodes > 2, runs < maxRuns {
            if canRemove(node) { _ = adoptIfSameFailure(best.without(node: node)) }
            node -= 1
        }
    }

    /// Whether a node can be removed. Groups that the expectation or its steps need must keep a member, and an observer outside the named groups
    /// must remain.
    private func canRemove(_ node: Int) -> Bool {
        guard best.seeds != [node] else { return false }
        let named = failedExpectation?.groups ?? []
        let needed = best.steps.map(\.action).filter(isNeeded).flatMap(\.groups)
        return (named + needed).allSatisfy { best.indices(of: $0) != [node] }
            && named.allSatisfy { Set(0..<best.nodes).subtracting(best.indices(of: $0)) != [node] }
    }

    private func isUsed(_ group: String) -> Bool {
        best.steps.contains { $0.action.groups.contains(group) }
            || best.expectations.contains { $0.kind.groups.contains(group) }
    }
}

extension Step.Action {
    /// The kinds of fault that steps inject and repair. A repair can be dropped with its fault, but not on its own.
    enum FaultKind: Hashable {
        case stopped, paused, slowness, clock, partition, clog, network, disk, hostility
    }

    /// The fault that the step injects.
    var injectedFault: FaultKind? {
        switch self {
        case .crash, .leave: .stopped
        case .pause: .paused
        case .slow(_, let seconds): seconds == nil ? nil : .slowness
        case .clock(_, let offset, let drift): offset == 0 && drift == 0 ? nil : .clock
        case .partition, .cut: .partition
        case .clog(_, let isOn): isOn ? .clog : nil
        case .diskFull(_, let isFull): isFull ? .disk : nil
        case .misbehave(_, let misbehaviour): misbehaviour == nil ? nil : .hostility
        default: nil
        }
    }

    /// The faults that the step repairs.
    func undoes(baseline network: NetworkModel) -> Set<FaultKind> {
        switch self {
        case .start: [.stopped]
        case .resume: [.paused]
        case .slow(_, nil): [.slowness]
        case .clock(_, 0, 0): [.clock]
        case .heal: [.partition, .clog]
        case .clog(_, false): [.clog]
        case .diskFull(_, false): [.disk]
        case .misbehave(_, nil): [.hostility]
        case .network(let model): model == network ? [.network] : []
        default: []
        }
    }

    /// The mark that the step sets.
    var mark: String? {
        switch self {
        case .mark(let name): name
        case .publish(_, _, let mark): mark
        default: nil
        }
    }

    /// The groups that the step affects; empty means all.
    var groups: [String] {
        switch self {
        case .start(let group, _), .crash(let group, _), .leave(let group), .pause(let group), .resume(let group),
            .slow(let group, _), .clock(let group, _, _), .publish(let group, _, _), .storm(let group, _, _),
            .clog(let group, _), .diskFull(let group, _), .damageDisk(let group), .renew(let group, _),
            .trust(let group, _, _), .misbehave(let group, _):
            [group]
        case .partition(let groups): groups
        case .cut(let from, let to): [from, to]
        case .heal, .network, .mark: []
        }
    }
}

// The parts of a scenario that an expectation depends on. Without them it would fail only because nothing happened.

extension Expectation.Kind {
    /// The groups that the expectation names.
    var groups: [String] {
        if case .falseDeaths(_, let outside?, _, _) = self { return [outside] }
        return subject.map { [$0] } ?? []
    }

    /// The group that the expectation is about, if any.
    var subject: String? {
        switch self {
        case .detected(let group, _, _, _, _), .atEnd(let group, _), .bytesPerSecond(let group, _, _, _),
            .greylisted(let group, _), .exchangesPerSecond(let group, _, _, _):
            group
        case .converged, .seen, .bytesFor, .falseDeaths, .refused, .recordBytes: nil
        }
    }

    /// The marks that the expectation names.
    var marks: [String] {
        switch self {
        case .converged(let after, _), .detected(_, _, _, let after, _): [after].compactMap { $0 }
        case .seen(let mark, _, _): [mark]
        case .bytesFor(let from, let to, _): [from, to]
        case .falseDeaths(_, _, let from, let to), .bytesPerSecond(_, let from, let to, _),
            .exchangesPerSecond(_, let from, let to, _):
            [from, to].compactMap { $0 }
        case .atEnd, .refused, .greylisted, .recordBytes: []
        }
    }

    /// Whether the expectation fails unless a fault is injected into its group.
    var requiresFault: Bool {
        switch self {
        case .detected(_, let states, _, _, _), .atEnd(_, let states): !states.contains(.alive)
        case .greylisted: true
        default: false
        }
    }
}

extension NodeGroup {
    fileprivate var indices: [Int] { if case .nodes(let indices) = members { indices } else { [] } }
}

extension Scenario {
    /// The members of a group, if it lists them explicitly.
    func indices(of group: String) -> [Int] { groups.first { $0.name == group }?.indices ?? [] }

    /// The scenario without one node. Later nodes are renumbered, and steps left with no nodes are removed.
    func without(node: Int) -> Scenario {
        var scenario = self
        func moved(_ indices: [Int]) -> [Int] { indices.filter { $0 != node }.map { $0 > node ? $0 - 1 : $0 } }
        scenario.nodes -= 1
        scenario.seeds = moved(seeds)
        var empty: Set<String> = []
        for index in groups.indices {
            let indices = moved(groups[index].indices)
            scenario.groups[index].members = .nodes(indices)
            if indices.isEmpty { empty.insert(groups[index].name) }
        }
        scenario.steps.removeAll { step in
            let groups = step.action.groups
            return !groups.isEmpty && groups.allSatisfy(empty.contains)
        }
        return scenario
    }
}
