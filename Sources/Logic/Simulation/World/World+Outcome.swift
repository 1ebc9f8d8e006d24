import Gossip

// Evaluates the expectations at the end of a run.

extension World {
    /// Called once, when the run is over.
    mutating func finish() {
        let sent = nodes.map(\.sent)
        for index in tracker.windows.indices { tracker.windows[index].close(at: now, total: tracker.traffic, sent: sent) }
        measures = scenario.expectations.indices.map { measure($0) }
        guard failure == nil, let failedIndex = measures.firstIndex(where: { !$0.isHeld }) else { return }
        var measured =
            measures[failedIndex].measured.map { "\(rounded($0)) \(measures[failedIndex].unit)" } ?? "it never was"
        if tracker.timed[failedIndex].isConvergence, let difference { measured += "; in the end \(difference)" }
        failure = Failure(
            kind: .expectation(failedIndex), mode: mode(of: failedIndex),
            text: "expected \(measures[failedIndex].text): \(measured)",
            step: lastStep,
            seconds: VirtualTime.seconds(now))
    }

    private func mode(of index: Int) -> Failure.Mode {
        let measure = measures[index]
        let subject = Set(scenario.expectations[index].kind.subject.map { members($0) } ?? [])
        guard nodes.indices.contains(where: { tracker.convergence.isCompared[$0] && !subject.contains($0) }) else {
            return .noObserver
        }
        guard let measured = measure.measured else { return .never }
        guard tracker.timed[index].isTimed else { return .outOfBounds }
        return measured > measure.target ? .late : .notSustained
    }

    var outcome: Outcome {
        Outcome(
            seed: seed, events: handled, virtualSeconds: VirtualTime.seconds(now), failure: failure, figures: figures,
            measures: measures, fingerprint: fingerprint.value)
    }

    private var figures: [Figure] {
        var sum = Traffic()
        for node in nodes { sum += node.sent }
        let nodeSeconds = Double(nodes.count) * max(VirtualTime.seconds(now), 1e-9)
        return [
            Figure(name: "bytes", value: Double(sum.payload) / nodeSeconds, unit: "B/s a node"),
            Figure(name: "handshake bytes", value: Double(sum.handshakes) / nodeSeconds, unit: "B/s a node"),
            Figure(name: "bytes on the wire", value: Double(sum.wire) / nodeSeconds, unit: "B/s a node, estimated"),
            Figure(name: "exchanges", value: Double(sum.exchanges) / nodeSeconds, unit: "/s a node"),
        ]
    }

    // MARK: - One expectation

    private func measure(_ index: Int) -> Measure {
        let kind = scenario.expectations[index].kind
        let text = kind.phrase
        func within(_ target: Double, isHeldAtEnd: Bool = true) -> Measure {
            let timed = tracker.timed[index]
            let seconds = timed.metAt.flatMap { met in timed.startedAt.map { VirtualTime.seconds(met - $0) } }
            return Measure(
                text: text, measured: seconds, target: target, unit: "s",
                isHeld: isHeldAtEnd && seconds.map { $0 <= target } ?? false)
        }
        func atMost(_ measured: Double?, _ target: Double, _ unit: String) -> Measure {
            Measure(
                text: text, measured: measured, target: target, unit: unit, isHeld: measured.map { $0 <= target } ?? false)
        }
        func atLeast(_ measured: Double, _ target: Double, _ unit: String) -> Measure {
            Measure(text: text, measured: measured, target: target, unit: unit, isHeld: measured >= target)
        }
        let window = tracker.windows[index]
        switch kind {
        case .converged(_, let seconds):
            let latest = tracker.convergence.holds ? now : tracker.convergence.convergedAt ?? 0
            return within(seconds, isHeldAtEnd: VirtualTime.seconds(now - latest) <= seconds)
        case .seen(_, _, let seconds), .detected(_, _, _, _, let seconds): return within(seconds)
        case .atEnd(let group, let states): return atMost(Double(exceptions(members(group), states)), 0, "exceptions")
        case .falseDeaths(let maximum, _, _, _):
            return atMost(Double(tracker.falseDeaths[index].count), Double(maximum), "verdicts")
        case .bytesPerSecond(let group, _, _, let maximum):
            let nodes = members(group)
            let bytes = window.seconds.map { Double(window.sum(nodes).counted) / $0 / Double(max(nodes.count, 1)) }
            return atMost(bytes, maximum, "B/s a node")
        case .exchangesPerSecond(let group, _, _, let maximum):
            let nodes = members(group)
            let exchanges = window.seconds.map { Double(window.sum(nodes).exchanges) / $0 / Double(max(nodes.count, 1)) }
            return atMost(exchanges, maximum, "/s a node")
        case .bytesFor(_, _, let maximum): return atMost(window.bytesAboveIdle, maximum, "B")
        case .refused(let cause, let minimum): return atLeast(Double(refusals(cause)), Double(minimum), "records")
        case .greylisted(let group, let share): return atLeast(greylisted(members(group)), share, "of the others")
        case .recordBytes(let maximum): return atMost(Double(tracker.maxRecordBytes), Double(maximum), "B")
        }
    }

