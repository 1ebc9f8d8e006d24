/// One node's view of the members that hold shares of the federation's limits.
///
/// Shares are computed, not assigned. Their sum never exceeds the limit as long as every node that uses its share counts all others that do. A
/// missing node is therefore counted for as long as it might merely be partitioned, and a new node has no share until all members confirm that
/// they count it.
struct QuotaMembers: Sendable {
    struct Member: Sendable {
        let id: NodeID
        let hash: UInt64
        /// When the member was last seen in a state other than dead or left.
        var seenAt: Instant
        var isAlive = false
        /// Whether it may hold a share of the current minute, not only of the day.
        var isInMinute = true
        /// Whether it confirmed that it counts us, and knew of no member that we do not count.
        var countsUs = false
        /// Whether it counted us before our restart.
        var countedUs = false
        /// When it was last asked to count us.
        var requestedAt: Instant?
        /// The latest windows in which we had used our shares before we counted it.
        var used: QuotaWindows
        /// Whether it knows that it has no share in those windows, so that ours need not shrink in them.
        var isNotified = false
    }

    let me: UInt64
    let site: String
    private let startedAt: Instant
    let settings: QuotaSettings
    private(set) var byName: [NodeID: Member] = [:]
    /// Sites of members, with ours.
    private var sites: Set<String>
    /// The other members that count in the current windows.
    private var minute: [UInt64] = []
    private var day: [UInt64] = []
    /// Members that know they have no share in certain windows.
    private var excludedByMember: [UInt64: QuotaWindows] = [:]
    /// Incremented whenever shares may have changed.
    private(set) var membershipVersion: UInt64 = 1
    /// Whether all others count us.
    private(set) var isSettled: Bool
    /// Windows in which we have no share even when settled. Others may have used it before they knew of us, or we did before a restart.
    private var excluded: [QuotaKey.Window: Set<UInt64>] = [:]

    /// - Parameter isAlone: whether there are no other nodes.
    init(me: NodeID, isAlone: Bool, settings: QuotaSettings, now: Instant) {
        self.me = me.digestHash
        site = me.site
        sites = [me.site]
        self.settings = settings
        startedAt = now
        isSettled = isAlone
    }

    var siteCount: Int { sites.count }

    /// The other members that may hold a share in a window.
    func counted(_ window: QuotaKey.Window, _ number: UInt64) -> [UInt64] {
        let all = window == .minute ? minute : day
        return excludedByMember.isEmpty ? all : all.filter { excludedByMember[$0]?.covers(window, number) != true }
    }

    /// The other members that may hold a share of this key's limit in a window.
    func counted(_ key: QuotaKey, _ number: UInt64) -> [UInt64] {
        let all = counted(key.window, number)
        guard let site = key.site else { return all }
        let own = Set(byName.values.lazy.filter { $0.id.site == site }.map(\.hash))
        return all.filter { own.contains($0) }
    }

    /// Whether our share of a limit in a window is ours to use.
    func owns(_ key: QuotaKey, _ number: UInt64) -> Bool {
        (key.site == nil || key.site == site) && owns(key.window, number)
    }

    /// The number of members, including us, that may have used shares in the current windows.
    var counts: QuotaWindows { QuotaWindows(minute: UInt64(minute.count) + 1, day: UInt64(day.count) + 1) }

    /// Whether our share of that window is ours to use.
    func owns(_ window: QuotaKey.Window, _ number: UInt64) -> Bool { isSettled && !isExcluded(window, number) }

    private func isExcluded(_ window: QuotaKey.Window, _ number: UInt64) -> Bool {
        excluded[window]?.contains(number) == true
    }

    /// Number of excluded windows above which old ones are pruned. Only those near the current one matter, allowing for clock skew.
    private static let maxExcludedWindows = 16

    mutating func exclude(_ window: QuotaKey.Window, _ number: UInt64, present: QuotaWindows) {
        let now = present[window]
        guard max(now, number) - min(now, number) <= 2, excluded[window, default: []].insert(number).inserted else { return }
        if let all = excluded[window], all.count > Self.maxExcludedWindows {
            excluded[window] = all.filter { max(now, $0) - min(now, $0) <= 2 }
        }
        membershipVersion += 1
    }

    // MARK: Others

    /// Counts a node from now on.
    @discardableResult
    mutating func addMember(_ id: NodeID, used: QuotaWindows, now: Instant) -> Member {
        let known = byName[id]
        if let known, known.isInMinute { return known }
        var member = Member(id: id, hash: id.digestHash, seenAt: now, isAlive: true, used: used)
        if let known {
            // If it was counted all day, no other node received its share of that day.
            member.used.day = known.used.day
        } else {
            day.append(member.hash)
        }
        minute.append(member.hash)
        byName[id] = member
        sites.insert(id.site)
        membershipVersion += 1
        return member
    }

