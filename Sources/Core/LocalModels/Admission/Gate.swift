import Base
import CLinux
import Dispatching
import Gossip
import Scaling
import Selection
import ServerProfiles
import Synchronization
import Transport

/// Node-wide admission control for one model's backend. It runs the model's `Dispatcher` under a lock and with a clock, and lets requests wait
/// for its decisions. It rejects without queueing if the caller prefers another node, the queue is full, or the request would time out.
public final class Gate: Sendable {
    public enum Refusal: String, Error, Sendable, CaseIterable {
        /// No slot is free, and the caller does not want to wait.
        case full
        /// The queue is at its limit.
        case queueFull
        /// The expected wait exceeds the request's deadline or the queue timeout.
        case late
        /// The model is being stopped.
        case closed
        /// No slot came free in time.
        case timedOut
        case clientGone
        /// Another site has room, or the request has to choose again.
        case moved

        /// Why a wait was cancelled.
        fileprivate init(_ interruption: TransportError?) {
            switch interruption?.code {
            case .moved?: self = .moved
            case .congested?: self = .queueFull
            default: self = .clientGone
            }
        }
    }

    public let settings: Settings
    /// Whether `Dispatcher.reserve` is set, without the lock.
    private let hasReserve = Atomic(false)
    let state: Locked<GateState>
    private let predecessor = Locked<Gate?>(nil)
    /// The model's measured speed.
    public let speed = GenerationSpeed()
    /// The load that route selection reads. Updated with every change of state.
    public let load: LiveLoad

    /// - Parameter slots: the concurrency limit, or nil if it is not known yet.
    public init(slots: Int?, settings: Settings = Settings(), load: LiveLoad = LiveLoad(), hasPool: Bool = false) {
        self.settings = settings
        self.load = load
        var rules = Dispatcher.Settings()
        rules.queueLimit = settings.queueLimit
        rules.batchShare = settings.batchShare
        rules.countsPrompts = settings.paces
        let isMeasured = settings.feedback == .on || settings.feedback == .whereUnknown && slots == nil
        let cap = slots ?? (isMeasured ? settings.mostSlots : settings.assumedSlots)
        var initial = GateState(cap: cap, isCapAssumed: slots == nil, isMeasured: isMeasured, rules)
        if !hasPool, settings.paces { initial.dispatcher.offer(ServerOffer(), at: Self.onlyServer, cache: load.cache) }
        state = Locked(initial)
        state.withLock { report($0) }
        setLending(settings.isLending)
    }

    public var putsOwnersFirst: Bool { hasReserve.load(ordering: .relaxed) }

    /// A site that starts servers for others puts its own users first, even without a configured reserve.
    func setLending(_ isLending: Bool) {
        let isWanted = isLending || settings.reserve != nil
        state.withLock { state in
            let reserve = state.dispatcher.reserve ?? OwnerReserve(share: settings.reserve ?? 0)
            state.dispatcher.reserve = isWanted ? reserve : nil
        }
        hasReserve.store(isWanted, ordering: .relaxed)
    }

    /// Sets the concurrency limit. Raising it admits queued requests.
    public func resize(slots: Int) {
        precondition(slots > 0, "a gate has at least one slot")
        change { state in
            state.cap = slots
            state.isCapAssumed = false
            // A reported limit is more reliable than a measured one.
            if settings.feedback == .whereUnknown { state.isMeasured = false }
        }
    }

    /// - Parameter dividesSlots: false if each replica measures the slots for its own requests.
    package func setShare(_ share: ReplicaShare, dividesSlots: Bool = true) {
        change { state in
            state.share = dividesSlots ? share : .whole
            state.dispatcher.replicas = share.count
        }
    }

    package var runningCount: Int { state.withLock { $0.running } }
    /// The replicas that use the same servers, with this one.
    package var replicaCount: Int { state.withLock { $0.dispatcher.replicas } }

    /// - Parameter limit: nil if the server has none.
    func setMeasuredLimit(_ limit: Int?, size: ServerSize = .single) {
        change { state in
            state.measured = limit
            if state.isMeasured, state.isCapAssumed { state.cap = settings.mostSlots(at: size) }
        }
    }

    /// - Parameter limit: nil unless the server has lately answered 429.
    func setThrottledLimit(_ limit: Int?) { change { $0.throttled = limit ?? .max } }

    struct Demand {
        var running = 0
        var queued = 0
        /// Whether a request has found no free slot.
        var wasFull = false
    }

    /// The demand now, and whether the gate was full since the last call.
    func takeDemand() -> Demand {
        state.withLock { state in
            defer { state.wasFull = false }
            let isFull = state.waiting > 0 && !state.hasSlotToWaitIn(isRow: false, isGuest: false, now: 0)
            return Demand(running: state.running, queued: state.waiting, wasFull: state.wasFull || isFull)
        }
    }