    /// Describes how two views that should be equal differ; nil if none do.
    private var difference: String? {
        let isCompared = nodes.indices.filter { tracker.convergence.isCompared[$0] }
        guard let first = isCompared.first else { return "no node was running" }
        func describeView(_ observer: Int, _ origin: Int) -> String {
            let observation = observations[observer, origin]
            let versions = "\(observation.generation).\(observation.identity).\(observation.catalog).\(observation.load)"
            return "\(nodes[observer].id) has \(nodes[origin].id) \(observation.state?.rawValue ?? "not at all") \(versions)"
        }
        let withLoad = tracker.convergence.withLoad
        for other in isCompared.dropFirst() {
            for origin in nodes.indices
            where observations[first, origin].fingerprint(of: origin, withLoad: withLoad)
                != observations[other, origin].fingerprint(of: origin, withLoad: withLoad)
            {
                return "\(describeView(first, origin)), \(describeView(other, origin))"
            }
        }
        let misjudged = nodes.indices.first { observations[first, $0].isAlive != tracker.convergence.isPresent[$0] }
        return misjudged.map { "all agree that \(describeView(first, $0))" }
    }

    /// Counts the cases in which a node outside the group sees a member in an unexpected state.
    private func exceptions(_ group: [Int], _ states: [NodeState]) -> Int {
        let isMember = Set(group)
        var count = 0
        for observer in nodes.indices where tracker.convergence.isCompared[observer] && !isMember.contains(observer) {
            for member in group {
                let state = observations[observer, member].state
                if state.map(states.contains) ?? states.matchesUnknownNode { continue }
                count += 1
            }
        }
        return count
    }

    private func refusals(_ cause: RecordRefusal) -> UInt64 {
        nodes.reduce(0) { $0 + ($1.pastRefusals[cause] ?? 0) + ($1.process?.machine.counters.refusals[cause] ?? 0) }
    }

    /// The smallest share of the others that has a member of the group greylisted.
    private func greylisted(_ group: [Int]) -> Double {
        let isMember = Set(group)
        let others = nodes.indices.filter { tracker.convergence.isCompared[$0] && !isMember.contains($0) }
        guard !others.isEmpty, !group.isEmpty else { return 0 }
        return group.map { member in
            let agreeing = others.filter { nodes[$0].process?.machine.isGreylisted(nodes[member].id) ?? false }
            return Double(agreeing.count) / Double(others.count)
        }.min() ?? 0
    }

    private func rounded(_ value: Double) -> Double { (value * 1000).rounded() / 1000 }
}

// Detects false verdicts against reachable nodes.

extension World {
    /// The time after a node becomes reachable during which verdicts against it are not counted as false. It covers a direct and an indirect
    /// probe.
    static let graceNanoseconds: UInt64 = 10_000_000_000

    mutating func checkVerdict(_ observer: Int, _ origin: Int, from: NodeState?, to: NodeState, _ old: ObservedNode) {
        guard observer != origin, to == .unreachable || to == .dead, from != .unreachable else { return }
        guard nodes[origin].isActive, !nodes[observer].hasLeft, old.generation >= nodes[origin].process?.generation ?? 0
        else {
            return
        }
        let since =
            max(nodes[origin].reachableSince, nodes[observer].reachableSince, connectivityChangedAt) + World.graceNanoseconds
        let suspectAt = from == .suspect ? UInt64(old.suspectAt) * 100_000_000 : now
        guard suspectAt >= since, canReach(observer, origin) else { return }
        for index in tracker.falseDeaths.indices { tracker.falseDeaths[index].verdict(by: observer, about: origin) }
    }

    /// Whether one node can reach another, directly or through a helper.
    private func canReach(_ observer: Int, _ origin: Int) -> Bool {
        if canCommunicate(observer, origin) { return true }
        return nodes.indices.contains { helper in
            helper != observer && helper != origin && nodes[helper].isActive && canCommunicate(observer, helper)
                && canCommunicate(helper, origin)
        }
    }

    /// Whether either node can send requests to the other.
    private func canCommunicate(_ a: Int, _ b: Int) -> Bool {
        (connectivity.canRequest(a, b) || connectivity.canRequest(b, a)) && accepts(a, b) && accepts(b, a)
    }
}