    /// Records that a new member is being notified of the windows in which it has no share. We keep that part.
    mutating func markNotified(_ id: NodeID) {
        guard let member = byName[id], !member.isNotified else { return }
        byName[id]?.isNotified = true
        guard member.used != QuotaWindows() else { return }
        excludedByMember[member.hash] = member.used
        membershipVersion += 1
    }

    /// Updates the members from gossip.
    ///
    /// - Parameter wall: milliseconds since 1970. Only the offset within each window is used, so that a clock jump does not expire members.
    mutating func observe(_ nodes: [(id: NodeID, state: NodeState)], used: QuotaWindows, now: Instant, wall: UInt64) {
        for id in Array(byName.keys) { byName[id]?.isAlive = false }
        for (id, state) in nodes where id.digestHash != me && id.federation == nil {
            // A node that left is counted as long as a dead one: it may have rejoined a partition that never learned that it left.
            guard state != .dead, state != .left else { continue }
            addMember(id, used: used, now: now)
            byName[id]?.seenAt = now
            byName[id]?.isAlive = state == .alive
        }
        // A member that counts in the current minute also counts in the current day.
        byName = byName.filter { counts($0.value, in: .day, now, wall) }
        for (id, member) in byName {
            let isInMinute = counts(member, in: .minute, now, wall)
            byName[id]?.isInMinute = isInMinute
        }
        let counted = (byName.values.filter(\.isInMinute).map(\.hash).sorted(), byName.values.map(\.hash).sorted())
        if counted.0 != minute || counted.1 != day {
            (minute, day) = counted
            sites = Set(byName.keys.lazy.map(\.site)).union([site])
            membershipVersion += 1
        }
        if !excludedByMember.isEmpty {
            let present = QuotaWindows(at: wall)
            excludedByMember = excludedByMember.filter { $0.value.minute >= present.minute || $0.value.day >= present.day }
        }
        settle(now, QuotaWindows(at: wall))
    }

    /// Whether a member may have used a share in the present window, or may yet.
    private func counts(_ member: Member, in window: QuotaKey.Window, _ now: Instant, _ wall: UInt64) -> Bool {
        let elapsed = Double(wall % window.milliseconds) / 1000
        return now.seconds(since: member.seenAt) <= elapsed + settings.memberSeconds
    }

    // MARK: Being counted

    /// Handles a member's confirmation that it counts us.
    ///
    /// - Parameter present: the current windows.
    mutating func onReply(_ reply: QuotaReply, from id: NodeID, present: QuotaWindows, now: Instant) {
        guard !isSettled, let member = byName[id], !member.countsUs else { return }
        for window in QuotaKey.Window.withShares where reply.used[window] > 0 {
            exclude(window, reply.used[window], present: present)
            exclude(window, reply.used[window] - 1, present: present)
        }
        // It knows members that we do not. Wait until we learn of them or they expire.
        guard reply.members.minute <= counts.minute else { return }
        byName[id]?.countsUs = true
        // A member unknown to us may have used a share today.
        if reply.members.day > counts.day { exclude(.day, present.day, present: present) }
        settle(now, present)
    }

    private mutating func settle(_ now: Instant, _ present: QuotaWindows) {
        guard !isSettled else { return }
        let waited = now.seconds(since: startedAt)
        let isDiscoveryOver = waited >= settings.aloneSeconds
        // A member that counted us before our restart, and is now dead or partitioned, still counts us.
        let allCount = byName.values.allSatisfy { $0.countsUs || isDiscoveryOver && $0.countedUs && !$0.isAlive }
        guard allCount && (isDiscoveryOver || !byName.isEmpty) || waited >= settings.memberSeconds else { return }
        isSettled = true
        membershipVersion += 1
        // A member that did not count us, or never said since when, may have used the whole limit.
        let isConfirmed = allCount && byName.values.allSatisfy { $0.countsUs || $0.requestedAt == nil }
        if !isConfirmed { for window in QuotaKey.Window.withShares { exclude(window, present[window], present: present) } }
    }

    /// The members to ask now to count us.
    mutating func membersToGreet(now: Instant) -> [NodeID] {
        guard !isSettled else { return [] }
        let due = byName.values.filter { member in
            member.isAlive && !member.countsUs
                && member.requestedAt.map { now.seconds(since: $0) >= settings.greetingSeconds } ?? true
        }.map(\.id).sorted().prefix(settings.greetings)
        for id in due { byName[id]?.requestedAt = now }
        return Array(due)
    }