    /// Applies a change to the concurrency limit.
    private func change(_ body: (inout GateState) -> Void) {
        update { state, _ in
            body(&state)
            state.applyLimit()
        }
    }

    /// Applies an event, and wakes the requests that can be sent after it.
    @inline(__always)
    func update<Result: Sendable>(_ event: (inout GateState, _ now: UInt64) -> Result) -> Result {
        let now = mesh_monotonic_ns()
        let (result, woken) = state.withLock { state in
            let result = event(&state, now)
            let woken = state.dispatch(now: now)
            state.rate.capacityChanged(isFull: !state.hasRoom || state.waiting > 0, now: now)
            report(state)
            state.successor?.inherit(running: state.running)
            return (result, woken)
        }
        for waiter in woken { waiter.grant() }
        return result
    }

    /// How long after an interactive request the model counts as in interactive use.
    static let interactiveUseNanoseconds: UInt64 = 60_000_000_000
    /// One in this many slots, and at least one, is reserved for interactive requests.
    static let reservedSlotDivisor = 8

    // MARK: Entering and leaving

    /// Takes a slot and a server, unless the request has to wait. Each result must become one `Slot`.
    ///
    /// A batch request that does not wait for a slot leaves some free while the model is in interactive use.
    package func tryEnter(_ request: AdmissionRequest) -> Admission? {
        update { state, now in
            if !request.isRow { state.interactiveAt = now }
            let isReserved = request.isRow && !request.waitsForSlot && state.running >= state.slotsForBatch(now: now)
            let admission = isReserved ? nil : start(request, &state, now: now)
            let isFull = admission == nil && !state.hasSlotToWaitIn(request, now: now)
            if putsOwnersFirst, !request.dispatch.isGuest, !request.isRow { state.noteOwner(isBlocked: isFull, now: now) }
            if isFull {
                state.wasFull = true
                if !request.waitsForSlot { state.statistics.refused[.full, default: 0] += 1 }
            }
            return admission
        }
    }

    private func start(_ request: AdmissionRequest, _ state: inout GateState, now: UInt64) -> Admission? {
        guard !state.isClosed,
            let (ticket, grant) = state.dispatcher.start(dispatchRequest(request, now: now), now: now.dispatchSeconds)
        else { return nil }
        state.statistics.admittedImmediately += 1
        return Admission(ticket: ticket, grant: grant)
    }

    private func dispatchRequest(_ request: AdmissionRequest, now: UInt64) -> DispatchRequest {
        var dispatch = request.dispatch
        dispatch.givesUpAt = request.waitLimit(written: settings.queueNanoseconds, now: now).dispatchSeconds
        return dispatch
    }

    /// Whether a request would get a slot now, though it may have to wait for a server.
    package func hasSlot(for priority: Priority, isGuest: Bool, now: UInt64) -> Bool {
        state.withLock { $0.hasSlotToWaitIn(isRow: priority == .batch, isGuest: isGuest, now: now) }
    }

    /// The time that a request has spent in the queue, and why it had to join that.
    package struct Wait: Sendable {
        package let seconds: Double
        package let cause: WaitCause
    }

    /// The other sites for which a request may leave the queue.
    package struct OtherSites: Sendable {
        /// As in `Move`.
        let barred: [UInt32]
        /// Returns the model's candidates as they are now.
        let candidates: @Sendable () -> [Candidate]

        package init(barred: [UInt32], candidates: @escaping @Sendable () -> [Candidate]) {
            self.barred = barred
            self.candidates = candidates
        }
    }

    /// Takes a slot and a server after `tryEnter` has failed. The request waits until its deadline or the queue timeout.
    ///
    /// - Parameter didQueue: called if it has to wait.
    package func enter(
        _ request: AdmissionRequest, or others: OtherSites? = nil, for client: RequestCancellation, didQueue: () -> Void = {}
    ) async throws(Refusal) -> (admission: Admission, wait: Wait?) {
        let startedAt = client.loop.now
        let waiter = OneShotWaiter()
        switch update({ state, _ in step(request, others, waiter, &state, now: startedAt) }) {
        case .entered(let admission): return (admission, nil)
        case .refused(let refusal): throw refusal
        case .queued(let ticket, let cause):
            didQueue()
            do throws(Refusal) {
                let admission = try await awaitGrant(ticket, waiter, request, for: client)
                let wait = Wait(seconds: (client.loop.now &- startedAt).dispatchSeconds, cause: cause)
                state.withLock { $0.statistics.waited.add(wait.seconds) }
                return (admission, wait)
            } catch {
                state.withLock { $0.statistics.refused[error, default: 0] += 1 }
                leave(ticket)
                throw error
            }
        }
    }

