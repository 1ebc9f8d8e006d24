import Base
import CLinux
import Dispatching
import Gossip
import Scaling
import Selection
import ServerProfiles
import Transport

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
        package internal(set) var running = 0
        /// Whether it may be given new requests while it answers.
        package internal(set) var isOpen: Bool
        var observation = Observation(state: .unknown)
        /// The server's own counts.
        var reported = (running: 0, waiting: 0)
        var measuredSlots: Int?
        /// See `Throttle`.
        var throttledSlots = Int.max
        var size = ServerSize.single
        var end: End?
        /// Others are preferred until this time, in monotonic nanoseconds.
        var avoidedUntil: UInt64 = 0
        var ejection = Ejection()
        /// See `PoolWeights`. An embedder awaits the first polls of the others, so that a pool shows one vector from its start.
        var lastWeights: PoolWeights.Server?
        var hasOtherWeights = false
        var awaitsOthers = false
        let cache = CacheTracker()
        /// What the dispatcher was last told of it.
        var offer = ServerOffer(isOpen: false)

        package var state: ModelState { observation.state }
        /// Whether it is left out because it hangs or keeps failing.
        package var isEjected: Bool { ejection.isEjected }
        var isUsable: Bool { isOpen && state == .running && !hasOtherWeights && !awaitsOthers }
        var isTrusted: Bool { isUsable && !isEjected }

        package var probeFaults: [ProbeFault] { observation.probe?.faults ?? [] }
    }

    /// When a server's job ends.
    package struct End: Sendable {
        /// In monotonic nanoseconds.
        let at: UInt64
        /// How long the job runs in all.
        let walltimeSeconds: Double

        package init(at: UInt64, walltimeSeconds: Double) { (self.at, self.walltimeSeconds) = (at, walltimeSeconds) }
    }

    struct State {
        var members: [Member] = []
        /// The index of each server in `members`.
        private var indices: [ObjectIdentifier: Int] = [:]
        var supplier: (any ServerSupplier)?
        var consent = StartSettings()
        var weights = PoolWeights()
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
    let declaredSlots: Int?
    /// How the slots of a server are found if they are not declared.
    let settings: Gate.Settings
    let state = Locked(State())
    /// Held while the pool's state is applied to its model, so that an older one never replaces a newer one.
    let publishing = Locked(())

    /// - Parameter slots: those of each server, if they are declared.
    package init(slots: Int?, settings: Gate.Settings) {
        (declaredSlots, self.settings) = (slots, settings)
        var unmeasured = settings
        unmeasured.feedback = .off
        gate = Gate(slots: slots, settings: unmeasured, hasPool: true)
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
            var member = Member(name: name, server: server, isOpen: isOpen)
            publishOffer(of: &member)
            state.replaceMembers(with: state.members + [member])
        }
    }

    /// Starts with the open servers of the pool that this one replaces, and with what is known of them. Their requests stay there.
    package func inheritServers(from old: ServerPool) {
        var inherited = old.members.filter(\.isOpen)
        for index in inherited.indices {
            inherited[index].running = 0
            inherited[index].throttledSlots = .max
            inherited[index].offer = ServerOffer(isOpen: false)
            publishOffer(of: &inherited[index])
        }
        let weights = old.state.withLock { $0.weights }
        state.withLock { state in
            state.weights = weights
            state.replaceMembers(with: inherited)
            resize(inherited)
        }
    }

    package func remove(_ server: InferenceServer) {
        state.withLock { state in
            state.replaceMembers(with: state.members.filter { $0.server !== server })
            state.chooseWeights()
            gate.remove(server: server.id)
            for index in state.members.indices { publishOffer(of: &state.members[index]) }
            resize(state.members)
        }
    }

    package func set(_ server: InferenceServer, isOpen: Bool, end: End?) {
        changeAndChooseWeights(server) { ($0.isOpen, $0.end) = (isOpen, end) }
    }

    /// - Parameter declared: the weights that the model's entry declares.
    /// - Returns: whether the poll differs from the server's last one.
    @discardableResult
    func observe(
        _ observation: Observation, load: (running: Int, waiting: Int), of server: InferenceServer, declared: Weights
    ) -> Bool {
        let observation = observation.bounded
        var hasChanged = false
        changeAndChooseWeights(server) { member in
            hasChanged = member.observation != observation || member.reported != load
            // It has been restarted.
            if member.state != .running, observation.state == .running {
                member.ejection = Ejection()
                member.cache.forget()
            }
            member.observation = observation
            member.reported = load
            guard observation.state == .running else { return }
            let weights = observation.evidentWeights
            member.lastWeights = PoolWeights.Server(
                weights: weights, contradictsEntry: declared.compared(to: weights) == .different)
        }
        return hasChanged
    }

    /// Changes what the last poll of a server showed.
    func amend(_ server: InferenceServer, _ body: (inout Observation) -> Void) { change(server) { body(&$0.observation) } }

    func change(_ server: InferenceServer, _ body: (inout Member) -> Void) {
        state.withLock { state in
            guard let index = state.index(of: server) else { return }
            let before = offeredSlots(of: state.members[index])
            body(&state.members[index])
            publishOffer(of: &state.members[index])
            if offeredSlots(of: state.members[index]) != before { resize(state.members) }
        }
    }

    // MARK: Slots

    package func slots(of member: Member) -> Int { min(unthrottledSlots(of: member), member.throttledSlots) }

    private func unthrottledSlots(of member: Member) -> Int {
        let known = declaredSlots ?? member.observation.slots.flatMap { $0 > 0 ? $0 : nil }
        guard settings.feedback == .on || settings.feedback == .whereUnknown && known == nil else {
            return known ?? settings.assumedSlots
        }
        return min(known ?? settings.mostSlots(at: member.size), member.measuredSlots ?? .max)
    }

    /// All of a member that the gate's size depends on, but its requests.
    func offeredSlots(of member: Member) -> (count: Int, isUsable: Bool, isTrusted: Bool) {
        (slots(of: member), member.isUsable, member.isTrusted)
    }

    /// A server that takes no more requests counts with those that it still runs, which hold slots of the gate.
    func resize(_ members: [Member]) {
        guard members.contains(where: \.isUsable) else { return }
        let ignoresEjections = !members.contains(where: \.isTrusted)
        var total = 0
        for member in members {
            let takesRequests = ignoresEjections ? member.isUsable : member.isTrusted
            total += takesRequests ? slots(of: member) : member.running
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

    func setMeasuredLimit(_ limit: Int?, size: ServerSize, of server: InferenceServer) {
        change(server) { member in
            member.measuredSlots = limit
            member.size = size
        }
    }

    func setThrottledLimit(_ limit: Int?, of server: InferenceServer) {
        change(server) { $0.throttledSlots = limit ?? .max }
    }

    // MARK: The pool as a whole

    package var hasUsableServer: Bool { state.withLock { $0.members.contains(where: \.isUsable) } }

    /// Whether a request has a choice of caches: of several servers, or of a server's ranks.
    package var hasSeveralCaches: Bool {
        state.withLock { $0.members.count > 1 || $0.members.first?.server.hasRanks == true }
    }

    /// The servers that take requests now.
    var usableServers: [InferenceServer] { state.withLock { $0.members.filter(\.isUsable).map(\.server) } }

    /// What holds for every server that takes requests, and the adapters that any of them has. If none does, the state of the one that is closest to it.
    var observation: Observation {
        let (all, supplier) = state.withLock { ($0.members, $0.supplier) }
        let members = all.filter { !$0.hasOtherWeights && !$0.awaitsOthers }
        let differing = all.count { $0.hasOtherWeights && $0.state == .running }
        let usable = members.filter(\.isUsable)
        guard var combined = usable.first?.observation else {
            let order: [ModelState] = [.starting, .queued, .unknown, .stopped, .failed]
            let closest = order.lazy.compactMap { state in members.first { $0.state == state } }.first ?? members.first
            var vacancy = supplier?.vacancy ?? closest?.observation ?? Observation(state: .offline)
            (vacancy.slots, vacancy.loadsOnRequest) = (nil, false)
            vacancy.evidence.differingServers = differing
            return vacancy
        }
        for other in usable.dropFirst().map(\.observation) {
            combined.contextTokens = [combined.contextTokens, other.contextTokens].compactMap { $0 }.min()
            combined.location = max(combined.location, other.location)
            combined.evidence.vector = combined.evidence.vector ?? other.evidence.vector
            combined.abilities.restrict(to: other.abilities)
            combined.adapters = Set(combined.adapters).union(other.adapters).sorted()
        }
        combined.evidence.differingServers = differing
        combined.probe = ProbeResults(ofPool: usable.map(\.observation))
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

    /// The requests that a server runs at once. The dispatcher keeps it from building the queue by which its slots would be measured.
    private func capacity(of member: Member) -> Int {
        let saturated = declaredSlots == nil ? gate.saturatedRunning(at: member.server.id) : nil
        return min(slots(of: member), saturated ?? .max)
    }

    /// The load now, with the arrivals since the last call.
    package func takeLoad() -> RequestLoad {
        let (admission, atServers) = (gate.snapshot, reportedLoad.waiting)
        let turnedAway = [Gate.Refusal.queueFull, .late].reduce(0) { $0 + (admission.statistics.refused[$1] ?? 0) }
        return state.withLock { state in
            var load = RequestLoad()
            load.slotsPerServer = state.members.filter(\.isUsable).map(capacity).min() ?? declaredSlots ?? 1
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
