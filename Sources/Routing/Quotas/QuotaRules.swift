import Base
import CLinux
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

    /// Claude Code counts 25 times for one `/context`, and a script may count each of its texts.
    private static let countsPerMinute = 10_000
    /// Maximum number of distinct requests whose meters are cached.
    private static let maxEntries = 16_384

    /// The rules, and a cache of meters for the requests seen since the rules were set.
    private struct RuleTable {
        var rules: [QuotaRule]
        var generation = 0
        var meters: [QuotaRequest: [QuotaMeter]] = [:]
    }

    let queue = QuotaQueue()
    private let site: String
    private let ledger: QuotaLedger
    /// Nil unless the node is a replica.
    public let replicas: ReplicaQuotas?
    private let ruleTable: Locked<RuleTable>
    private let hasRules: Atomic<Bool>
    /// Weak references. Cached meters and in-flight requests keep a count alive, so a released count was zero.
    private let running = Locked<[Subject: Running]>([:])
    private let refused = Locked<[String: Int]>([:])
    /// The meters of work whose tokens are known only after it ends, by its ID.
    private let deferredMeters = Locked<[String: [QuotaMeter]]>([:])

    /// - Parameter site: this node's site.
    public init(_ rules: [QuotaRule], site: String, ledger: QuotaLedger) {
        replicas = ReplicaQuotas(ledger)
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

    func applies(to request: QuotaRequest) -> Bool { !meters(of: request).isEmpty }

    /// Reserves a request's estimated usage.
    ///
    /// - Parameters:
    ///   - now: milliseconds since 1970.
    ///   - leavesHeadroom: whether to leave part of each minute's limit for interactive requests. Set for batch lines, which are retried.
    ///   - deadline: until when other nodes may be asked for their remaining quota, in monotonic nanoseconds.
    /// - Returns: a reservation that must be settled on every path when the request ends, or nil if no rule applies.
    public func take(
        _ request: QuotaRequest, _ tokens: TokenEstimate, at stage: QuotaStage = .both, leavesHeadroom: Bool = false,
        now: UInt64, deadline: UInt64
    ) async throws(QuotaRefusal) -> QuotaReservation? {
        let meters = meters(of: request)
        if meters.isEmpty { return nil }
        let demand = Demand(tokens: tokens, stage: stage, leavesHeadroom: leavesHeadroom)
        if let replicas { return try await take(demand, from: meters, with: replicas, deadline: deadline) }
        return try await take(demand, from: meters, now: now, deadline: deadline)
    }

    private struct Demand {
        let tokens: TokenEstimate
        let stage: QuotaStage
        let leavesHeadroom: Bool
    }

    @inline(__always)
    private func take(_ demand: Demand, from meters: [QuotaMeter], now: UInt64, deadline: UInt64) async throws(QuotaRefusal)
        -> QuotaReservation
    {
        let tokens = demand.tokens
        func refusal(by meter: QuotaMeter, _ reason: QuotaRefusal.Reason, _ status: QuotaStatus) -> QuotaRefusal {
            let refusal = QuotaRefusal(
                meter, reason, status, tokens, site: site, appliedQuotas: AppliedQuotas(meters, at: now))
            if reason != .busy { count(refusal) }
            return refusal
        }
        for meter in meters {
            if let reason = meter.permanentRefusal(of: tokens) { throw refusal(by: meter, reason, meter.status(now: now)) }
        }
        var reservation = QuotaReservation(queue: queue, appliedQuotas: AppliedQuotas(at: now))
        reservation.parts.reserveCapacity(meters.count)
        // A task has no tokens, so only a limit that allows nothing concerns it.
        for meter in meters where meter.amount(tokens) > 0 || tokens.expected > 0 {
            guard demand.stage.contains(meter.stage) else {
                reservation.appliedQuotas.record(meter.status(now: now), of: meter)
                continue
            }
            var decision = await meter.take(tokens, leavesHeadroom: demand.leavesHeadroom, now: now, deadline: deadline)
            if let replicas, case .taken(_, let status) = decision, case .inFlight(let running) = meter.count {
                if await !replicas.fits(running, limit: meter.limit) { decision = .refused(.busy, status) }
            }
            switch decision {
            case .taken(let reserved, let status):
                reservation.parts.append((meter, reserved))
                reservation.appliedQuotas.record(status, of: meter)
            case .refused(let reason, let status):
                reservation.undo()
                throw refusal(by: meter, reason, status)
            }
        }
        return reservation
    }

    /// Decides with the other replicas' counts. A request that arrives at the same time as earlier ones, and may leave them no room, tries
    /// again once those are decided.
    @inline(never)
    private func take(_ demand: Demand, from meters: [QuotaMeter], with replicas: ReplicaQuotas, deadline: UInt64)
        async throws(QuotaRefusal) -> QuotaReservation
    {
        let amounts = meters.filter { demand.stage.contains($0.stage) }.compactMap { meter in
            meter.siteCounter.map { (counter: $0, amount: meter.reservation(for: demand.tokens)) }
        }
        if amounts.isEmpty { return try await take(demand, from: meters, now: QuotaLedger.wall, deadline: deadline) }
        while true {
            let turn = await replicas.beginTurn(amounts)
            defer { replicas.end(turn, amounts) }
            let now = QuotaLedger.wall
            let loanDeadline = mesh_monotonic_ns() &+ Self.peerTimeoutNanoseconds
            let reservation = try await take(demand, from: meters, now: now, deadline: loanDeadline)
            guard let meter = reservation.meterWithoutRoom(for: turn.ahead) else { return reservation }
            reservation.undo()
            guard mesh_monotonic_ns() >= deadline else { continue }
            let status = meter.status(now: now)
            throw QuotaRefusal(
                meter, .busy, status, demand.tokens, site: site, appliedQuotas: AppliedQuotas(meters, at: now))
        }
    }

    /// How many requests of a subject are ahead of one at another replica.
    public func answer(_ query: InFlightQuery) -> Int {
        replicas?.observe(query.ticket)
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
        for meter in appliedQuotas { meter.charge(tokens, now: now) }
    }

    /// `take` counts all refusals but those after which a request may wait.
    func count(_ refusal: QuotaRefusal) { refused.withLock { $0[refusal.meter.rule, default: 0] += 1 } }

    /// The number of rejections per rule. Those by key limits have an empty rule name.
    public var refusals: [(rule: String, count: Int)] {
        let counts = refused.withLock { $0 }
        return (ruleTable.withLock { $0.rules }.map(\.name) + [""]).map { ($0, counts[$0] ?? 0) }
    }

    private func meters(of request: QuotaRequest) -> [QuotaMeter] {
        if isEmpty, request.keyTokensPerDay == nil, !request.onlyCountsTokens { return [] }
        let (found, rules, generation) = ruleTable.withLock { ruleTable -> ([QuotaMeter]?, [QuotaRule], Int) in
            if let found = Self.find(request, in: &ruleTable.meters) { return (found, [], 0) }
            return (nil, ruleTable.rules, ruleTable.generation)
        }
        if let found { return found }
        var created = rules.flatMap { rule in rule.subject(of: request, at: site).map { meters(of: rule, $0, request) } ?? []
        }
        if let key = request.key, let limit = request.keyTokensPerDay { created.append(meter(ofKey: key, limit)) }
        // A limit of 0 keeps a user's text from the model, also for a count.
        if request.onlyCountsTokens { created = created.filter { $0.limit == 0 } + [meterOfCounts(for: request)] }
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
                    cachedTokenWeight: rule.cachedTokenWeight, isOfModel: rule.each == .model || !rule.models.isEmpty,
                    replicas: replicas)
            }
        }
        func counted(_ limit: Int?, _ unit: QuotaKey.Unit, _ window: QuotaKey.Window) -> QuotaMeter? {
            meter(limit) { limit in
                // Quotas for peers are shared only among this site's nodes.
                let key = QuotaKey(
                    rule: rule.name, subject: subject, unit: unit, window: window, site: rule.isForPeers ? site : nil)
                return .counted(ledger.counter(of: key, limit: limit, isShared: rule.isShared), unit, window)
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
        let key = QuotaKey(rule: "", subject: "key:\(id)", unit: .tokens, window: .day)
        return QuotaMeter(
            rule: "", subject: "this key", limit: limit,
            count: .counted(ledger.counter(of: key, limit: limit, isShared: false), .tokens, .day), replicas: replicas)
    }

    /// Counting tokens has this limit of its own, at each node. No rule has a space in its name.
    private func meterOfCounts(for request: QuotaRequest) -> QuotaMeter {
        let subject = "user:\(request.userName)\(request.peer.map { " of \($0)" } ?? "")"
        let key = QuotaKey(rule: "for counting tokens", subject: subject, unit: .requests, window: .minute)
        let counter = ledger.counter(of: key, limit: Self.countsPerMinute, isShared: false)
        return QuotaMeter(
            rule: key.rule, subject: "each user", limit: Self.countsPerMinute, count: .counted(counter, .requests, .minute))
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
        var found: [(meter: QuotaMeter, key: String?, models: [String])] = []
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
                found += meters(of: rule, subject, request).map { ($0, request.key, covered) }
            }
        }
        for case (let id, let limit?) in keys { found.append((meter(ofKey: id, limit), id, [])) }
        for case .counted(let counter, _, _) in found.map(\.meter.count) { await counter.refresh(nowMilliseconds: now) }
        await replicas?.refresh(found.compactMap(\.meter.siteCounter?.quota))
        return found.map { QuotaAllowance($0.meter, key: $0.key, models: $0.models, now: now) }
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
        status = meter.status(now: now)
        switch meter.count {
        case .counted(_, let unit, let window): (self.unit, self.window) = (unit, window)
        case .inFlight: (unit, window) = (.requests, nil)
        }
    }
}
