import Base
import CLinux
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
        /// Requests that this node runs there, with those in `waiters`.
        package fileprivate(set) var running = 0
        /// Whether it may be given new requests while it answers.
        package fileprivate(set) var isOpen: Bool
        fileprivate var observation = Observation(state: .unknown)
        /// The server's own counts.
        fileprivate var reported = (running: 0, waiting: 0)
        fileprivate var measuredSlots: Int?
        fileprivate var size = ServerSize.single
        fileprivate var end: End?
        /// Others are preferred until this time, in monotonic nanoseconds.
        fileprivate var avoidedUntil: UInt64 = 0
        fileprivate var ejection = Ejection()
        let work: WorkTracker
        let pacer: Pacer?
        /// The requests that wait for one of its slots, because it has their prompts cached.
        fileprivate var waiters: [OneShotWaiter] = []

        package var state: ModelState { observation.state }
        /// Whether it is left out because it hangs or keeps failing.
        package var isEjected: Bool { ejection.isEjected }
        fileprivate var isUsable: Bool { isOpen && state == .running }
        fileprivate var isTrusted: Bool { isUsable && !isEjected }

        package var probeFaults: [ProbeFault] { observation.probe?.faults ?? [] }

        fileprivate func has(adapter: String?) -> Bool { adapter.map(observation.adapters.contains) ?? true }

        fileprivate func hasFailedProbe(of capabilities: Capabilities) -> Bool {
            !capabilities.isEmpty && probeFaults.contains { !$0.capability.isDisjoint(with: capabilities) }
        }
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
            let work = WorkTracker()
            let member = Member(
                name: name, server: server, isOpen: isOpen, work: work, pacer: settings.makePacer(work: work))
            state.replaceMembers(with: state.members + [member])
        }
    }

    /// Starts with the open servers of the pool that this one replaces, and with what is known of them. Their requests stay there.
    package func inheritServers(from old: ServerPool) {
        var inherited = old.members.filter(\.isOpen)
        for index in inherited.indices {
            inherited[index].running = 0
            inherited[index].waiters = []
        }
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
            if member.state != .running, observation.state == .running {
                member.ejection = Ejection()
                member.work.forget()
            }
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
        return min(known ?? settings.mostSlots(at: member.size), member.measuredSlots ?? .max)
    }

    /// All of a member that the gate's size depends on, but its requests.
    private func offeredSlots(of member: Member) -> (count: Int, isUsable: Bool, isTrusted: Bool) {
        (slots(of: member), member.isUsable, member.isTrusted)
    }

    /// A server that takes no more requests counts with those that it still runs, which hold slots of the gate.
    private func resize(_ members: [Member]) {
        guard members.contains(where: \.isUsable) else { return }
        let ignoresEjections = !members.contains(where: \.isTrusted)
        var total = 0
        var pacers: [Pacer] = []
        for member in members {
            let takesRequests = ignoresEjections ? member.isUsable : member.isTrusted
            total += takesRequests ? slots(of: member) : member.running
            guard takesRequests, let pacer = member.pacer else { continue }
            pacer.pace.withLock { $0.slots = slots(of: member) }
            pacers.append(pacer)
        }
        gate.setPacers(pacers)
        gate.resize(slots: total)
    }

    /// One server's part of the demand.
    func demand(at server: InferenceServer) -> Gate.Demand {
        let queued = gate.counts.waiting
        return state.withLock { state in
            guard let index = state.index(of: server) else { return Gate.Demand() }
            let member = state.members[index]
            let isFull = member.running >= slots(of: member)
            return Gate.Demand(
                running: member.running - member.waiters.count, queued: isFull ? queued / state.members.count : 0,
                wasFull: isFull)
        }
    }

    func setMeasuredLimit(_ limit: Int?, size: ServerSize, of server: InferenceServer) {
        change(server) { member in
            member.measuredSlots = limit
            member.size = size
        }
    }

    // MARK: Choosing a server

    /// What the choice of a server depends on.
    package struct Request {
        let prompt: PromptPrefixes?
        let answerTokens: Int
        /// The name of the LoRA adapter that it is for.
        let adapter: String?
        /// What it needs that some servers may do badly.
        let capabilities: Capabilities
        /// How long the request may take.
        var seconds: Double
        /// Whether it may wait for a full server that has its prompt cached.
        package var mayWait = true
        package var priority = Priority.interactive

        package init(for model: LocalModel, prompt: PromptPrefixes?, needs: borrowing RequestNeeds, seconds: Double) {
            adapter = model.isAdapter ? model.upstreamModel : nil
            self.prompt = prompt
            answerTokens = needs.answerTokens
            capabilities = needs.capabilities.intersection(ProbeResults.avoidedInPools)
            self.seconds = seconds
        }

        fileprivate func choose(among options: [ServerChoice.Option], now: UInt64) -> ServerChoice? {
            ServerChoice(among: options, prompt: prompt, answerTokens: answerTokens, mayWait: mayWait, now: now)
        }
    }

    package struct Assignment {
        package let server: InferenceServer
        package let work: WorkTracker
        package let pacer: Pacer?
        /// Whether the request could move on to another server.
        package let hasOther: Bool
        /// Set if the request must first wait for a slot of the server. If it gives up, it must `withdraw`.
        package fileprivate(set) var turn: (waiter: OneShotWaiter, deadline: UInt64)?
    }

    package enum Pick {
        case server(Assignment)
        /// Every server would end before the request.
        case endsTooSoon
        case none
    }

    /// Picks the server for a request that has its slot. Each pick must be balanced by one `leave`. If all servers are ejected, none is.
    package func take(for request: Request, excluding tried: [InferenceServer], now: UInt64) -> Pick {
        state.withLock { state in
            var options = options(among: state.members, for: request, excluding: tried, now: now)
            if settings.paces { ServerChoice.applyPaces(to: &options, forRow: request.priority == .batch, now: now) }
            guard let choice = request.choose(among: options, now: now) else {
                var brief = request
                brief.seconds = 0
                return self.options(among: state.members, for: brief, excluding: tried, now: now).isEmpty
                    ? .none : .endsTooSoon
            }
            // A request that has failed already has no time for experiments.
            let tested = state.members.lastIndex {
                tried.isEmpty && $0.ejection.isTestDue(now: now) && $0.isUsable && $0.has(adapter: request.adapter)
                    && !$0.hasFailedProbe(of: request.capabilities) && $0.end?.outlasts(request.seconds, now: now) ?? true
            }
            let chosen = tested ?? choice.member
            state.members[chosen].running += 1
            var assignment = Assignment(
                server: state.members[chosen].server, work: state.members[chosen].work,
                pacer: state.members[chosen].pacer,
                hasOther: options.count > 1 || chosen != choice.member)
            if tested != nil {
                state.members[chosen].ejection.onTest(now: now)
            } else if let seconds = choice.waitSeconds {
                let waiter = OneShotWaiter()
                state.members[chosen].waiters.append(waiter)
                assignment.turn = (waiter, now &+ LiveLoad.nanoseconds(seconds))
            }
            return .server(assignment)
        }
    }

    /// What a request would meet at the server that it would get now.
    package func outlook(for request: Request, now: UInt64) -> Outlook? {
        let options = state.withLock { self.options(among: $0.members, for: request, excluding: [], now: now) }
        return request.choose(among: options, now: now)?.outlook
    }

    private func options(among members: [Member], for request: Request, excluding tried: [InferenceServer], now: UInt64)
        -> [ServerChoice.Option]
    {
        let needed = request.capabilities
        let hasSoundServer =
            !needed.isEmpty
            && members.contains { $0.isUsable && $0.has(adapter: request.adapter) && !$0.hasFailedProbe(of: needed) }
        func suits(_ member: Member) -> Bool {
            member.has(adapter: request.adapter) && !(hasSoundServer && member.hasFailedProbe(of: needed))
        }
        let ignoresEjections = !members.contains { $0.isTrusted && suits($0) }
        // A server whose limit was not measured yet is presumably like the others.
        let typical = members.reduce(Int.max) { min($0, $1.measuredSlots ?? .max) }
        var options: [ServerChoice.Option] = []
        options.reserveCapacity(members.count)
        for (index, member) in members.enumerated() where ignoresEjections ? member.isUsable : member.isTrusted {
            guard suits(member), member.end?.outlasts(request.seconds, now: now) ?? true,
                !tried.contains(where: { $0 === member.server })
            else { continue }
            let slots = slots(of: member)
            let size = member.measuredSlots == nil && declaredSlots == nil ? min(slots, typical) : slots
            options.append(
                ServerChoice.Option(
                    member: index, work: member.work, pacer: member.pacer, slots: slots, taken: member.running,
                    occupancy: Double(member.running) / Double(size), isAvoided: member.avoidedUntil > now))
        }
        return options
    }

    /// Takes a request out of a server's queue. It must still `leave`.
    package func withdraw(_ waiter: OneShotWaiter, from server: InferenceServer) {
        change(server) { $0.waiters.removeAll { $0 === waiter } }
    }

    package func hasTrustedServer(besides excluded: [InferenceServer]) -> Bool {
        members.contains { member in member.isTrusted && !excluded.contains { $0 === member.server } }
    }

    /// Call this before the request's slot is released, so that the next request finds the room.
    package func leave(_ server: InferenceServer) {
        let next: OneShotWaiter? = state.withLock { state in
            guard let index = state.index(of: server) else { return nil }
            state.members[index].running -= 1
            if !state.members[index].isTrusted { resize(state.members) }
            let waiting = state.members[index].waiters.count
            guard waiting > 0, state.members[index].running - waiting < slots(of: state.members[index]) else { return nil }
            return state.members[index].waiters.removeFirst()
        }
        next?.grant()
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

    /// Whether a request has a choice of caches: of several servers, or of a server's ranks.
    package var hasSeveralCaches: Bool {
        state.withLock { $0.members.count > 1 || $0.members.first?.server.hasRanks == true }
    }

    func workReport(now: UInt64) -> WorkReport? {
        WorkTracker.report(on: members.compactMap { $0.isTrusted ? $0.work : nil }, now: now)
    }

    /// The servers that take requests now.
    var usableServers: [InferenceServer] { state.withLock { $0.members.filter(\.isUsable).map(\.server) } }

    /// What holds for every server that takes requests, and the adapters that any of them has. If none does, the state of the one that is closest to it.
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
            combined.adapters = Set(combined.adapters).union(other.adapters).sorted()
        }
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

    /// The requests that a server runs at once. Its pace keeps it from building the queue by which its slots would be measured.
    private func capacity(of member: Member) -> Int {
        let saturated = declaredSlots == nil ? member.pacer?.pace.withLock { $0.saturatedRunning } : nil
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
