import Base
import Gossip

/// One limit that a request must fit within.
final class QuotaMeter: Sendable {
    enum Count: Sendable {
        case counted(QuotaCounter, QuotaKey.Unit, QuotaKey.Window)
        case inFlight(InFlightCount)
    }

    enum Decision {
        case taken(ReservedTokens, QuotaStatus)
        case refused(QuotaRefusal.Reason, QuotaStatus)
    }

    /// Batch lines leave a minute's limit divided by this number to other requests.
    private static let headroomDivisor = 4

    /// The rule and the subject, as text for messages.
    let rule: String
    let subject: String
    let limit: Int
    let count: Count
    let cachedTokenWeight: Double
    /// Whether it does not count the requests for some other model.
    let isOfModel: Bool
    /// Set if the node's replicas count it too.
    private let replicas: ReplicaQuotas?

    init(
        rule: String, subject: String, limit: Int, count: Count, cachedTokenWeight: Double = 1, isOfModel: Bool = false,
        replicas: ReplicaQuotas? = nil
    ) {
        self.replicas = replicas
        self.cachedTokenWeight = cachedTokenWeight
        self.rule = rule
        self.subject = subject
        self.limit = limit
        self.count = count
        self.isOfModel = isOfModel
    }

    /// The same for all meters that share a count.
    var identity: ObjectIdentifier {
        switch count {
        case .counted(let counter, _, _): ObjectIdentifier(counter.local)
        case .inFlight(let running): ObjectIdentifier(running)
        }
    }

    var stage: QuotaStage { if case .counted(_, .requests, _) = count { .arrival } else { .start } }

    /// What a request needs at least.
    func amount(_ tokens: TokenEstimate) -> Int { if case .counted(_, .tokens, _) = count { tokens.minimum } else { 1 } }

    /// The counter that the replicas must be asked about, if there is one.
    var siteCounter: QuotaCounter? {
        guard replicas != nil, case .counted(let counter, _, _) = count, !counter.isShared else { return nil }
        return counter
    }

    /// What a request takes at most.
    func reservation(for tokens: TokenEstimate) -> ReservedTokens {
        guard case .counted(_, .tokens, let window) = count else { return ReservedTokens(amount: 1) }
        let amount = min(max(tokens.minimum, tokens.expected), limit)
        // A minute's excess is paid off in the next minutes. That of a day or a month is lost.
        let longest = window == .minute ? nil : tokens.longest
        return ReservedTokens(amount: amount, doubt: max((longest ?? 0) - amount, 0))
    }

    /// Why a request can never pass, if so.
    func permanentRefusal(of tokens: TokenEstimate) -> QuotaRefusal.Reason? {
        if limit == 0 { return .nothing }
        guard case .counted(_, .tokens, let window) = count, window != .minute else { return nil }
        return tokens.minimum > limit ? .tooLarge : nil
    }

    func status(now: UInt64) -> QuotaStatus {
        switch count {
        case .counted(let counter, _, _): counter.status(nowMilliseconds: now)
        case .inFlight(let running): QuotaStatus(limit: limit, remaining: limit - running.value, resetSeconds: 0)
        }
    }

    /// - Parameters: as for `QuotaRules.take`.
    func take(_ tokens: TokenEstimate, leavesHeadroom: Bool, now: UInt64, deadline: UInt64) async -> Decision {
        switch count {
        case .inFlight(let running):
            return running.begin(limit: limit)
                ? .taken(ReservedTokens(), status(now: now)) : .refused(.busy, status(now: now))
        case .counted(let counter, let unit, let window):
            let wanted = reservation(for: tokens)
            if leavesHeadroom, window == .minute, !hasHeadroom(after: wanted.amount, now: now) {
                return .refused(unit == .tokens && counter.local.reserved.amount > 0 ? .busy : .spent, status(now: now))
            }
            if unit == .tokens { return await reserve(wanted, of: counter, for: tokens, now: now, deadline: deadline) }
            switch await counter.take(wanted.amount, nowMilliseconds: now, deadline: deadline) {
            case .taken(let status): return .taken(ReservedTokens(), status)
            case .refused(let status): return .refused(.spent, status)
            }
        }
    }

    /// An unused limit lets through a request that needs nearly all of it.
    private func hasHeadroom(after amount: Int, now: UInt64) -> Bool {
        let remaining = status(now: now).remaining
        return remaining == limit || remaining - amount >= limit / Self.headroomDivisor
    }

