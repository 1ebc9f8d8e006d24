import Base
import Gossip

/// The routing history of one request. It is recorded in reusable storage, so that a request whose receipt nobody reads does not allocate.
/// `receipt(_:)` builds the full receipt.
public struct ReceiptTrail: Sendable {
    /// One selection and its outcome.
    public struct Mark: Sendable {
        public internal(set) var now: UInt64
        var random: UInt64
        /// The needs at that time. Blocks can be set and lifted while a request is in flight.
        var needs: RequestNeeds
        /// Which candidate list was used, and where its load samples start in `samples`.
        public internal(set) var listIndex: Int
        var firstSample: Int
        public internal(set) var picked: AttemptPlan.Step?
        /// The value of `AttemptPlan.unreached` at that time.
        var unreached = 0
        public internal(set) var direct: NodeID?
        public internal(set) var ended: End?
        public internal(set) var endedAt: UInt64 = 0
        /// Whether this attempt hedged the previous one.
        public internal(set) var isHedge = false
        var queued: Bool { picked?.queues == true }
    }

    /// The outcome of an attempt. No response content is stored, because it is the user's.
    public enum End: Sendable {
        case answered, refused, clientGone
        /// A concurrent attempt got its first byte sooner.
        case outrun
        /// It left its queue, because another site had become free.
        case moved
        case failed(String)
        case interrupted(String)

        public var text: String {
            switch self {
            case .answered: "answered"
            case .refused: "refused"
            case .clientGone: "clientGone"
            case .outrun: "outrun"
            case .moved: "moved"
            case .failed(let reason): "failed: \(reason)"
            case .interrupted(let reason): "interrupted: \(reason)"
            }
        }
    }

    /// How the whole request has ended.
    public enum Outcome: Sendable, Equatable {
        case pending, answered
        case clientGone(taskKeepsRunning: Bool)
        /// It has failed, and this node sends it again or to another model.
        case retried(String)
        case failed(String)
        case interrupted(String)

        /// The value of `Receipt.outcome`.
        public var text: String {
            switch self {
            case .pending: ""
            case .answered: "answered"
            case .clientGone(taskKeepsRunning: false): "clientGone"
            case .clientGone(taskKeepsRunning: true): "clientGone: the Globus task keeps running at the endpoint"
            case .retried(let reason): "retried: \(reason)"
            case .failed(let reason): "failed: \(reason)"
            case .interrupted(let reason): "interrupted: \(reason)"
            }
        }
    }

    /// Maximum number of selections recorded per request. It exceeds what one attempt plan can make.
    static let maxMarks = 32

    public internal(set) var id: UInt64 = 0
    var request = RequestID.empty
    public var requestID: String { request.description }
    /// Arrival time in nanoseconds since 1970, and in monotonic nanoseconds.
    public internal(set) var at: UInt64 = 0
    public internal(set) var startedAt: UInt64 = 0
    public internal(set) var model = ""
    public internal(set) var user = ""
    public internal(set) var entry = noNode
    var needs = RequestNeeds(model: "")
    var candidates: [Candidate] = []
    /// Later candidate lists, from a changed view or for continuing a broken response.
    var laterCandidates: [[Candidate]] = []
    private var hasStarted = false
    var limits = AttemptPlan.Limits()
    /// The same fields as in `Receipt`.
    public var site: String?
    public var reason: RouteReason?
    public var tries = 0
    public var bounces = 0
    public var outcome = Outcome.pending
    public var usage: Receipt.Usage?
    public var isShared = false
    public internal(set) var marks: ContiguousArray<Mark> = []
    /// One load sample per candidate for each mark.
    var samples: ContiguousArray<LiveLoad.Sample> = []
    /// The size that counts against the ring's byte limit.
    var bytes = 0

    public init() {}

    /// Starts the trail of a request. A second call continues it with new candidates.
    ///
    /// - Parameters:
    ///   - at: nanoseconds since 1970.
    ///   - now: monotonic nanoseconds.
    package mutating func begin(
        requestID: RequestID, user: String, entry: NodeID, needs: consuming RequestNeeds, candidates: [Candidate],
        at: UInt64,
        now: UInt64
    ) {
        guard !hasStarted else { return startPlan(among: candidates) }
        hasStarted = true
        request = requestID
        self.at = at
        startedAt = now
        model = needs.model
        self.user = user
        self.entry = entry
        self.needs = needs
        self.candidates = candidates
    }

    /// Starts a new attempt plan with other candidates.
    public mutating func startPlan(among candidates: [Candidate]) { laterCandidates.append(candidates) }

    /// The node that a selection's attempt went to, or nil if nothing was left to try.
    public func node(of mark: Mark) -> NodeID? {
        mark.direct ?? mark.picked.map { candidateList(mark.listIndex)[$0.index].node }
    }

    /// The candidates of one attempt plan of the request; the first has index 0.
    public func candidateList(_ listIndex: Int) -> [Candidate] {
        listIndex == 0 ? candidates : laterCandidates[listIndex - 1]
    }

