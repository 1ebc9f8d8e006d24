/// One node's share and usage of one limit in one window.
struct QuotaAccount: Sendable {
    /// The upper bound on every limit and sum, which prevents overflow.
    static let maxAmount = 1 << 50
    /// An exhausted lender is asked again after the window length divided by this, or after a minute at most.
    private static let retryDivisor: UInt64 = 12
    /// Borrow ahead by the expected use in one window divided by this.
    private static let borrowAheadDivisor = 30.0
    /// A node keeps its share divided by this, or its expected need if that is larger, and may lend the rest.
    private static let reserveDivisor = 32

    private(set) var quota: Quota
    let stableHash: UInt64
    /// The site whose request created this account; nil if this node's own users did.
    let openedBy: String?
    private let windowMilliseconds: UInt64
    private let isPersonal: Bool
    /// The current window's number, counted from 1970.
    private(set) var window: UInt64

    /// Our own share as of the membership version `membershipVersion`. A `membershipVersion` of 0 means that it must be recomputed.
    private(set) var share = 0
    private(set) var membershipVersion: UInt64 = 0
    private var isLimitNew = false
    private(set) var taken = 0
    /// The part of `taken` that exceeds a minute's limit. The next minutes pay it off.
    private var debt = 0
    /// Usage in earlier windows, halved for each window of age.
    private var takenBefore = 0
    /// The latest window in which something was taken here; nil: none.
    private var takenIn: UInt64?
    private(set) var lenders: [QuotaLender] = []
    private(set) var borrowed = 0
    /// What the node's replicas have taken of a limit that is not shared.
    var takenByReplicas = 0
    private(set) var lent = 0
    /// The amount lent from the next window, to nodes whose clocks are already in it.
    private(set) var lentAhead = 0
    private var borrowers = QuotaBorrowers()
    /// No lender had anything left; do not ask again before this time, in milliseconds since 1970.
    private(set) var exhaustedUntil: UInt64 = 0
    private var leftWindows = LeftWindows()

    init(_ quota: Quota, openedBy: String? = nil, now: UInt64) {
        self.openedBy = openedBy
        isPersonal = quota.isShared && quota.key.isPersonal
        self.quota = quota
        self.quota.limit = Self.clamped(quota.limit)
        stableHash = quota.isShared ? quota.key.stableHash : 0
        windowMilliseconds = quota.key.window.milliseconds
        window = quota.key.window.number(at: now)
    }

    static func clamped(_ amount: Int) -> Int { min(max(amount, 0), maxAmount) }

    /// Decays a past need by half per window.
    static func decayed(_ need: Int, windows: UInt64) -> Int { need >> Int(min(windows, 63)) }

    var available: Int { share + borrowed - lent - takenAtSite }
    var takenAtSite: Int { taken + takenByReplicas }
    private var use: LeftWindows.Use { LeftWindows.Use(window: window, taken: taken, lent: lent, borrowed: borrowed) }
    private var retryMilliseconds: UInt64 { min(windowMilliseconds / Self.retryDivisor, 60_000) }

    /// Advances the time and applies a changed limit.
    mutating func update(limit: Int, now: UInt64) {
        let limit = Self.clamped(limit)
        if quota.limit != limit {
            quota.limit = limit
            isLimitNew = true
            debt = 0
            membershipVersion = 0
        }
        guard quota.key.window.hasLeft(window, at: now) else { return }
        let current = quota.key.window.number(at: now)
        let isNext = current == window &+ 1
        // After a clock error, the past says nothing about the need.
        let windowsPassed = current > window ? current - window : .max
        takenBefore = Self.decayed(max(taken, takenBefore / 2), windows: windowsPassed - 1)
        borrowers.begin(windowsPassed: windowsPassed)
        let known = leftWindows.move(from: use, to: current)
        let paidOff = Double(windowsPassed - 1) * Double(limit)
        let owed = Int(max(Double(debt) - paidOff, 0))
        debt = max(owed - limit, 0)
        taken = known.taken + owed
        borrowed = known.borrowed
        lent = known.lent + (isNext ? lentAhead : 0)
        (lentAhead, exhaustedUntil, membershipVersion) = (0, 0, 0)
        lenders.removeAll(keepingCapacity: true)
        window = current
    }