    private func reserve(
        _ wanted: ReservedTokens, of counter: QuotaCounter, for tokens: TokenEstimate, now: UInt64, deadline: UInt64
    ) async -> Decision {
        let amount = wanted.amount
        var own = wanted
        let least = leastAmount(for: tokens, of: counter)
        var shortage: QuotaRefusal.Reason { counter.unusedAtMost(nowMilliseconds: now) >= least ? .busy : .spent }
        let before = counter.local.addReserved(own)
        let isOpenEnded = tokens.expected > tokens.minimum
        if isOpenEnded, before.doubt > 0, before.doubt + own.doubt + amount > status(now: now).remaining {
            counter.local.addReserved(-own)
            return .refused(shortage, status(now: now))
        }
        let refused: QuotaStatus
        switch await counter.take(amount, nowMilliseconds: now, deadline: deadline) {
        case .taken(let status): return .taken(own, status)
        case .refused(let status): refused = status
        }
        let others = max(before.amount, counter.local.reserved.amount - amount)
        // A guess must not keep a request from the last tokens.
        let isRestEnough = refused.remaining >= least && refused.remaining < amount
        if others == 0, isRestEnough,
            case .taken(let status) = await counter.take(refused.remaining, nowMilliseconds: now, deadline: deadline)
        {
            counter.local.addReserved(ReservedTokens(amount: refused.remaining - amount))
            own.amount = refused.remaining
            return .taken(own, status)
        }
        counter.local.addReserved(-own)
        return .refused(others > 0 && refused.remaining + others >= least ? shortage : .spent, refused)
    }

    /// A request that is larger than a minute's limit needs all of it. Other nodes never lend all of a shared one.
    private func leastAmount(for tokens: TokenEstimate, of counter: QuotaCounter) -> Int {
        guard counter.key.window == .minute, tokens.minimum >= limit else { return max(tokens.minimum, 1) }
        return counter.isShared ? max(limit / 2, 1) : limit
    }

    /// - Parameters:
    ///   - used: the tokens that the request used, or nil if it does not count.
    ///   - cached: those among them that the server had in its cache.
    func settle(_ reserved: ReservedTokens, used: Int?, cached: Int = 0, takenAt: UInt64, now: UInt64) {
        switch count {
        case .inFlight(let running): running.end()
        case .counted(let counter, .requests, _): if used == nil { counter.settle(-1, nowMilliseconds: takenAt) }
        case .counted(let counter, .tokens, _):
            let discount = Int(Double(cached) * (1 - cachedTokenWeight))
            let difference = (used ?? 0) - discount - reserved.amount
            if difference > 0 { counter.charge(difference, nowMilliseconds: now) }
            if difference < 0 { counter.settle(difference, nowMilliseconds: takenAt) }
            counter.local.addReserved(-reserved)
        }
        if let siteCounter { replicas?.report(siteCounter) }
    }

    /// Counts tokens that were used without a reservation.
    func charge(_ tokens: Int, now: UInt64) {
        if case .counted(_, .tokens, _) = count { settle(ReservedTokens(), used: tokens, takenAt: now, now: now) }
    }
}

/// When a limit counts a request.
public struct QuotaStage: OptionSet, Sendable {
    public let rawValue: UInt8

    /// For the limits on requests a minute.
    public static let arrival = QuotaStage(rawValue: 1)
    /// When it leaves the queue: for the limits on tokens and on concurrent requests.
    public static let start = QuotaStage(rawValue: 2)
    public static let both: QuotaStage = [.arrival, .start]

    public init(rawValue: UInt8) { self.rawValue = rawValue }
}

/// A request's reservation on the quotas that apply to it.
public struct QuotaReservation: Sendable {
    let queue: QuotaQueue
    var parts: [(meter: QuotaMeter, reserved: ReservedTokens)] = []
    public internal(set) var appliedQuotas: AppliedQuotas

    var meters: [QuotaMeter] { parts.map(\.meter) }

    /// Replaces the reserved estimate with the actual usage. Call this once, when the request has ended.
    ///
    /// - Parameters:
    ///   - used: the tokens used, or nil if the request never ran and does not count.
    ///   - cached: those among them that the server had in its cache.
    ///   - now: milliseconds since 1970; nil for the time of the reservation.
    public func settle(_ used: Int?, cached: Int = 0, now: UInt64? = nil) {
        let takenAt = appliedQuotas.at
        for (meter, reserved) in parts {
            meter.settle(reserved, used: used, cached: used == nil ? 0 : cached, takenAt: takenAt, now: now ?? takenAt)
            queue.wakeFirst(at: meter)
        }
    }

    /// Gives back what was just taken. Nobody is woken for this, or two waiting requests would wake each other for good.
    func undo() {
        let now = appliedQuotas.at
        for (meter, reserved) in parts { meter.settle(reserved, used: nil, takenAt: now, now: now) }
    }

    /// A limit of which it leaves less than other requests may take.
    func meterWithoutRoom(for others: ReplicaQuotas.Amounts) -> QuotaMeter? {
        parts.first { meter, own in
            guard let counter = meter.siteCounter, let wanted = others[counter.key] else { return false }
            let doubt = own.doubt > 0 ? counter.local.reserved.doubt + wanted.doubt : 0
            return meter.status(now: appliedQuotas.at).remaining < wanted.amount + doubt
        }?.meter
    }

    /// Removes the part that a waiting request does not hold, and returns it.
    mutating func removeStart() -> QuotaReservation {
        var start = self
        start.parts.removeAll { $0.meter.stage != .start }
        parts.removeAll { $0.meter.stage == .start }
        return start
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