    /// Takes a slot again for a retry, even if none is free. The result must become one `Slot`.
    package func readmit(_ request: DispatchRequest) -> Admission {
        update { state, _ in Admission(ticket: state.dispatcher.readmit(request), grant: Dispatcher.Grant()) }
    }

    /// Waits for another server. The request keeps its slot, also if that fails.
    package func reenter(_ admission: Admission, as request: AdmissionRequest, for client: RequestCancellation)
        async throws(Refusal) -> Admission
    {
        let waiter = OneShotWaiter()
        update { state, now in
            state.dispatcher.requeue(admission.ticket, as: dispatchRequest(request, now: now))
            state.waiters[admission.ticket] = waiter
        }
        return try await awaitGrant(admission.ticket, waiter, request, for: client)
    }

    private enum Step {
        case entered(Admission)
        case queued(Dispatcher.Ticket, WaitCause)
        case refused(Refusal)
    }

    private func step(
        _ request: AdmissionRequest, _ others: OtherSites?, _ waiter: OneShotWaiter, _ state: inout GateState, now: UInt64
    ) -> Step {
        func refuse(_ refusal: Refusal, _ state: inout GateState) -> Step {
            state.statistics.refused[refusal, default: 0] += 1
            return .refused(refusal)
        }
        if state.isClosed { return refuse(.closed, &state) }
        // `tryEnter` has counted this refusal.
        guard request.waitsForSlot || state.hasSlotToWaitIn(request, now: now) else { return .refused(.full) }
        if let admission = start(request, &state, now: now) { return .entered(admission) }
        let limit = request.waitLimit(written: settings.queueNanoseconds, now: now)
        if settings.rejectsLate, state.isLate(request, limit: limit, now: now) { return refuse(.late, &state) }
        if state.interactiveQueued == 0 { state.interactiveQueuedSince = now }
        let dispatch = dispatchRequest(request, now: now)
        let move = others.map { Move(barredSites: $0.barred, since: now.dispatchSeconds) }
        guard let (ticket, displaced) = state.dispatcher.enqueue(dispatch, move: move) else {
            return refuse(.queueFull, &state)
        }
        if let displaced { state.waiters.removeValue(forKey: displaced)?.grant() }
        if let others { state.candidates = others.candidates }
        state.waiters[ticket] = waiter
        return .queued(ticket, state.dispatcher.waitCause(of: dispatch, now: now.dispatchSeconds))
    }

    private func awaitGrant(
        _ ticket: Dispatcher.Ticket, _ waiter: OneShotWaiter, _ request: AdmissionRequest, for client: RequestCancellation
    ) async throws(Refusal) -> Admission {
        startTicking()
        let limit = request.waitLimit(written: settings.queueNanoseconds, now: client.loop.now)
        switch await waiter.wait(for: client, deadline: limit) {
        case .granted:
            let (grant, hasMoved) = state.withLock { ($0.dispatcher.grant(of: ticket), $0.dispatcher.hasMoved(ticket)) }
            guard let grant else { throw hasMoved ? .moved : .queueFull }
            return Admission(ticket: ticket, grant: grant)
        case .timedOut: throw request.isRow && !request.waitsForSlot ? .full : .timedOut
        case .clientGone: throw Refusal(client.interruption)
        }
    }

    /// Some waits end with time, so the dispatcher must look this often. It is short beside a server's queue.
    private static let tickInterval = Duration.milliseconds(50)

    private func startTicking() {
        let isDue = state.withLock { state in
            guard !state.isTicking, state.dispatcher.isAwaited else { return false }
            state.isTicking = true
            return true
        }
        guard isDue else { return }
        Task { repeat { try? await Task.sleep(for: Self.tickInterval) } while tick() }
    }

    /// - Returns: whether requests still wait.
    private func tick() -> Bool {
        for waiter in update({ state, now in state.moveToFreeSites(now: now) }) { waiter.grant() }
        return state.withLock { state in
            state.isTicking = state.dispatcher.isAwaited
            return state.isTicking
        }
    }

    func didGetFirstToken(_ ticket: Dispatcher.Ticket) {
        update { $0.dispatcher.onAnswer(to: ticket, now: $1.dispatchSeconds) }
    }

    /// Records that a request runs at another server than it was granted.
    package func leaveServer(_ admission: Admission) {
        update { state, _ in state.dispatcher.leaveServer(admission.ticket) }
    }

    /// Releases a slot, or a place in the queue.
    func leave(_ ticket: Dispatcher.Ticket, isAnswered: Bool = false) {
        update { state, now in
            if isAnswered { state.dispatcher.onAnswer(to: ticket, now: now.dispatchSeconds) }
            let runningBefore = state.running
            if !state.waiters.isEmpty { state.waiters[ticket] = nil }
            state.dispatcher.onEnd(of: ticket)
            guard state.running < runningBefore else { return }
            state.rate.slotReleased(slots: state.slots, isFull: state.waiting > 0 || !state.hasRoom, now: now)
        }
    }

