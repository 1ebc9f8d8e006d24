import Base
import Gossip

/// One run of a scenario. The same scenario and seed give the same run, with a byte-identical trace.
public struct Run: ~Copyable {
    private var world: World

    /// - Parameter trace: called for every event as it happens.
    public init(_ scenario: Scenario, seed: UInt64, trace: ((borrowing TraceLine) -> Void)? = nil) {
        world = World(scenario, seed: seed, trace: trace)
    }

    /// Runs to the end, or to the first violated invariant.
    ///
    /// - Parameter progress: called periodically with the fraction of time elapsed.
    public mutating func run(progress: ((Double) -> Void)? = nil) -> Outcome {
        world.run(progress: progress)
        return world.outcome
    }
}

/// The result of a run.
public struct Outcome: Sendable, Equatable {
    public var seed: UInt64
    /// Events handled.
    public var events: Int
    public var virtualSeconds: Double
    /// The first failure, if any.
    public var failure: Failure?
    public var figures: [Figure]
    /// One for each expectation, in the scenario's order.
    public var measures: [Measure]
    /// A hash of all events in order. Runs with equal fingerprints are identical.
    public var fingerprint: UInt64
}

/// What failed, and when.
public struct Failure: Sendable, Equatable {
    public enum Kind: Sendable, Hashable {
        /// Index of an expectation.
        case expectation(Int)
        /// A dead generation came back.
        case resurrected
        /// A view holds a record, or a node, that was never signed.
        case forged
        case versionDecreased
        case limitExceeded
        /// A message did not survive encoding and decoding.
        case codec
        /// A view changed without a directive that reported it.
        case unreportedChange
        case stalled
    }

    /// How the check failed. A different mode implies a different cause.
    public enum Mode: Sendable, Hashable {
        /// An invariant was violated, or a measurement was out of bounds.
        case outOfBounds
        /// The expectation was met too late.
        case late
        /// The expectation was met in time but did not last.
        case notSustained
        /// The expectation was never met.
        case never
        /// No observer was left to evaluate it.
        case noObserver
    }

    public var kind: Kind
    public var mode = Mode.outOfBounds
    public var text: String
    /// The index of the last step performed, counting those added by chaos; nil if none was.
    public var step: Int?
    /// Virtual time.
    public var seconds: Double
}

/// A named statistic of a run.
public struct Figure: Sendable, Equatable {
    public var name: String
    public var value: Double
    public var unit: String
}

/// What was measured for one expectation.
public struct Measure: Sendable, Equatable {
    /// The expectation in words.
    public var text: String
    /// The measured value; nil if the expectation was never met.
    public var measured: Double?
    public var target: Double
    public var unit: String
    public var isHeld: Bool
}

/// One event in the output of `simulate --trace`.
public struct TraceLine: Sendable {
    enum Event: Sendable {
        case step(Int, Step.Action)
        case start(NodeID, generation: UInt64)
        case request(NodeID, Contact, Message, bytes: Int)
        case answer(NodeID, NodeID, Message, bytes: Int)
        case failure(NodeID, ExchangeID, isTimeout: Bool)
        case change(NodeID, Change)
        case notice(NodeID, Notice)
    }

    let at: UInt64
    let event: Event

    init(at: UInt64, _ event: Event) {
        self.at = at
        self.event = event
    }

    /// The event as a one-line JSON object, identical on every machine.
    public var json: String {
        var fields = ["\"at\":\(VirtualTime.text(at))"]
        func add(_ name: String, _ value: String) { fields.append("\"\(name)\":\"\(jsonEscaped(value))\"") }
        func add(_ name: String, _ value: Int) { fields.append("\"\(name)\":\(value)") }
        switch event {
        case .step(let index, let action):
            add("event", "step")
            add("step", index)
            add("action", "\(action)")
        case .start(let node, let generation):
            add("event", "start")
            add("node", node.description)
            fields.append("\"generation\":\(generation)")
        case .request(let node, let contact, let message, let bytes):
            add("event", "request")
            add("from", node.description)
            add("to", contact.address)
            add("message", message.body.name)
            add("claims", message.claims.count)
            add("bytes", bytes)
        case .answer(let node, let peer, let message, let bytes):
            add("event", "answer")
            add("from", node.description)
            add("to", peer.description)
            add("message", message.body.name)
            add("claims", message.claims.count)
            add("bytes", bytes)
        case .failure(let node, let exchange, let isTimeout):
            add("event", isTimeout ? "timeout" : "reset")
            add("node", node.description)
            fields.append("\"exchange\":\(exchange.value)")
        case .change(let node, let change):
            add("event", "change")
            add("node", node.description)
            add("change", "\(change.phrase)")
        case .notice(let node, let notice):
            add("event", "notice")
            add("node", node.description)
            add("notice", "\(notice)")
        }
        return "{\(fields.joined(separator: ","))}"
    }

}

extension Change {
    fileprivate var phrase: String {
        switch self {
        case .nodeState(let id, let from, let to): "\(id) \(from?.rawValue ?? "new") -> \(to.rawValue)"
        case .record(let id, let kind): "\(id) \(kind)"
        case .forgotten(let id): "\(id) forgotten"
        }
    }
}

extension Message.Body {
    fileprivate var name: String {
        switch self {
        case .summary: "summary"
        case .buckets: "buckets"
        case .digest(_, let entries): "digest of \(entries.count)"
        case .delta(let delta): "delta of \(delta.items.count), wants \(delta.wants.count)"
        case .announce(let entries): "announce of \(entries.count)"
        case .ping: "ping"
        case .probe(let id): "probe of \(id)"
        case .probeResult(let id, let reachable): "\(id) \(reachable ? "answers" : "does not answer")"
        case .ack: "ack"
        }
    }
}
