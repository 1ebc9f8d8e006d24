import Base
import Gossip
import Selection
import Synchronization

/// All quotas of a node. A request proceeds only if every applicable quota has room, and it reserves from all of them or from none.
public final class QuotaRules: Sendable {
    struct Subject: Codable, Hashable {
        let rule: String
        let subject: String
    }

    private struct Running {
        weak var count: InFlightCount?
    }

    /// How long other nodes may take to report their remaining quota.
    public static let peerTimeoutNanoseconds: UInt64 = 2_000_000_000

    /// Maximum number of distinct requests whose meters are cached.
    private static let maxEntries = 16_384

    /// The rules, and a cache of meters for the requests seen since the rules were set.
    private struct RuleTable {
        var rules: [QuotaRule]
        var generation = 0
        var meters: [QuotaRequest: [QuotaMeter]] = [:]
    }

    private let site: String
    private let ledger: QuotaLedger
    /// Whether the site's replicas count together.
    private let isReplicated: Bool
    private let tickets = Locked(TicketClock())
    private let countAtReplicas = Locked<(@Sendable (InFlightQuery) async -> Int)?>(nil)
    private let ruleTable: Locked<RuleTable>
    private let hasRules: Atomic<Bool>
    /// Weak references. Cached meters and in-flight requests keep a count alive, so a released count was zero.
    private let running = Locked<[Subject: Running]>([:])
    private let refused = Locked<[String: Int]>([:])
    /// The meters of work whose tokens are known only after it ends, by its ID.
    private let deferredMeters = Locked<[String: [QuotaMeter]]>([:])

    /// - Parameter site: this node's site.
    public init(_ rules: [QuotaRule], site: String, ledger: QuotaLedger, isReplicated: Bool = false) {
        self.isReplicated = isReplicated
        ruleTable = Locked(RuleTable(rules: rules))
        hasRules = Atomic(!rules.isEmpty)
        self.site = site
        self.ledger = ledger
    }

    /// Whether there are no rules. A key may still have its own limit.
    public var isEmpty: Bool { !hasRules.load(ordering: .relaxed) }

    /// Replaces the rules. A rule that keeps its name keeps its counts, and in-flight requests settle against their original meters.
    public func replace(with rules: [QuotaRule]) {
        ruleTable.withLock { $0 = RuleTable(rules: rules, generation: $0.generation + 1) }
        hasRules.store(!rules.isEmpty, ordering: .relaxed)
    }

    /// Reserves a request's estimated usage.
    ///
    /// - Parameters:
    ///   - now: milliseconds since 1970.
    ///   - leavesHeadroom: whether to leave part of each limit for interactive requests. Set for batch lines, which are retried.
    ///   - deadline: until when other nodes may be asked for their remaining quota, in monotonic nanoseconds.
    /// - Returns: a reservation that must be settled on every path when the request ends, or nil if no rule applies.
    public func take(
        _ request: QuotaRequest, _ tokens: TokenEstimate, leavesHeadroom: Bool = false, now: UInt64, deadline: UInt64
    ) async throws(QuotaRefusal) -> QuotaReservation? {
        if isEmpty, request.keyTokensPerDay == nil { return nil }
        let meters = meters(of: request)
        if meters.isEmpty { return nil }
        var appliedQuotas = AppliedQuotas(at: now)
        for (index, meter) in meters.enumerated() {
            let amount = meter.amount(tokens)
            // A task has no tokens, so only a limit that allows nothing concerns it.
            if amount == 0, meter.limit > 0 { continue }
            var decision = leavesHeadroom ? meter.refusalForHeadroom(amount, now: now) : nil
            if decision == nil { decision = meter.tryTake(amount, now: now) }
            if decision == nil, case .counted(let counter, _, _) = meter.count {
                decision = await counter.take(amount, nowMilliseconds: now, deadline: deadline)
            }
            if isReplicated, case .taken(let status)? = decision, case .inFlight(let running) = meter.count,
                await !fitsAtSite(running, limit: meter.limit)
            {
                decision = .refused(status)
            }
            switch decision {
            case .taken(let status)?: appliedQuotas.record(status, of: meter)
            case .refused(let status)?:
                for taken in meters[..<index] { taken.settle(nil, tokens, takenAt: now) }
                count(refusalBy: meter)
                throw QuotaRefusal(meter, status, tokens, site: site, appliedQuotas: AppliedQuotas(meters, at: now))
            // Only shared counters return nil, and those were asked above.
            case nil: break
            }
        }
        return QuotaReservation(meters: meters, tokens: tokens, appliedQuotas: appliedQuotas)
    }