    mutating func setShare(_ share: Int, membershipVersion: UInt64) {
        self.share = share
        self.membershipVersion = membershipVersion
        // The membership changed, so there may be new lenders.
        exhaustedUntil = 0
        // A borrower may have named any limit; that must not make our balance negative.
        if isLimitNew {
            let maximum = share - share / Self.reserveDivisor
            (lent, lentAhead) = (min(lent, maximum), min(lentAhead, maximum))
        }
        isLimitNew = false
    }

    // MARK: Taking

    mutating func take(_ amount: Int) -> Bool {
        guard amount <= available, quota.limit > 0 else { return false }
        taken += amount
        takenIn = window
        return true
    }

    /// Adjusts the amount taken at `moment`. Has no effect if that window has ended.
    mutating func settle(_ difference: Int, takenAt moment: UInt64) {
        guard quota.key.window.number(at: moment) == window else { return }
        let bounded = min(max(difference, -Self.maxAmount), Self.maxAmount)
        taken = Self.clamped(taken + bounded)
        if quota.key.window == .minute { debt = max(min(debt + bounded, takenAtSite - quota.limit), 0) }
    }

    func status(now: UInt64) -> QuotaStatus {
        // The excess of a minute may be another replica's debt.
        let owed = takenByReplicas > 0 && quota.key.window == .minute ? max(takenAtSite - quota.limit, 0) : debt
        let end = quota.key.window.start(of: window &+ 1 &+ UInt64(owed / max(quota.limit, 1)))
        // Count what other nodes could still lend, unless they are known to be exhausted.
        let maximum = now < exhaustedUntil ? available : max(available, quota.limit - takenAtSite - lent)
        return QuotaStatus(
            limit: quota.limit, remaining: max(0, maximum), resetSeconds: end > now ? Double(end - now) / 1000 : 0)
    }

    /// Whether the account's window has ended.
    func isOver(now: UInt64) -> Bool { quota.key.window.number(at: now) > window }

    // MARK: Borrowing

    /// The amount to request, given the shortfall.
    func wanted(missing: Int, now: UInt64) -> Int {
        min(quota.limit, missing + Int(min(rate(now: now) / Self.borrowAheadDivisor, Double(Self.maxAmount))))
    }

    /// The most that a lender may still have for us; 0 if it should not be asked now.
    func room(_ node: NodeID, share: Int, now: UInt64) -> Int {
        guard let lender = lenders.first(where: { $0.node == node }) else { return share }
        return lender.requested == 0 && lender.exhaustedUntil <= now ? share - lender.granted : 0
    }

    /// Number of exhausted lenders. The more there are, the more lenders are asked in parallel.
    func exhaustedLenderCount(now: UInt64) -> Int { lenders.count { $0.exhaustedUntil > now } }

    /// - Parameter share: the lender's own share, which bounds what it can lend.
    mutating func requested(_ node: NodeID, share: Int, for amount: Int) {
        if !lenders.contains(where: { $0.node == node }) { lenders.append(QuotaLender(node: node)) }
        for index in lenders.indices where lenders[index].node == node {
            lenders[index].requested = amount
            lenders[index].share = share
        }
    }

    /// Records that no lender is left to ask.
    mutating func markExhausted(now: UInt64) {
        exhaustedUntil = lenders.map(\.exhaustedUntil).filter { $0 > now }.min() ?? now &+ retryMilliseconds
    }

