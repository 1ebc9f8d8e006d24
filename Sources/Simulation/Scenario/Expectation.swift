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
    public static let peace = "peace"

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