    /// - Parameter count: returns the sum of the other replicas' answers.
    public func connectReplicas(_ count: @escaping @Sendable (InFlightQuery) async -> Int) {
        countAtReplicas.withLock { $0 = count }
    }

    /// Whether a request that has begun here is within the limit at all replicas together. If not, it has ended.
    @inline(never)
    private func fitsAtSite(_ running: InFlightCount, limit: Int) async -> Bool {
        let ticket = tickets.withLock { $0.next() }
        running.undecided.withLock { _ = $0.insert(ticket) }
        let elsewhere = await countAtReplicas.withLock { $0 }?(InFlightQuery(subject: running.subject, ticket: ticket))
        let fits = running.count(upTo: ticket) + (elsewhere ?? 0) <= limit
        running.undecided.withLock { undecided in
            undecided.remove(ticket)
            if !fits { running.end() }
        }
        return fits
    }

    public func answer(_ query: InFlightQuery) -> Int {
        tickets.withLock { $0.observe(query.ticket) }
        return running.withLock { $0[query.subject]?.count }?.count(upTo: query.ticket) ?? 0
    }

    /// Remembers the meters of work whose tokens are known only after it ends.
    public func remember(_ reservation: QuotaReservation?, for id: String) {
        guard let reservation else { return }
        deferredMeters.withLock { deferredMeters in
            if deferredMeters.count >= Self.maxEntries { deferredMeters.removeAll() }
            deferredMeters[id] = reservation.meters
        }
    }

    /// Charges the tokens of remembered work, even beyond the limit.
    ///
    /// - Parameter request: used to find the meters if they are not remembered, as after a restart.
    public func charge(_ tokens: Int, for id: String, otherwise request: @autoclosure () -> QuotaRequest, now: UInt64) {
        let appliedQuotas = deferredMeters.withLock { $0.removeValue(forKey: id) } ?? meters(of: request())
        for case .counted(let counter, .tokens, _) in appliedQuotas.map(\.count) {
            // Advance the counter to the current window, because settlements for another window are ignored.
            _ = counter.status(nowMilliseconds: now)
            counter.settle(tokens, nowMilliseconds: now)
        }
    }

    private func count(refusalBy meter: QuotaMeter) { refused.withLock { $0[meter.rule, default: 0] += 1 } }

    /// The number of rejections per rule. Those by key limits have an empty rule name.
    public var refusals: [(rule: String, count: Int)] {
        let counts = refused.withLock { $0 }
        return (ruleTable.withLock { $0.rules }.map(\.name) + [""]).map { ($0, counts[$0] ?? 0) }
    }

    private func meters(of request: QuotaRequest) -> [QuotaMeter] {
        let (found, rules, generation) = ruleTable.withLock { ruleTable -> ([QuotaMeter]?, [QuotaRule], Int) in
            if let found = Self.find(request, in: &ruleTable.meters) { return (found, [], 0) }
            return (nil, ruleTable.rules, ruleTable.generation)
        }
        if let found { return found }
        var created = rules.flatMap { rule in rule.subject(of: request, at: site).map { meters(of: rule, $0, request) } ?? []
        }
        if let key = request.key, let limit = request.keyTokensPerDay { created.append(meter(ofKey: key, limit)) }
        ruleTable.withLock {
            // Do not cache meters of rules that were replaced in the meantime.
            guard $0.generation == generation else { return }
            if $0.meters.count >= Self.maxEntries { $0.meters.removeAll() }
            $0.meters[request] = created
        }
        return created
    }