    /// Records a lender's reply. `amount` is 0 if the request failed.
    ///
    /// - Returns: the amount accepted.
    mutating func receive(_ amount: Int, of requested: Int, from node: NodeID, now: UInt64) -> Int {
        guard let index = lenders.firstIndex(where: { $0.node == node }) else { return 0 }
        // A node never holds more than the whole limit, whatever lenders grant.
        let taken = max(0, min(amount, lenders[index].share - lenders[index].granted, quota.limit - share - borrowed))
        lenders[index].granted += taken
        lenders[index].requested = 0
        if taken < requested { lenders[index].exhaustedUntil = now &+ retryMilliseconds }
        borrowed += taken
        return taken
    }

    // MARK: Lending

    /// The site that requests a loan.
    struct Requester {
        let site: String
        /// Whether it is this node's own site.
        let isOwnSite: Bool
        /// The total number of sites.
        let sites: Int
    }

    /// Lends the part of our share that neither we nor other sites are likely to need.
    ///
    /// - Parameters:
    ///   - window: the requester's window. Its clock may already be in the next one.
    ///   - next: our share of the next window.
    mutating func lend(_ amount: Int, to requester: Requester, of window: UInt64, next: Int, now: UInt64) -> Int {
        let isAhead = window == self.window &+ 1
        guard isAhead || window == self.window else { return 0 }
        let amount = Self.clamped(amount)
        borrowers.recordDemand(requester.site, wants: amount, isAhead: isAhead)
        let totalShare = isAhead ? next : share
        let fractionLeft = isAhead ? 1 : 1 - elapsed(now: now)
        let spare = isAhead ? next - lentAhead : min(available, share - lent)
        let ownReserve = max(isAhead ? taken : likelyNeed(now: now), totalShare / Self.reserveDivisor)
        let reserved = borrowers.reserved(
            from: requester.site, of: totalShare - ownReserve, fractionLeft: fractionLeft, isAhead: isAhead)
        let room =
            maximumLoan(by: requester, of: totalShare, fractionLeft: fractionLeft)
            - borrowers.lent(to: requester.site, isAhead: isAhead)
        let granted = min(amount, spare - ownReserve - reserved, room)
        guard granted > 0 else { return 0 }
        if isAhead { lentAhead += granted } else { lent += granted }
        borrowers.lend(granted, to: requester.site, isAhead: isAhead)
        return granted
    }

    /// The most that a site may hold of our share. For a user who was active here within a day, that is an equal split between sites, growing as
    /// the window passes.
    private func maximumLoan(by requester: Requester, of totalShare: Int, fractionLeft: Double) -> Int {
        guard isPersonal, !requester.isOwnSite, let takenIn,
            window - min(takenIn, window) <= Self.dayMilliseconds / windowMilliseconds
        else {
            return Self.maxAmount
        }
        let equalSplit = totalShare / max(1, requester.sites)
        return equalSplit + Int(Double(totalShare - equalSplit) * (1 - fractionLeft))
    }

    private static let dayMilliseconds = QuotaKey.Window.day.milliseconds

    private func elapsed(now: UInt64) -> Double {
        let start = window &* windowMilliseconds
        return now > start ? min(1, Double(now - start) / Double(windowMilliseconds)) : 0
    }

    /// The usage of a whole window, extrapolated from the current rate.
    private func rate(now: UInt64) -> Double {
        Double(taken) / max(elapsed(now: now), 1 / Double(Self.retryDivisor))
    }

    /// Our expected need until the window ends, from the usage so far and, with decreasing weight, that of earlier windows.
    private func likelyNeed(now: UInt64) -> Int {
        let fractionLeft = 1 - elapsed(now: now)
        return Int(min(max(rate(now: now), Double(takenBefore) * fractionLeft) * fractionLeft, Double(Self.maxAmount)))
    }

    // MARK: Persistence

    var snapshot: QuotaSnapshot.Count {
        QuotaSnapshot.Count(
            quota: quota, window: window, taken: taken, borrowed: borrowed,
            lenders: lenders.map { QuotaSnapshot.Lender(node: $0.node, given: $0.granted) }, lent: lent,
            lentAhead: lentAhead,
            borrowers: borrowers.snapshot)
    }