    /// Resets the trail but keeps its storage. This runs for every request, so it writes only what a request has changed.
    package mutating func clear() {
        guard hasStarted || id != 0 else { return }
        hasStarted = false
        id = 0
        request = .empty
        at = 0
        startedAt = 0
        model = ""
        user = ""
        entry = Self.noNode
        needs = Self.noNeeds
        candidates = []
        if !laterCandidates.isEmpty { laterCandidates = [] }
        limits = AttemptPlan.Limits()
        site = nil
        reason = nil
        tries = 0
        bounces = 0
        outcome = .pending
        usage = nil
        isShared = false
        marks.removeFew()
        samples.removeFew()
        bytes = 0
    }

    private static let noNeeds = RequestNeeds(model: "")
    private static let noNode = NodeID(site: "", node: "")

    /// Takes the next step of an attempt plan and records all its inputs.
    ///
    /// Other workers' requests change the loads at any moment. The selection sees only the recorded samples, so that a replay gives the same
    /// result.
    ///
    /// - Parameter home: what the prompt would meet at the local model, as its dispatcher counts it.
    package mutating func next(
        _ attemptPlan: inout AttemptPlan, _ choice: Choice, for needs: consuming RequestNeeds, prompt: PromptPrefixes? = nil,
        home: Outlook? = nil, now: UInt64, random: inout SplitMix64
    ) -> AttemptPlan.Step? {
        let before = random.state
        let listIndex = laterCandidates.count
        let candidates = candidateList(listIndex)
        limits = attemptPlan.limits
        let isRecorded = marks.count < Self.maxMarks
        let first = samples.count
        candidates.appendLoads(to: &samples)
        if let prompt { choice.addOutlooks(of: prompt, at: candidates, home: home, for: &needs, &samples, now: now) }
        let picked = attemptPlan.next(
            choice, candidates, samples.span.extracting(first..<samples.count), for: needs, now: now, random: &random)
        if isRecorded {
            marks.append(
                Mark(
                    now: now, random: before, needs: needs, listIndex: listIndex, firstSample: first, picked: picked,
                    unreached: attemptPlan.unreached))
        } else {
            samples.removeLast(samples.count - first)
        }
        return picked
    }

    /// What the latest selection expects of its pick. Nil if it had no prompt to compare.
    package func expectation() -> (outlook: Outlook, wait: ExpectedWait)? {
        guard marks.count < Self.maxMarks, let mark = marks.last, let index = mark.picked?.index else { return nil }
        let load = samples[mark.firstSample + index]
        let candidate = candidateList(mark.listIndex)[index]
        return load.outlook.map { ($0, ExpectedWait(at: candidate, load, for: mark.needs, now: mark.now)) }
    }

    /// Records the outcome of the latest attempt.
    public mutating func ended(_ end: End, now: UInt64) {
        guard !marks.isEmpty, marks[marks.count - 1].ended == nil else { return }
        marks[marks.count - 1].ended = end
        marks[marks.count - 1].endedAt = now
    }

    /// Records that no candidate was left and a site's endpoint is used directly.
    public mutating func recordDirectAttempt(to node: NodeID) {
        guard !marks.isEmpty else { return }
        marks[marks.count - 1].direct = node
    }

    /// Whether the receipt is worth keeping: the request failed, broke, was continued, was hedged, was rejected more than once, or had a failed
    /// attempt.
    var isNoteworthy: Bool {
        if case .failed = outcome { return true }
        if bounces > 1 || reason == .continued || wasInterrupted { return true }
        return marks.indices.contains { if case .failed? = marks[$0].ended { true } else { marks[$0].isHedge } }
    }

    /// Whether the response broke after its first byte.
    public var wasInterrupted: Bool { if case .interrupted = outcome { true } else { false } }
}

extension ReceiptTrail {
    /// Builds the receipt.
    ///
    /// - Parameters:
    ///   - choice: the route selector that was used.
    ///   - whole: whether to include the exact inputs of every selection.
    public func receipt(_ choice: Choice, whole: Bool = true) -> Receipt {
        Receipt(
            id: id, requestID: requestID, at: at / 1_000_000, model: model, user: user, entry: "\(entry)", site: site,
            reason: reason, tries: tries, bounces: bounces, outcome: outcome.text, candidates: candidateSnapshots(choice),
            idempotency: isShared ? "node" : nil, decision: whole ? decision(choice) : nil, usage: usage)
    }

    /// The distinct sites that were tried.
    public var triedSites: [String] {
        var sites: [String] = []
        for mark in marks {
            if let site = node(of: mark)?.siteName, !sites.contains(site) { sites.append(site) }
        }
        return sites
    }