    private static func find(_ request: QuotaRequest, in known: inout [QuotaRequest: [QuotaMeter]]) -> [QuotaMeter]? {
        guard let index = known.index(forKey: request) else { return nil }
        let (key, meters) = known[index]
        // The same user in a new object. Store that as the key, so that later lookups compare references instead of all groups.
        if key.user !== request.user {
            known.remove(at: index)
            known[request] = meters
        }
        return meters
    }

    private func meters(of rule: QuotaRule, _ subject: String, _ request: QuotaRequest) -> [QuotaMeter] {
        let description = rule.subjectDescription(for: request, at: site)
        func meter(_ limit: Int?, _ count: (Int) -> QuotaMeter.Count) -> QuotaMeter? {
            limit.map {
                QuotaMeter(
                    rule: rule.name, subject: description, limit: $0, count: count($0),
                    cachedTokenWeight: rule.cachedTokenWeight)
            }
        }
        func counted(_ limit: Int?, _ unit: QuotaKey.Unit, _ window: QuotaKey.Window) -> QuotaMeter? {
            meter(limit) { limit in
                // Quotas for peers are shared only among this site's nodes.
                let isOfSite = rule.isForPeers || isReplicated && !rule.isShared
                let key = QuotaKey(
                    rule: rule.name, subject: subject, unit: unit, window: window, site: isOfSite ? site : nil)
                return .counted(ledger.counter(of: key, limit: limit, isShared: rule.isShared || isReplicated), unit, window)
            }
        }
        // Check the purely local limit first.
        return [
            meter(rule.concurrentRequests) { _ in .inFlight(inFlightCount(Subject(rule: rule.name, subject: subject))) },
            counted(rule.requestsPerMinute, .requests, .minute), counted(rule.tokensPerMinute, .tokens, .minute),
            counted(rule.tokensPerDay, .tokens, .day), counted(rule.tokensPerMonth, .tokens, .month),
        ].compactMap { $0 }
    }

    /// The meter of a key's own limit. It counts where the key is valid: at this node and its replicas. No rule has an empty name.
    private func meter(ofKey id: String, _ limit: Int) -> QuotaMeter {
        let key = QuotaKey(rule: "", subject: "key:\(id)", unit: .tokens, window: .day, site: isReplicated ? site : nil)
        return QuotaMeter(
            rule: "", subject: "this key", limit: limit,
            count: .counted(ledger.counter(of: key, limit: limit, isShared: isReplicated), .tokens, .day))
    }

    /// Tokens that a key with a limit of its own has used since midnight.
    ///
    /// - Parameter now: milliseconds since 1970.
    public func spentToday(byKey id: String, of limit: Int, now: UInt64) -> Int {
        guard case .counted(let counter, _, _) = meter(ofKey: id, limit).count else { return 0 }
        return max(0, limit - counter.status(nowMilliseconds: now).remaining)
    }

