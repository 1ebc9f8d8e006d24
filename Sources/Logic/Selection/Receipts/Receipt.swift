import Base
import FoundationEssentials
import Gossip

/// The routing record of one request: the candidates, the selections, and the outcome of each attempt.
///
/// `candidates` shows the state at the first selection. `decision` holds the exact inputs of every selection, so that it can be replayed
/// (`Decision.replay`).
public struct Receipt: Sendable, Equatable {
    public var id: UInt64
    public var requestID: String
    /// Arrival time, in milliseconds since 1970.
    public var at: UInt64
    public var model: String
    public var user: String
    /// The entry node, as `site/node`.
    public var entry: String
    public var site: String?
    public var reason: RouteReason?
    public var tries: Int
    public var bounces: Int
    /// `answered`, `failed: why`, `interrupted: why`, or `clientGone`, which may add that the task keeps running.
    public var outcome: String
    public var candidates: [Seen]
    /// The scope in which a retry with the same `Idempotency-Key` gets this same response. `node` means the entry node. Nil if the request had no
    /// such key.
    public var idempotency: String?
    /// Nil if omitted.
    public var decision: Decision?
    /// Nil in receipts of older versions.
    public var usage: Usage?

    /// What a request took, from its arrival to its end, at all sites together.
    public struct Usage: Sendable, Equatable, Codable {
        public var milliseconds: Int
        public var inputTokens = 0
        public var outputTokens = 0
        /// Whether a server omitted some counts.
        public var estimated = false

        public init(milliseconds: Int) { self.milliseconds = milliseconds }
    }

    /// The first word of an outcome.
    public static func kind(ofOutcome outcome: String) -> String { String(outcome.prefix { $0 != ":" }) }

    /// Keeps only the first word of its outcome, and of those of its attempts.
    package mutating func removeReasons() {
        outcome = Self.kind(ofOutcome: outcome)
        guard var decision else { return }
        for index in decision.steps.indices {
            decision.steps[index].ended = Self.kind(ofOutcome: decision.steps[index].ended)
        }
        self.decision = decision
    }

    /// The first words that an outcome may have.
    public static let outcomes = ["answered", "failed", "interrupted", "clientGone", "retried"]
}

extension Receipt {
    /// A candidate as route selection saw it.
    public struct Seen: Sendable, Equatable {
        public var site: String
        public var node: String
        public var isLocal: Bool
        public var state: ModelState
        public var slots: Int
        public var running: Int
        public var waiting: Int
        /// Requests of this node that were sent there since the report.
        public var sentSince: Int
        /// Estimated free slots. A negative value is the length of the queue.
        public var free: Int
        /// The probability of a free slot, or nil if the candidate was excluded.
        public var score: Double?
        /// Age of the load report, or nil if there was none.
        public var ageSeconds: Double?
        /// Nil if not measured, or for this node itself.
        public var roundTripSeconds: Double?
        /// Time since the last failure, or nil if there was none since the last success.
        public var failedSecondsAgo: Double?
        /// Why it could not serve the request.
        public var excluded: String?
        /// The expected wait there, and its parts. Nil if excluded, or in receipts of older versions.
        public var expectedSeconds: Double?
        public var wait: ExpectedWait?
    }
}

extension Receipt.Seen {
    /// - Parameter excluded: why the candidate is excluded, or nil if it is not.
    init(
        _ candidate: Candidate, _ load: LiveLoad.Sample, for needs: RequestNeeds, excluded: Exclusion?,
        now: UInt64
    ) {
        let wait = excluded == nil ? ExpectedWait(at: candidate, load, for: needs, now: now) : nil
        self.init(
            site: candidate.node.siteName, node: candidate.node.node, isLocal: candidate.isLocal, state: candidate.state,
            slots: load.slots, running: load.running, waiting: load.waiting, sentSince: load.sentSince, free: load.free,
            score: excluded == nil ? load.score(now: now) : nil,
            ageSeconds: load.ageSeconds(now: now).map(Self.rounded),
            roundTripSeconds: candidate.isLocal || load.roundTripSeconds <= 0 ? nil : Self.rounded(load.roundTripSeconds),
            failedSecondsAgo: load.failed == 0 ? nil : Self.rounded(Double(now - min(now, load.failed)) / 1e9),
            excluded: excluded?.description,
            expectedSeconds: wait.map { Self.rounded($0.totalSeconds) }, wait: wait)
    }

    /// Rounds to six decimals for readability.
    private static func rounded(_ number: Double) -> Double { (number * 1e6).rounded() / 1e6 }
}