    /// What to save at the time `now`: the counts of the windows that had not ended at `certain`. That of the present window is last.
    func counts(since certain: UInt64, now: UInt64) -> [QuotaSnapshot.Count] {
        var present = self
        present.update(limit: quota.limit, now: now)
        let first = quota.key.window.number(at: certain)
        let left = present.leftWindows.all.filter { $0.window >= first }.map {
            QuotaSnapshot.Count(quota: quota, window: $0.window, taken: $0.taken, borrowed: $0.borrowed, lent: $0.lent)
        }
        return present.use.isEmpty && present.lentAhead == 0 ? left : left + [present.snapshot]
    }

    mutating func restore(_ count: QuotaSnapshot.Count) {
        // A lease for the current window may have been granted during the previous one.
        if count.window &+ 1 == window {
            lent = Self.clamped(count.lentAhead)
            borrowers = QuotaBorrowers(count.borrowers)
            borrowers.begin(windowsPassed: 1)
        }
        guard count.window == window else {
            return leftWindows.add(
                LeftWindows.Use(
                    window: count.window, taken: Self.clamped(count.taken), lent: Self.clamped(count.lent),
                    borrowed: Self.clamped(count.borrowed)))
        }
        lentAhead = Self.clamped(count.lentAhead)
        taken = Self.clamped(count.taken)
        borrowed = Self.clamped(count.borrowed)
        lenders = count.lenders.map { QuotaLender(node: $0.node, granted: Self.clamped($0.given)) }
        lent = Self.clamped(count.lent)
        borrowers = QuotaBorrowers(count.borrowers)
        if taken > 0 { takenIn = window }
    }
}

/// A node that this one borrows from, for one window of one limit.
struct QuotaLender: Sendable {
    let node: NodeID
    /// The lender's own share.
    var share = 0
    var granted = 0
    /// The amount of the outstanding request.
    var requested = 0
    /// The lender was exhausted; do not ask again before this time, in milliseconds since 1970.
    var exhaustedUntil: UInt64 = 0
}

/// How much of this node's share of one limit other sites hold and want. A lender uses it to keep one site from leasing what the others are
/// likely to request.
struct QuotaBorrowers: Sendable {
    struct Borrower: Sendable {
        let site: String
        /// Amounts lent to the site's nodes from the current and the next window.
        var lent = 0
        var lentAhead = 0
        /// The most that the site would hold if all its requests had been granted.
        var wanted = 0
        var wantedAhead = 0
        /// The demand in earlier windows, halved for each window of age.
        var wantedBefore = 0

        /// What it is likely to ask for in a whole window.
        var need: Int { max(wanted, wantedBefore) }
    }

    private(set) var all: [Borrower] = []

    /// Starts a new window.
    ///
    /// - Parameter windowsPassed: the number of windows since the previous one.
    mutating func begin(windowsPassed: UInt64) {
        for index in all.indices {
            let isNext = windowsPassed == 1
            let before = max(all[index].wanted, all[index].wantedBefore / 2)
            all[index].wantedBefore = QuotaAccount.decayed(before, windows: windowsPassed &- 1)
            all[index].lent = isNext ? all[index].lentAhead : 0
            all[index].wanted = isNext ? all[index].wantedAhead : 0
            (all[index].lentAhead, all[index].wantedAhead) = (0, 0)
        }
        all.removeAll { $0.need == 0 && $0.lent == 0 }
    }

    /// Records a site's demand, whether or not it is granted.
    mutating func recordDemand(_ site: String, wants amount: Int, isAhead: Bool) {
        let index = index(of: site)
        let (held, wanted) = isAhead ? (\Borrower.lentAhead, \Borrower.wantedAhead) : (\Borrower.lent, \Borrower.wanted)
        all[index][keyPath: wanted] = max(
            all[index][keyPath: wanted], QuotaAccount.clamped(all[index][keyPath: held] + QuotaAccount.clamped(amount)))
    }