    /// The limits that apply to a user's requests at this node, each once, in the order of the rules.
    ///
    /// - Parameters:
    ///   - keys: the IDs of the user's API keys, with their own daily limits.
    ///   - models: the models that the user may use.
    ///   - now: milliseconds since 1970.
    public func allowances(
        of user: RequestUser, keys: [(id: String, tokensPerDay: Int?)], projects: [String], models: [String], now: UInt64
    ) async -> [QuotaAllowance] {
        var found: [QuotaAllowance] = []
        for rule in ruleTable.withLock({ $0.rules }) {
            let ruleModels = rule.models.isEmpty ? models : rule.models.filter(models.contains)
            let project = projects.first(where: rule.projects.contains)
            guard let model = ruleModels.first else { continue }
            let requests: [QuotaRequest] =
                switch rule.each {
                case .model: ruleModels.map { QuotaRequest(user: user, project: project, model: $0) }
                case .project: projects.map { QuotaRequest(user: user, project: $0, model: model) }
                case .key: ([nil] + keys.map(\.id)).map { QuotaRequest(user: user, key: $0, project: project, model: model) }
                default: [QuotaRequest(user: user, project: project, model: model)]
                }
            for request in requests where found.count < QuotaAllowance.maxCount {
                guard let subject = rule.subject(of: request, at: site) else { continue }
                let covered = rule.each == .model ? [request.model] : rule.models.isEmpty ? [] : ruleModels
                for meter in meters(of: rule, subject, request) {
                    if case .counted(let counter, _, _) = meter.count { await counter.refresh(nowMilliseconds: now) }
                    found.append(QuotaAllowance(meter, key: request.key, models: covered, now: now))
                }
            }
        }
        for case (let id, let limit?) in keys {
            found.append(QuotaAllowance(meter(ofKey: id, limit), key: id, models: [], now: now))
        }
        return found
    }

    private func inFlightCount(_ subject: Subject) -> InFlightCount {
        running.withLock { running in
            if let known = running[subject]?.count { return known }
            if running.count >= Self.maxEntries { running = running.filter { $0.value.count != nil } }
            let created = InFlightCount(of: subject)
            running[subject] = Running(count: created)
            return created
        }
    }
}

/// What is left of one limit, for the user to whom it applies.
public struct QuotaAllowance: Sendable {
    /// No further subject of a rule is listed once there are this many limits.
    public static let maxCount = 200

    /// The rule's name; nil for a key's own limit.
    public let rule: String?
    /// Whom the limit counts, as a phrase.
    public let subject: String
    /// The ID of the API key that it counts, if it counts one.
    public let key: String?
    /// The models that it counts; empty for all.
    public let models: [String]
    public let unit: QuotaKey.Unit
    /// Nil for a limit on concurrent requests.
    public let window: QuotaKey.Window?
    public let status: QuotaStatus
    public let cachedTokenWeight: Double

    fileprivate init(_ meter: QuotaMeter, key: String?, models: [String], now: UInt64) {
        (rule, subject, self.key, self.models) = (meter.rule.isEmpty ? nil : meter.rule, meter.subject, key, models)
        cachedTokenWeight = meter.cachedTokenWeight
        switch meter.count {
        case .counted(let counter, let unit, let window):
            (self.unit, self.window, status) = (unit, window, counter.status(nowMilliseconds: now))
        case .inFlight(let running):
            (unit, window) = (.requests, nil)
            status = QuotaStatus(limit: meter.limit, remaining: meter.limit - running.value, resetSeconds: 0)
        }
    }
}

/// One limit that a request must fit within.
final class QuotaMeter: Sendable {
    enum Count: Sendable {
        case counted(QuotaCounter, QuotaKey.Unit, QuotaKey.Window)
        case inFlight(InFlightCount)
    }

    /// The rule and the subject, as text for messages.
    let rule: String
    let subject: String
    let limit: Int
    let count: Count
    let cachedTokenWeight: Double

    init(rule: String, subject: String, limit: Int, count: Count, cachedTokenWeight: Double = 1) {
        self.cachedTokenWeight = cachedTokenWeight
        self.rule = rule
        self.subject = subject
        self.limit = limit
        self.count = count
    }

    /// The amount that a request reserves.
    func amount(_ tokens: TokenEstimate) -> Int {
        if case .counted(_, .tokens, _) = count { tokens.within(limit) } else { 1 }
    }