    // MARK: Persistence

    mutating func restore(_ snapshot: QuotaSnapshot, downSeconds: Double, present: QuotaWindows, now: Instant) {
        for pair in snapshot.barred {
            for window in QuotaKey.Window.withShares { exclude(window, pair[window], present: present) }
        }
        for member in snapshot.members {
            let hash = member.node.digestHash
            let unseen = max(0, member.unseenSeconds) + downSeconds
            guard hash != me, unseen < settings.memberSeconds else { continue }
            var known = Member(
                id: member.node, hash: hash, seenAt: now.adding(seconds: -unseen), used: member.without ?? QuotaWindows())
            known.countedUs = member.countsUs
            known.isNotified = member.without != nil
            byName[member.node] = known
            sites.insert(member.node.site)
            excludedByMember[hash] = member.without
        }
        guard !byName.isEmpty else { return }
        minute = byName.values.map(\.hash).sorted()
        day = minute
        isSettled = false
        membershipVersion += 1
    }

    func snapshot(now: Instant) -> [QuotaSnapshot.Member] {
        byName.values.map {
            QuotaSnapshot.Member(
                node: $0.id, unseenSeconds: max(0, now.seconds(since: $0.seenAt)), countsUs: isSettled || $0.countsUs,
                without: $0.isNotified ? $0.used : nil)
        }.sorted { $0.node < $1.node }
    }

    /// The windows in which we have no share, as minute and day pairs padded with 0.
    var excludedWindowPairs: [QuotaWindows] {
        let (minutes, days) = ((excluded[.minute] ?? []).sorted(), (excluded[.day] ?? []).sorted())
        return (0..<max(minutes.count, days.count)).map {
            QuotaWindows(minute: $0 < minutes.count ? minutes[$0] : 0, day: $0 < days.count ? days[$0] : 0)
        }
    }
}

extension QuotaMembers {
    /// The number of members that hold shares of a limit: all, if each share is large enough to be useful; otherwise fewer, so that a node that
    /// needs the whole limit has few to ask. The holders differ from key to key.
    private func holderCount(limit: Int, _ unit: QuotaKey.Unit, _ count: Int) -> Int {
        let minShare = unit == .requests ? settings.requestsWorth : settings.tokensWorth
        return max(1, min(count, max(settings.minHolders, limit / minShare)))
    }

    /// A member's rank weight for a key (rendezvous hashing: Thaler, Ravishankar 1998). Counting more members never improves any member's rank.
    private static func weight(_ stableHash: UInt64, _ member: UInt64) -> UInt64 { mix64(stableHash ^ member) }

    private static func share(of limit: Int, rank: Int, among holderCount: Int) -> Int {
        rank < holderCount ? limit / holderCount + (rank < limit % holderCount ? 1 : 0) : 0
    }

    /// This node's share of a limit in a window.
    func share(_ stableHash: UInt64, limit: Int, _ key: QuotaKey, _ number: UInt64) -> Int {
        guard owns(key, number) else { return 0 }
        let others = counted(key, number)
        let own = Self.weight(stableHash, me)
        let rank = others.count { Self.weight(stableHash, $0) > own }
        return Self.share(of: limit, rank: rank, among: holderCount(limit: limit, key.unit, others.count + 1))
    }

    /// The reachable members that hold a share of a limit, with their shares.
    ///
    /// The order depends on the requester, so that two borrowers do not start with the same lender.
    func lenders(_ stableHash: UInt64, limit: Int, _ key: QuotaKey, _ number: UInt64) -> [(id: NodeID, share: Int)] {
        var weights = counted(key, number).map { Self.weight(stableHash, $0) }
        if owns(key, number) { weights.append(Self.weight(stableHash, me)) }
        weights.sort(by: >)
        let holderCount = holderCount(limit: limit, key.unit, weights.count)
        weights.removeLast(max(0, weights.count - holderCount))
        guard let last = weights.last else { return [] }
        let found = byName.values.compactMap { member -> (id: NodeID, share: Int, order: UInt64)? in
            let weight = Self.weight(stableHash, member.hash)
            guard member.isAlive, weight >= last, let rank = weights.firstIndex(of: weight) else { return nil }
            return (member.id, Self.share(of: limit, rank: rank, among: holderCount), mix64(weight ^ me))
        }
        return found.filter { $0.share > 0 }.sorted { $0.order < $1.order }.map { ($0.id, $0.share) }
    }
}