    // MARK: Preempting batch requests

    /// How long an interactive request waits before batch requests are preempted.
    static let preemptionDelayNanoseconds: UInt64 = 250_000_000

    /// Registers a running request that can be preempted. Must be balanced by one `endPreemptible`.
    public func beginPreemptible() { state.withLock { $0.preemptible += 1 } }

    /// - Parameter hasYielded: whether `claimYield` returned true.
    public func endPreemptible(hasYielded: Bool) {
        state.withLock { state in
            state.preemptible -= 1
            if hasYielded { state.yielding -= 1 }
        }
    }

    /// Whether an interactive request has waited long enough and no other request is yielding to it. If so, the caller must release its slot.
    public func claimYield(isGuest: Bool = false, now: UInt64) -> Bool {
        state.withLock { state in
            guard state.contenders(forSlotOfGuest: isGuest, now: now) > state.yielding,
                now >= state.interactiveQueuedSince &+ Self.preemptionDelayNanoseconds
            else { return false }
            state.yielding += 1
            return true
        }
    }

    // MARK: Closing

    /// Makes the gate count as busy while one that a reload has replaced still has requests.
    ///
    /// - Parameter sharesServers: whether those take this gate's slots too.
    package func succeed(_ old: Gate, sharesServers: Bool) {
        predecessor.withLock { $0 = old }
        if sharesServers { old.update { state, _ in state.successor = self } }
    }

    /// Keeps one slot for each request that runs at the replaced gate.
    @inline(never)
    private func inherit(running: Int) {
        update { state, _ in
            while state.inherited.count < running { state.inherited.append(state.dispatcher.readmit(DispatchRequest())) }
            while state.inherited.count > running { state.dispatcher.onEnd(of: state.inherited.removeLast()) }
        }
    }

    /// Whether a request is running or queued, here or at a replaced gate.
    package var isBusy: Bool {
        let counts = counts
        guard counts.running + counts.waiting == 0 else { return true }
        return predecessor.withLock { old in
            if old?.isBusy == false { old = nil }
            return old != nil
        }
    }

    /// Rejects all further requests. Returns false and stays open if a request is running or queued.
    public func closeIfIdle() -> Bool {
        state.withLock { state in
            guard state.running == 0, state.waiting == 0 else { return false }
            state.isClosed = true
            return true
        }
    }

    public func open() { state.withLock { $0.isClosed = false } }

    public var isClosed: Bool { state.withLock { $0.isClosed } }

    /// This node's own requests do not wait behind guests.
    private func report(_ state: borrowing GateState) {
        let requeued = state.dispatcher.requeued
        let waiting = state.waiting - state.dispatcher.queuedGuests + requeued
        load.set(slots: state.slots, running: state.running - requeued, waiting: waiting)
    }

    public var counts: (slots: Int, running: Int, waiting: Int) {
        state.withLock { ($0.slots, $0.running - $0.dispatcher.requeued, $0.waiting + $0.dispatcher.requeued) }
    }
}

extension Gate {
    public struct Settings: Sendable {
        /// Whether the concurrency limit follows what the server is measured to run.
        public enum Feedback: Sendable {
            case off
            /// Only while neither the configuration nor the server gives a limit.
            case whereUnknown
            case on
        }

        /// Maximum number of requests that wait for a slot.
        public var queueLimit = 256
        /// Maximum time in the queue, if the site has written one. Otherwise `QueueTime` decides.
        public var queueNanoseconds: UInt64?
        /// Whether a request with a slot waits until a server can begin it.
        public var paces = false
        /// Share of all tokens that batch gets while interactive requests are queued, in 0..<1.
        public var batchShare = 0.125
        /// The share of the slots that other sites' users never hold.
        public var reserve: Double?
        /// Whether the site starts the model for other sites too.
        public var isLending = false
        public var weights = QueueWeights()
        public var feedback = Feedback.off
        /// Concurrency limit if none is given or measured: what a small vLLM handles comfortably.
        public var assumedSlots = 32
        /// Concurrency limit of a server that is measured, until it shows that it runs fewer.
        public var mostSlots = 256
        /// The same for a server that reports its memory, which then limits the requests. It is vLLM's own limit on large GPUs.
        public var mostSlotsByMemory = 1024
        /// The same for all servers of a cluster together.
        public var mostSlotsOfCluster = 8192
        /// Whether to reject a request that is expected to time out in the queue.
        var rejectsLate = true

        public init() {}

        func mostSlots(at size: ServerSize) -> Int {
            guard let servers = size.servers else { return mostSlotsOfCluster }
            let each = size.reportsMemory ? mostSlotsByMemory : mostSlots
            return servers > 1 ? min(each * servers, mostSlotsOfCluster) : each
        }
    }
}