    /// - Returns: nil if other nodes have to be asked.
    func tryTake(_ amount: Int, now: UInt64) -> QuotaDecision? {
        switch count {
        // An amount above the limit can never be granted, so do not ask.
        case .counted(let counter, _, _) where amount > limit: return .refused(counter.status(nowMilliseconds: now))
        case .counted(let counter, _, _): return counter.tryTake(amount, nowMilliseconds: now)
        case .inFlight(let running):
            let status = QuotaStatus(limit: limit, remaining: 0, resetSeconds: Self.concurrencyRetrySeconds)
            return running.begin(limit: limit) ? .taken(status) : .refused(status)
        }
    }

    /// Batch lines leave a limit divided by this number to other requests.
    private static let headroomDivisor = 4

    /// - Returns: nil if enough would remain after taking `amount`, or if nothing is used yet. The latter lets through a request that needs
    ///   nearly the whole limit.
    func refusalForHeadroom(_ amount: Int, now: UInt64) -> QuotaDecision? {
        guard case .counted(let counter, _, _) = count, amount <= limit else { return nil }
        let status = counter.status(nowMilliseconds: now)
        return status.remaining < limit && status.remaining - amount < limit / Self.headroomDivisor ? .refused(status) : nil
    }

    /// - Parameters:
    ///   - used: the tokens that the request used, or nil if it does not count.
    ///   - cached: those among them that the server had in its cache.
    ///   - tokens: the estimate that was reserved.
    func settle(_ used: Int?, cached: Int = 0, _ tokens: TokenEstimate, takenAt: UInt64) {
        switch count {
        case .inFlight(let running): running.end()
        case .counted(let counter, let unit, _):
            let taken = amount(tokens)
            let discount = Int(Double(cached) * (1 - cachedTokenWeight))
            let difference = unit == .tokens ? (used ?? 0) - discount - taken : used == nil ? -taken : 0
            if difference != 0 { counter.settle(difference, nowMilliseconds: takenAt) }
        }
    }

    /// The retry delay at the concurrency limit. It is a guess, because nobody knows when a request will end.
    private static let concurrencyRetrySeconds = 1.0
}

/// A request's reservation on the quotas that apply to it.
public struct QuotaReservation: Sendable {
    let meters: [QuotaMeter]
    let tokens: TokenEstimate
    public let appliedQuotas: AppliedQuotas

    /// Replaces the reserved estimate with the actual usage. Call this once, when the request has ended.
    ///
    /// - Parameters:
    ///   - used: the tokens used, or nil if the request never ran and does not count.
    ///   - cached: those among them that the server had in its cache.
    public func settle(_ used: Int?, cached: Int = 0) {
        for meter in meters { meter.settle(used, cached: used == nil ? 0 : cached, tokens, takenAt: appliedQuotas.at) }
    }
}

/// The status of a request's quotas at its arrival, for reporting to the client. For each unit it holds the quota closest to exhaustion.
public struct AppliedQuotas: Sendable {
    /// Milliseconds since 1970.
    public let at: UInt64
    public private(set) var requests: QuotaStatus?
    public private(set) var tokens: QuotaStatus?

    init(at: UInt64) { self.at = at }

    /// The status for a request that reserved nothing.
    init(_ meters: [QuotaMeter], at: UInt64) {
        self.init(at: at)
        for meter in meters {
            if case .counted(let counter, _, _) = meter.count { record(counter.status(nowMilliseconds: at), of: meter) }
        }
    }

    mutating func record(_ status: QuotaStatus, of meter: QuotaMeter) {
        guard case .counted(_, let unit, _) = meter.count else { return }
        switch unit {
        case .requests: requests = nearest(requests, status)
        case .tokens: tokens = nearest(tokens, status)
        }
    }

    private func nearest(_ known: QuotaStatus?, _ status: QuotaStatus) -> QuotaStatus {
        guard let known, known.share <= status.share else { return status }
        return known
    }
}

extension QuotaStatus {
    /// The fraction of the limit that remains.
    fileprivate var share: Double { limit > 0 ? Double(remaining) / Double(limit) : 0 }
}
