import Base
import CLinux
import Gossip
import Planning
import Selection

/// What a pool needs to know of the jobs that its servers come from.
package protocol ServerSupplier: Sendable {
    /// Its servers and plans for gossip; nil unless it starts them for other sites too.
    var report: ServerReport? { get }
    /// The state of the model while no server takes requests.
    var vacancy: Observation { get }
}

/// The servers of one model, each with its own health, slots and end. The model's gate admits as many requests as they have slots together,
/// and the mesh sees them as one.
package final class ServerPool: Sendable {
    /// One server, as operators see it.
    package struct Member: Sendable {
        package let name: String
        package let server: InferenceServer
        /// Requests that this node runs there.
        package fileprivate(set) var running = 0
        /// Whether it may be given new requests while it answers.
        package fileprivate(set) var isOpen: Bool
        fileprivate var observation = Observation(state: .unknown)
        /// The server's own counts.
        fileprivate var reported = (running: 0, waiting: 0)
        fileprivate var measuredSlots: Int?
        fileprivate var end: End?
        /// Others are preferred until this time, in monotonic nanoseconds.
        fileprivate var avoidedUntil: UInt64 = 0
        fileprivate var ejection = Ejection()
        fileprivate let tag: UInt32

        package var state: ModelState { observation.state }
        /// Whether it is left out because it hangs or keeps failing.
        package var isEjected: Bool { ejection.isEjected }
        fileprivate var isUsable: Bool { isOpen && state == .running }
        fileprivate var isTrusted: Bool { isUsable && !isEjected }
    }

    /// When a server's job ends.
    package struct End: Sendable {
        /// In monotonic nanoseconds.
        let at: UInt64
        /// How long the job runs in all.
        let walltimeSeconds: Double

        package init(at: UInt64, walltimeSeconds: Double) { (self.at, self.walltimeSeconds) = (at, walltimeSeconds) }

        /// A request that no job of this length could finish is still taken by a young one.
        func outlasts(_ seconds: Double, now: UInt64) -> Bool {
            Double(at - min(now, at)) * 1e-9 >= min(seconds, walltimeSeconds / 2)
        }
    }

    private struct State {
        var members: [Member] = []
        /// The index of each server in `members`.
        private var indices: [ObjectIdentifier: Int] = [:]
        var supplier: (any ServerSupplier)?
        var consent = StartSettings()
        var arrivals = Arrivals()
        /// The gate's count of requests that it could not even queue, at the last `takeLoad`.
        var turnedAway = 0
        /// When a server last answered, and how long that took, in monotonic nanoseconds.
        var lastAnswer: (at: UInt64, nanoseconds: UInt64) = (0, 0)

        func index(of server: InferenceServer) -> Int? { indices[ObjectIdentifier(server)] }

        mutating func replaceMembers(with next: [Member]) {
            members = next
            indices = Dictionary(uniqueKeysWithValues: next.indices.map { (ObjectIdentifier(next[$0].server), $0) })
        }
    }

    package let gate: Gate
    private let declaredSlots: Int?
    /// How the slots of a server are found if they are not declared.
    private let settings: Gate.Settings
    private let state = Locked(State())
    /// Which server has each conversation's prompt.
    private let affinities = AffinityTable(count: 8192)
    /// Held while the pool's state is applied to its model, so that an older one never replaces a newer one.
    let publishing = Locked(())

    /// How long a server is avoided after it has failed a request, in nanoseconds.
    private static let avoidance: UInt64 = 2_000_000_000
    /// A request that has waited this many times as long as another server took is overdue.
    private static let overdueFactor: UInt64 = 4

    /// - Parameter slots: those of each server, if they are declared.
    package init(slots: Int?, settings: Gate.Settings) {
        (declaredSlots, self.settings) = (slots, settings)
        var unmeasured = settings
        unmeasured.feedback = .off
        gate = Gate(slots: slots, settings: unmeasured)
    }

    // MARK: Membership

    package var members: [Member] { state.withLock { $0.members } }

    /// Nil if the server has left the pool.
    package func member(_ server: InferenceServer) -> Member? {
        state.withLock { state in state.index(of: server).map { state.members[$0] } }
    }

    package var supplier: (any ServerSupplier)? { state.withLock { $0.supplier } }

    /// - Parameter consent: which other sites' users may cause jobs.
    package func setSupplier(_ supplier: any ServerSupplier, consent: StartSettings) {
        state.withLock { ($0.supplier, $0.consent) = (supplier, consent) }
        gate.setLending(!consent.sites.isEmpty)
    }

    package func add(_ server: InferenceServer, name: String, isOpen: Bool = true) {
        state.withLock { state in
            guard state.index(of: server) == nil else { return }
            let member = Member(name: name, server: server, isOpen: isOpen, tag: AffinityKey.tag(name))
            state.replaceMembers(with: state.members + [member])
        }
    }

    /// Starts with the open servers of the pool that this one replaces, and with what is known of them. Their requests stay there.
    package func inheritServers(from old: ServerPool) {
        var inherited = old.members.filter(\.isOpen)
        for index in inherited.indices { inherited[index].running = 0 }
        state.withLock { state in
            state.replaceMembers(with: inherited)
            resize(inherited)
        }
    }

    package func remove(_ server: InferenceServer) {
        state.withLock { state in
            state.replaceMembers(with: state.members.filter { $0.server !== server })
            resize(state.members)
        }
    }

    package func set(_ server: InferenceServer, isOpen: Bool, end: End?) {
        change(server) { ($0.isOpen, $0.end) = (isOpen, end) }
    }

    /// - Returns: whether the poll differs from the server's last one.
    @discardableResult
    func observe(_ observation: Observation, load: (running: Int, waiting: Int), of server: InferenceServer) -> Bool {
        let observation = observation.bounded
        var hasChanged = false
        change(server) { member in
            hasChanged = member.observation != observation || member.reported != load
            // It has been restarted.
            if member.state != .running, observation.state == .running { member.ejection = Ejection() }
            member.observation = observation
            member.reported = load
        }
        return hasChanged
    }

    /// Changes what the last poll of a server showed.
    func amend(_ server: InferenceServer, _ body: (inout Observation) -> Void) { change(server) { body(&$0.observation) } }

    private func change(_ server: InferenceServer, _ body: (inout Member) -> Void) {
        state.withLock { state in
            guard let index = state.index(of: server) else { return }
            let before = offeredSlots(of: state.members[index])
            body(&state.members[index])
            // Most changes are polls that show nothing new, and must not cost time for each of the other servers.
            if offeredSlots(of: state.members[index]) != before { resize(state.members) }
        }
    }

    // MARK: Slots

    package func slots(of member: Member) -> Int {
        let known = declaredSlots ?? member.observation.slots.flatMap { $0 > 0 ? $0 : nil }
        guard settings.feedback == .on || settings.feedback == .whereUnknown && known == nil else {
            return known ?? settings.assumedSlots
        }
        return min(known ?? settings.mostSlots, member.measuredSlots ?? .max)
    }

    /// All of a member that the gate's size depends on, but its requests.
    private func offeredSlots(of member: Member) -> (count: Int, isUsable: Bool, isTrusted: Bool) {
        (slots(of: member), member.isUsable, member.isTrusted)
    }

    /// A server that takes no more requests counts with those that it still runs, which hold slots of the gate.
    private func resize(_ members: [Member]) {
        guard members.contains(where: \.isUsable) else { return }
        let ignoresEjections = !members.contains(where: \.isTrusted)
        let total = members.reduce(0) { total, member in
            let takesRequests = ignoresEjections ? member.isUsable : member.isTrusted
            return total + (takesRequests ? slots(of: member) : member.running)
        }
        gate.resize(slots: total)
    }

    /// One server's part of the demand.
    func demand(at server: InferenceServer) -> Gate.Demand {
        let queued = gate.counts.waiting
        return state.withLock { state in
            guard let index = state.index(of: server) else { return Gate.Demand() }
            let member = state.members[index]
            let isFull = member.running >= slots(of: member)
            return Gate.Demand(running: member.running, queued: isFull ? queued / state.members.count : 0, wasFull: isFull)
        }
    }

    func setMeasuredLimit(_ limit: Int?, of server: InferenceServer) { change(server) { $0.measuredSlots = limit } }

    // MARK: Choosing a server

    package enum Pick {
        /// `hasOther`: the request could move on to another server.
        case server(InferenceServer, hasOther: Bool)
        /// Every server would end before the request.
        case endsTooSoon
        case none
    }

    /// Picks the server for a request that has its slot. Each pick must be balanced by one `leave`. If all servers are ejected, none is.
    ///
    /// - Parameters:
    ///   - key: the request's affinity key, or 0.
    ///   - seconds: how long the request may take.
    package func take(for key: UInt64, seconds: Double, excluding tried: [InferenceServer], now: UInt64) -> Pick {
        let remembered = affinities.place(of: key)
        return state.withLock { state in
            var best: Int?
            var familiar: Int?
            var tested: Int?
            var hasUsable = false
            var eligible = 0
            let ignoresEjections = !state.members.contains(where: \.isTrusted)
            // A server whose limit was not measured yet is presumably like the others.
            let typical = state.members.reduce(Int.max) { min($0, $1.measuredSlots ?? .max) }
            func rank(_ index: Int) -> (Int, Double) {
                let member = state.members[index]
                let slots = slots(of: member)
                let size = member.measuredSlots == nil && declaredSlots == nil ? min(slots, typical) : slots
                let penalty = (member.avoidedUntil > now ? 2 : 0) + (member.running >= slots ? 1 : 0)
                return (penalty, Double(member.running) / Double(size))
            }
            for (index, member) in state.members.enumerated()
            where member.isUsable && !tried.contains(where: { $0 === member.server }) {
                let outlasts = member.end?.outlasts(seconds, now: now) ?? true
                // A request that has failed already has no time for experiments.
                if outlasts, tried.isEmpty, member.ejection.isTestDue(now: now) { tested = index }
                guard ignoresEjections || !member.isEjected else { continue }
                hasUsable = true
                guard outlasts else { continue }
                eligible += 1
                if member.tag == remembered, rank(index).0 == 0 { familiar = index }
                if best.map({ rank(index) < rank($0) }) ?? true { best = index }
            }
            guard var chosen = best else { return hasUsable ? .endsTooSoon : .none }
            // One key may stand for many requests, which must not pile up at one server.
            if let familiar, state.members[familiar].running <= 2 * state.members[chosen].running + 8 { chosen = familiar }
            if let tested {
                chosen = tested
                state.members[tested].ejection.onTest(now: now)
            }
            state.members[chosen].running += 1
            affinities.served(key, by: state.members[chosen].tag)
            return .server(state.members[chosen].server, hasOther: eligible > 1 || chosen != best)
        }
    }

    package func hasTrustedServer(besides excluded: [InferenceServer]) -> Bool {
        members.contains { member in member.isTrusted && !excluded.contains { $0 === member.server } }
    }

    /// Call this before the request's slot is released, so that the next request finds the room.
    package func leave(_ server: InferenceServer) {
        state.withLock { state in
            guard let index = state.index(of: server) else { return }
            state.members[index].running -= 1
            if !state.members[index].isTrusted { resize(state.members) }
        }
    }

    package func avoid(_ server: InferenceServer, now: UInt64) { change(server) { $0.avoidedUntil = now &+ Self.avoidance } }

    // MARK: Judging servers

    /// - Parameter nanoseconds: how long the answer took.
    package func recordAnswer(by server: InferenceServer, nanoseconds: UInt64, now: UInt64) {
        server.didProgress(now: now)
        judge(server) { $0.onAnswer() }
        state.withLock { $0.lastAnswer = (now, nanoseconds) }
    }

    package func recordFailure(of server: InferenceServer, now: UInt64) { judge(server) { $0.onFailure(now: now) } }

    /// Whether a request should leave a server that has sent it nothing. A server that is found to hang is ejected.
    ///
    /// - Parameters:
    ///   - dueAt: when its first byte was due. All times are in monotonic nanoseconds.
    ///   - allowance: when even a slow server would have shown progress.
    package func hangs(_ server: InferenceServer, sentAt: UInt64, dueAt: UInt64, allowance: UInt64, now: UInt64) -> Bool {
        let silence = now - min(max(server.progressAt, sentAt), now)
        guard silence >= dueAt - min(sentAt, dueAt) else { return false }
        guard let member = member(server), member.state == .running else { return true }
        let lastAnswer = state.withLock { $0.lastAnswer }
        var hangs = member.ejection.hungAt.map { $0 > server.progressAt } ?? false
        if silence >= allowance - min(sentAt, allowance) { hangs = true }
        let isOverdue = lastAnswer.at > sentAt && lastAnswer.nanoseconds * Self.overdueFactor < silence
        judge(server) { ejection in
            if isOverdue, ejection.onOverdue(sentAt: sentAt, isAlone: member.running == 1) { hangs = true }
            if hangs { ejection.onHang(now: now) }
        }
        return hangs
    }

    private func judge(_ server: InferenceServer, _ event: (inout Ejection) -> Void) {
        let isEjected: Bool? = state.withLock { state in
            guard let index = state.index(of: server) else { return nil }
            let wasEjected = state.members[index].isEjected
            event(&state.members[index].ejection)
            guard state.members[index].isEjected != wasEjected else { return nil }
            resize(state.members)
            return !wasEjected
        }
        guard let isEjected else { return }
        server.report(isEjected ? "the server hangs or keeps failing, and is ejected" : "the ejected server answers again")
    }

    // MARK: The pool as a whole

    package var hasUsableServer: Bool { state.withLock { $0.members.contains(where: \.isUsable) } }

    /// The servers that take requests now.
    var usableServers: [InferenceServer] { state.withLock { $0.members.filter(\.isUsable).map(\.server) } }

    /// What holds for every server that takes requests. If none does, the state of the one that is closest to it.
    var observation: Observation {
        let (members, supplier) = state.withLock { ($0.members, $0.supplier) }
        let usable = members.filter(\.isUsable)
        guard var combined = usable.first?.observation else {
            let order: [ModelState] = [.starting, .queued, .unknown, .stopped, .failed]
            let closest = order.lazy.compactMap { state in members.first { $0.state == state } }.first ?? members.first
            var vacancy = supplier?.vacancy ?? closest?.observation ?? Observation(state: .offline)
            (vacancy.slots, vacancy.loadsOnRequest) = (nil, false)
            return vacancy
        }
        for other in usable.dropFirst().map(\.observation) {
            combined.contextTokens = [combined.contextTokens, other.contextTokens].compactMap { $0 }.min()
            combined.location = max(combined.location, other.location)
            combined.abilities.restrict(to: other.abilities)
            combined.adapters = Set(combined.adapters).intersection(other.adapters).sorted()
        }
        (combined.slots, combined.loadsOnRequest) = (nil, false)
        if let end = usable.map({ $0.end?.at ?? .max }).max(), end != .max {
            let seconds = Double(end - min(mesh_monotonic_ns(), end)) * 1e-9
            // Every change is gossiped.
            let step = seconds > 300 ? 60.0 : 5
            combined.walltimeRemainingSeconds = (seconds / step).rounded(.down) * step
        }
        return combined
    }

    /// The sum of what the servers that take requests say of their load.
    var reportedLoad: (running: Int, waiting: Int) {
        state.withLock { state in
            state.members.filter(\.isUsable).reduce((0, 0)) { ($0.0 + $1.reported.running, $0.1 + $1.reported.waiting) }
        }
    }

    /// Why a user of another site may not cause a job; nil if they may.
    package func refusal(of user: UserIdentity?, from site: String) -> String? {
        state.withLock { $0.consent.refusal(of: user, from: site) }
    }

    /// - Parameter site: the other site whose user is asking; nil for a user of this site.
    package func noteArrival(of user: UserIdentity?, from site: String?, _ priority: Priority) {
        state.withLock { state in
            guard state.supplier != nil else { return }
            state.arrivals.add(site.map { state.consent.admits(user, from: $0) ? .guest : .bystander } ?? priority.requester)
        }
    }

    /// The load now, with the arrivals since the last call.
    package func takeLoad() -> RequestLoad {
        let (admission, atServers) = (gate.snapshot, reportedLoad.waiting)
        let turnedAway = [Gate.Refusal.queueFull, .late].reduce(0) { $0 + (admission.statistics.refused[$1] ?? 0) }
        return state.withLock { state in
            var load = RequestLoad()
            load.slotsPerServer = state.members.filter(\.isUsable).map(slots).min() ?? declaredSlots ?? 1
            load.areSlotsEstimated = declaredSlots == nil
            // Clients that retry at once would otherwise look like many.
            let refused = min(turnedAway - state.turnedAway, load.slotsPerServer)
            load.running = max(admission.running - atServers, 0)
            load.waiting = admission.interactive + admission.batch + min(atServers, admission.running) + refused
            load.waitingBatch = admission.batch
            (load.arrivals, state.arrivals, state.turnedAway) = (state.arrivals, Arrivals(), turnedAway)
            return load
        }
    }
}
