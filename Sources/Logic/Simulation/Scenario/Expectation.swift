import Gossip

/// A condition that must hold for the run to pass. Times are virtual. A `mark` names the time of a step; nil means the start.
public struct Expectation: Sendable, Equatable {
    public var kind: Kind

    public init(_ kind: Kind) { self.kind = kind }

    public enum Kind: Sendable, Equatable {
        /// All running nodes that have not left have equal views within the time limit, and again at the end.
        case converged(after: String?, withinSeconds: Double)
        /// What was published at `mark` is held by this share of the running nodes.
        case seen(mark: String, share: Double, withinSeconds: Double)
        /// This share of the running nodes sees the group's members in one of the states.
        case detected(group: String, states: [NodeState], share: Double, after: String?, withinSeconds: Double)
        /// At the end, all running nodes outside the group see its members in one of the states.
        case atEnd(group: String, states: [NodeState])
        /// Limits the verdicts (unreachable or dead) against running, reachable nodes, ignoring the group `outside` if given.
        case falseDeaths(atMost: Int, outside: String?, from: String?, to: String?)
        /// Limits the TLS payload and handshake bytes per node per second, averaged over the group.
        case bytesPerSecond(group: String, from: String?, to: String?, atMost: Double)
        /// Limits the total TLS payload sent between the marks, excluding handshakes and the idle traffic measured beforehand.
        case bytesFor(from: String, to: String, atMost: Double)
        case refused(cause: RecordRefusal, atLeast: Int)
        /// This share of the other nodes has greylisted each member of the group.
        case greylisted(group: String, share: Double)
        /// Limits the exchanges begun per node per second, averaged over the group.
        case exchangesPerSecond(group: String, from: String?, to: String?, atMost: Double)
        /// Limits the bytes of signed records that any node holds at any time.
        case recordBytes(atMost: Int)
    }
}

/// Random faults derived from the seed. They are expanded into steps before the run, so that a failing seed can be shrunk.
public struct ChaosModel: Sendable, Equatable {
    /// The name of the mark at which all faults have been repaired.
    public static let recoveryMark = "peace"

    /// The interval in which faults are injected. All are repaired at its end.
    public var fromSeconds: Double
    public var toSeconds: Double
    /// Number of faults in that interval.
    public var count: Int

    public init(fromSeconds: Double, toSeconds: Double, count: Int) {
        self.fromSeconds = fromSeconds
        self.toSeconds = toSeconds
        self.count = count
    }
}

extension Expectation.Kind {
    /// A description that completes the sentence "expected …".
    var phrase: String {
        switch self {
        case .converged(let after, let seconds): "all views equal within \(seconds) s\(since(after))"
        case .seen(let mark, let share, let seconds): "`\(mark)` seen by \(percent(share)) within \(seconds) s"
        case .detected(let group, let states, let share, let after, let seconds):
            "`\(group)` held \(list(states)) by \(percent(share)) within \(seconds) s\(since(after))"
        case .atEnd(let group, let states): "`\(group)` held \(list(states)) by all at the end"
        case .falseDeaths(let maximum, let outside, let from, let to):
            "at most \(maximum) false deaths\(outside.map { " outside `\($0)`" } ?? "")\(span(from, to))"
        case .bytesPerSecond(let group, let from, let to, let maximum):
            "at most \(maximum) B/s sent by a node of `\(group)`\(span(from, to))"
        case .bytesFor(let from, let to, let maximum): "at most \(maximum) B sent for what happened\(span(from, to))"
        case .refused(let cause, let minimum): "at least \(minimum) records refused as \(cause.rawValue)"
        case .greylisted(let group, let share): "`\(group)` greylisted by \(percent(share)) of the others"
        case .exchangesPerSecond(let group, let from, let to, let maximum):
            "at most \(maximum) exchanges a second begun by a node of `\(group)`\(span(from, to))"
        case .recordBytes(let maximum): "at most \(maximum) B of records held by any node"
        }
    }

    private func since(_ mark: String?) -> String { mark.map { " of `\($0)`" } ?? "" }

    private func span(_ from: String?, _ to: String?) -> String {
        switch (from, to) {
        case (nil, nil): ""
        case (let from?, nil): " after `\(from)`"
        case (nil, let to?): " before `\(to)`"
        case (let from?, let to?): " between `\(from)` and `\(to)`"
        }
    }

    private func list(_ states: [NodeState]) -> String { states.map(\.rawValue).joined(separator: " or ") }

    private func percent(_ share: Double) -> String {
        share >= 1 ? "all" : "\((share * 1000).rounded() / 10) %"
    }
}