    /// The candidates at the first selection, or in their current state if there was none.
    public func candidateSnapshots(_ choice: Choice) -> [Receipt.Seen] {
        guard let mark = marks.first else {
            return candidates.map { candidate in
                let load = candidate.load.sample()
                let rule = choice.exclusion(of: candidate, for: needs)
                return Receipt.Seen(candidate, load, for: needs, excluded: rule, now: startedAt)
            }
        }
        let rules = rules(0, choice)
        let skipReasons = skipReasons(0, rules, choice)
        let candidates = candidateList(mark.listIndex)
        return candidates.indices.map { index in
            Receipt.Seen(
                candidates[index], samples[mark.firstSample + index], for: mark.needs,
                excluded: rules[index] ?? skipReasons[index],
                now: mark.now)
        }
    }

    /// The hard constraints that excluded candidates at a selection. Their inputs have not changed since.
    private func rules(_ number: Int, _ choice: Choice) -> [Exclusion?] {
        candidateList(marks[number].listIndex).map { choice.exclusion(of: $0, for: marks[number].needs) }
    }

    /// Why eligible candidates were skipped at a selection. All nil if the pick was itself such a candidate.
    private func skipReasons(_ number: Int, _ rules: [Exclusion?], _ choice: Choice) -> [Exclusion?] {
        let mark = marks[number]
        let reasons = rules.indices.map { index in
            rules[index] == nil
                ? choice.skipReason(samples[mark.firstSample + index], mark.needs, now: mark.now) : nil
        }
        let taken = mark.picked.flatMap { reasons[$0.index] }
        return taken == nil ? reasons : Array(repeating: nil, count: rules.count)
    }

    private func decision(_ choice: Choice) -> Decision {
        let request = Decision.Request(marks.first?.needs ?? needs)
        return Decision(
            version: Decision.currentVersion, request: request, limits: limits,
            places: places(marks.first?.listIndex ?? 0), steps: marks.indices.map { step($0, request, choice) })
    }

    private func step(_ number: Int, _ request: Decision.Request, _ choice: Choice) -> Decision.Step {
        let mark = marks[number]
        let rules = rules(number, choice)
        let skipReasons = skipReasons(number, rules, choice)
        let stepRequest = Decision.Request(mark.needs)
        let isNew = number > 0 && mark.listIndex != marks[number - 1].listIndex
        return Decision.Step(
            afterSeconds: Self.seconds(mark.now, since: startedAt), now: mark.now, random: mark.random,
            request: stepRequest == request ? nil : stepRequest, places: isNew ? places(mark.listIndex) : nil,
            loads: rules.indices.map { rules[$0] == nil ? samples[mark.firstSample + $0] : nil },
            excluded: rules.indices.map { (rules[$0] ?? skipReasons[$0])?.description },
            picked: mark.picked, direct: mark.direct?.description, ended: mark.ended?.text ?? "",
            tookSeconds: mark.ended == nil ? 0 : Self.seconds(mark.endedAt, since: mark.now),
            consequence: isHedged(number) ? .failed : mark.consequence,
            hedge: mark.isHedge ? true : nil, unreached: mark.unreached > 0 ? UInt8(mark.unreached) : nil)
    }

    private func places(_ listIndex: Int) -> [Decision.Place] {
        candidateList(listIndex).map {
            Decision.Place(site: $0.node.site, node: $0.node.node, federation: $0.node.federation, isLocal: $0.isLocal)
        }
    }

    private static func seconds(_ now: UInt64, since before: UInt64) -> Double {
        (Double(now - min(now, before)) / 1e3).rounded() / 1e6
    }
}

extension ReceiptTrail.Mark {
    /// How `Router.tryCandidates` proceeds after this attempt.
    var consequence: Decision.Step.Consequence {
        guard picked != nil else { return .none }
        switch ended {
        case .refused: return queued ? .failed : .refused
        case .failed: return .failed
        case nil, .answered, .interrupted, .clientGone, .outrun, .moved: return .none
        }
    }
}

/// A second attempt appears in the trail as its own choice, made as if the previous candidate had failed.
extension ReceiptTrail {
    public var markCount: Int { marks.count }

    /// Marks the latest choice as a hedge of the previous one.
    public mutating func hedged() { marks[marks.count - 1].isHedge = true }

    /// Drops choices that were not acted on.
    public mutating func dropMarks(to count: Int) {
        guard count >= 0, marks.count > count else { return }
        samples.removeLast(samples.count - marks[count].firstSample)
        marks.removeLast(marks.count - count)
    }

    public func picked(_ mark: Int) -> AttemptPlan.Step? { marks.indices.contains(mark) ? marks[mark].picked : nil }

    public mutating func ended(_ end: End, mark: Int, now: UInt64) {
        guard marks.indices.contains(mark), marks[mark].ended == nil else { return }
        marks[mark].ended = end
        marks[mark].endedAt = now
    }

    /// Whether the next choice was a hedge, made as if this one had failed.
    func isHedged(_ mark: Int) -> Bool { mark + 1 < marks.count && marks[mark + 1].isHedge }
}