extension Receipt.Seen: Codable {
    private enum CodingKeys: String, CodingKey {
        case site, node, state, slots, running, waiting, sentSince, free, score, ageSeconds, roundTripSeconds,
            failedSecondsAgo
        case excluded, expectedSeconds, wait
        case isLocal = "local"
    }

    public func encode(to encoder: any Encoder) throws {
        var fields = encoder.container(keyedBy: CodingKeys.self)
        try fields.encode(site, forKey: .site)
        try fields.encode(node, forKey: .node)
        try fields.encode(isLocal, forKey: .isLocal)
        try fields.encode(state, forKey: .state)
        try fields.encode(slots, forKey: .slots)
        try fields.encode(running, forKey: .running)
        try fields.encode(waiting, forKey: .waiting)
        try fields.encode(sentSince, forKey: .sentSince)
        try fields.encode(free, forKey: .free)
        try fields.encode(score, forKey: .score)
        try fields.encode(ageSeconds, forKey: .ageSeconds)
        try fields.encode(roundTripSeconds, forKey: .roundTripSeconds)
        try fields.encode(failedSecondsAgo, forKey: .failedSecondsAgo)
        try fields.encode(excluded, forKey: .excluded)
        try fields.encode(expectedSeconds, forKey: .expectedSeconds)
        try fields.encode(wait, forKey: .wait)
    }
}

// The format of `GET /mesh/receipts`. A key with an unknown value is written as null.

extension Receipt: Codable {
    private enum CodingKeys: String, CodingKey {
        case id, at, model, user, entry, site, reason, tries, bounces, outcome, candidates, idempotency, decision, usage
        case requestID = "requestId"
    }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        let at = try fields.decode(String.self, forKey: .at)
        guard let milliseconds = Timestamp.milliseconds(at) else {
            throw DecodingError.dataCorruptedError(forKey: .at, in: fields, debugDescription: "invalid timestamp: \(at)")
        }
        id = try fields.decode(UInt64.self, forKey: .id)
        requestID = try fields.decode(String.self, forKey: .requestID)
        self.at = milliseconds
        model = try fields.decode(String.self, forKey: .model)
        user = try fields.decode(String.self, forKey: .user)
        entry = try fields.decode(String.self, forKey: .entry)
        site = try fields.decodeIfPresent(String.self, forKey: .site)
        reason = try fields.decodeIfPresent(RouteReason.self, forKey: .reason)
        tries = try fields.decode(Int.self, forKey: .tries)
        bounces = try fields.decode(Int.self, forKey: .bounces)
        outcome = try fields.decode(String.self, forKey: .outcome)
        candidates = try fields.decode([Seen].self, forKey: .candidates)
        idempotency = try fields.decodeIfPresent(String.self, forKey: .idempotency)
        decision = try fields.decodeIfPresent(Decision.self, forKey: .decision)
        usage = try fields.decodeIfPresent(Usage.self, forKey: .usage)
    }

    public func encode(to encoder: any Encoder) throws {
        var fields = encoder.container(keyedBy: CodingKeys.self)
        try fields.encode(id, forKey: .id)
        try fields.encode(requestID, forKey: .requestID)
        try fields.encode(Timestamp.text(milliseconds: at), forKey: .at)
        try fields.encode(model, forKey: .model)
        try fields.encode(user, forKey: .user)
        try fields.encode(entry, forKey: .entry)
        try fields.encode(site, forKey: .site)
        try fields.encode(reason, forKey: .reason)
        try fields.encode(tries, forKey: .tries)
        try fields.encode(bounces, forKey: .bounces)
        try fields.encode(outcome, forKey: .outcome)
        try fields.encode(candidates, forKey: .candidates)
        try fields.encodeIfPresent(idempotency, forKey: .idempotency)
        try fields.encodeIfPresent(decision, forKey: .decision)
        try fields.encodeIfPresent(usage, forKey: .usage)
    }
}

extension Receipt {
    /// The receipt as in `GET /mesh/receipts`, with exact numbers. Nil if JSON cannot represent one of them.
    public var json: String? { Self.json(self) }

    /// - Throws: if the input is not a valid receipt.
    public init(json: some Sequence<UInt8>) throws { self = try JSONDecoder().decode(Receipt.self, from: Data(json)) }

    /// Encodes a value as one line of JSON with sorted keys.
    public static func json(_ value: some Encodable) -> String? {
        JSONCoding.encode(value).map { String(decoding: $0, as: UTF8.self) }
    }
}