    mutating func lend(_ amount: Int, to site: String, isAhead: Bool) {
        let index = index(of: site)
        if isAhead { all[index].lentAhead += amount } else { all[index].lent += amount }
    }

    func lent(to site: String, isAhead: Bool) -> Int {
        all.first { $0.site == site }.map { isAhead ? $0.lentAhead : $0.lent } ?? 0
    }

    /// The amount withheld from a site for the other sites: each one's expected need in the rest of the window, up to an equal split of the
    /// lendable amount.
    ///
    /// - Parameters:
    ///   - lendable: the amount that can be lent in the whole window, including what is already lent.
    ///   - fractionLeft: the remaining fraction of the window.
    func reserved(from site: String, of lendable: Int, fractionLeft: Double, isAhead: Bool) -> Int {
        let others = all.filter { $0.site != site && $0.need > 0 }
        let equalSplit = max(0, lendable) / (others.count + 1)
        return others.reduce(0) { sum, other in
            let due = min(other.need, equalSplit)
            return sum
                + max(0, min(due - (isAhead ? other.lentAhead : other.lent), Int((Double(due) * fractionLeft).rounded())))
        }
    }

    private mutating func index(of site: String) -> Int {
        if let known = all.firstIndex(where: { $0.site == site }) { return known }
        all.append(Borrower(site: site))
        return all.count - 1
    }

    // MARK: Persistence

    /// The state to persist; nil if no site has borrowed.
    var snapshot: [QuotaSnapshot.Borrower]? {
        all.isEmpty
            ? nil
            : all.map { QuotaSnapshot.Borrower(site: $0.site, lent: $0.lent, lentAhead: $0.lentAhead, wanted: $0.need) }
    }

    init(_ snapshot: [QuotaSnapshot.Borrower]? = nil) {
        all = (snapshot ?? []).map {
            Borrower(
                site: $0.site, lent: QuotaAccount.clamped($0.lent), lentAhead: QuotaAccount.clamped($0.lentAhead),
                wanted: QuotaAccount.clamped($0.wanted))
        }
    }
}

/// Accounts by key, mutated in place. A dictionary of values this large would move each one out and back, with a heap allocation.
struct QuotaTable: Sendable {
    private var indexByKey: [QuotaKey: Int] = [:]
    private(set) var accounts: [QuotaAccount] = []
    /// Number of accounts created for each other site.
    private(set) var openedBy: [String: Int] = [:]

    var count: Int { accounts.count }

    func contains(_ key: QuotaKey) -> Bool { indexByKey[key] != nil }

    subscript(key: QuotaKey) -> QuotaAccount? { indexByKey[key].map { accounts[$0] } }

    /// Mutates an existing account.
    @discardableResult
    mutating func change<Result>(_ key: QuotaKey, _ body: (inout QuotaAccount) -> Result) -> Result? {
        guard let index = indexByKey[key] else { return nil }
        return body(&accounts[index])
    }

    /// Mutates an account, creating it first if needed.
    mutating func change<Result>(
        _ key: QuotaKey, orCreate account: @autoclosure () -> QuotaAccount, _ body: (inout QuotaAccount) -> Result
    ) -> Result {
        let index: Int
        if let known = indexByKey[key] {
            index = known
        } else {
            index = accounts.count
            let created = account()
            accounts.append(created)
            indexByKey[key] = index
            if let site = created.openedBy { openedBy[site, default: 0] += 1 }
        }
        return body(&accounts[index])
    }

    mutating func retain(_ shouldKeep: (QuotaAccount) -> Bool) {
        accounts.removeAll { !shouldKeep($0) }
        indexByKey.removeAll(keepingCapacity: true)
        openedBy.removeAll()
        for (index, account) in accounts.enumerated() {
            indexByKey[account.quota.key] = index
            if let site = account.openedBy { openedBy[site, default: 0] += 1 }
        }
    }
}
