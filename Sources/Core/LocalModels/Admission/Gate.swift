import Base
import CLinux
import Scaling
import Selection
import ServerProfiles
import Synchronization
import Transport

/// Node-wide admission control for one model's backend: its slots and the queue in front of them. This is the only place that decides whether a
/// request runs here now: when it has a slot, and a server can begin it soon. It rejects without queueing if the caller prefers another node,
/// the queue is full, or the request would time out.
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
    }

    public let settings: Settings
    /// Whether `GateState.reserve` is set, without the lock.
    private let hasReserve = Atomic(false)
    let state: Locked<GateState>
    private let predecessor = Locked<Gate?>(nil)
    /// The model's measured speed.
    public let speed = GenerationSpeed()
    /// The load that route selection reads. Updated with every change of state.
    public let load: LiveLoad
    /// The pace of its server. Nil if there is none, or if it has a pool, whose servers each have their own.
    package let pacer: Pacer?

    /// - Parameter slots: the concurrency limit, or nil if it is not known yet.
    public init(slots: Int?, settings: Settings = Settings(), load: LiveLoad = LiveLoad(), hasPool: Bool = false) {
        self.settings = settings
        self.load = load
        var queue = FairQueue<QueuedRequest>.Settings()
        queue.capacity = settings.queueLimit
        queue.batchShare = settings.batchShare
        let isMeasured = settings.feedback == .on || settings.feedback == .whereUnknown && slots == nil
        let cap = slots ?? (isMeasured ? settings.mostSlots : settings.assumedSlots)
        var initial = GateState(cap: cap, isCapAssumed: slots == nil, isMeasured: isMeasured, queue: queue)
        pacer = hasPool ? nil : settings.makePacer(work: load.work)
        if let pacer { initial.pace.pacers = [pacer] }
        state = Locked(initial)
        state.withLock { report($0) }
        setLending(settings.isLending)
    }

    public var putsOwnersFirst: Bool { hasReserve.load(ordering: .relaxed) }

    /// A site that starts servers for others puts its own users first, even without a configured reserve.
    func setLending(_ isLending: Bool) {
        let isWanted = isLending || settings.reserve != nil
        state.withLock { $0.reserve = isWanted ? $0.reserve ?? OwnerReserve(share: settings.reserve ?? 0) : nil }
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

    package func setShare(_ share: ReplicaShare) { change { $0.share = share } }

    /// - Parameter limit: nil if the server has none.
    func setMeasuredLimit(_ limit: Int?, size: ServerSize = .single) {
        change { state in
            state.measured = limit
            if state.isMeasured, state.isCapAssumed { state.cap = settings.mostSlots(at: size) }
        }
    }

    /// - Parameter limit: nil unless the server has lately answered 429.
    func setThrottledLimit(_ limit: Int?) { change { $0.throttled = limit ?? .max } }

    /// - Parameter pacers: those of its pool's servers that take requests.
    func setPacers(_ pacers: [Pacer]) { state.withLock { $0.pace.pacers = pacers } }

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
            let isFull = state.waiting > 0 && !state.hasSlotToWaitIn(.interactive, isGuest: false, now: 0)
            return Demand(running: state.running, queued: state.waiting, wasFull: state.wasFull || isFull)
        }
    }

    /// Applies a change to the concurrency limit and admits queued requests up to it.
    private func change(_ body: (inout GateState) -> Void) {
        let now = mesh_monotonic_ns()
        let admitted: [QueuedRequest] = state.withLock { state in
            let before = state.slots
            body(&state)
            guard state.slots != before else { return [] }
            let admitted = state.admitQueued(now: now)
            state.rate.capacityChanged(isFull: !state.hasRoom || state.waiting > 0, now: now)
            report(state)
            return admitted
        }
        wake(admitted)
    }

    /// How long after an interactive request the model counts as in interactive use.
    static let interactiveUseNanoseconds: UInt64 = 60_000_000_000
    /// One in this many slots, and at least one, is reserved for interactive requests.
    static let reservedSlotDivisor = 8

    /// Takes a slot if one is free, the queue is empty, and a server can begin the request. Each success must be balanced by one `leave`.
    ///
    /// - Parameters:
    ///   - priority: a batch request leaves some slots free while the model is in interactive use.
    ///   - rejectWhenFull: whether the caller tries another node if there is no slot, instead of queueing.
    public func tryEnter(_ priority: Priority = .interactive, rejectWhenFull: Bool = true, as entrant: Entrant = Entrant())
        -> Bool
    {
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            if priority == .interactive { state.interactiveAt = now }
            let hasRoom = priority == .batch && rejectWhenFull ? state.hasRoomForBatch(now: now) : state.hasRoom
            let mayEnter =
                hasRoom && state.isNext(isGuest: entrant.isGuest, priority, now: now) && state.canBegin(priority, now: now)
            let isFull = !mayEnter && !state.hasSlotToWaitIn(priority, isGuest: entrant.isGuest, now: now)
            if putsOwnersFirst, !entrant.isGuest, priority == .interactive { state.noteOwner(isBlocked: isFull, now: now) }
            if isFull {
                state.wasFull = true
                if rejectWhenFull { state.statistics.refused[.full, default: 0] += 1 }
            }
            if mayEnter { enter(&state, entrant, now: now) }
            return mayEnter
        }
    }

    private func enter(_ state: inout GateState, _ entrant: Entrant, now: UInt64) {
        state.occupy(entrant, now: now)
        state.statistics.admittedImmediately += 1
        if !state.hasRoom { state.rate.becameFull(now: now) }
        report(state)
    }

    /// Records that a request which has entered is now sent to its server, whose pace counts it from here on.
    package func didSend(_ entrant: Entrant) { state.withLock { $0.pace.didSend(tokens: entrant.promptTokens) } }

    /// Takes a slot after `tryEnter` has failed. The request waits until its deadline or the queue timeout, whichever comes first.
    public func enter(_ request: AdmissionRequest, for client: RequestCancellation) async throws(Refusal) {
        let startedAt = client.loop.now
        switch step(request, now: startedAt) {
        case .entered: return
        case .refused(let refusal): throw refusal
        case .wait(let wait):
            defer { if request.priority == .interactive { interactiveLeftQueue(isGuest: request.isGuest) } }
            wait.displaced?.waiter.grant()
            if wait.startsPolling { pollServers() }
            // Batch rows that wait for a server do not hold up an interactive request that one can begin.
            if settings.paces { admitQueued() }
            switch await wait.queued.waiter.wait(for: client, deadline: wait.limit) {
            case .granted where wait.queued.isDisplaced.load(ordering: .relaxed):
                throw abandon(wait.ticket, isGuest: request.isGuest, .queueFull)
            case .granted: entered(after: client.loop.now &- startedAt)
            case .timedOut:
                let isRowWithSlot = request.priority == .batch && !request.waitsForSlot
                throw abandon(wait.ticket, isGuest: request.isGuest, isRowWithSlot ? .full : .timedOut)
            case .clientGone: throw abandon(wait.ticket, isGuest: request.isGuest, .clientGone)
            }
        }
    }

    private struct Wait {
        let queued: QueuedRequest
        let ticket: FairQueue<QueuedRequest>.Ticket
        /// In monotonic nanoseconds.
        let limit: UInt64
        /// The request whose place it has taken.
        let displaced: QueuedRequest?
        let startsPolling: Bool
    }

    private enum Step {
        case entered
        case wait(Wait)
        case refused(Refusal)
    }

    private func step(_ request: AdmissionRequest, now: UInt64) -> Step {
        state.withLock { state in
            func refuse(_ refusal: Refusal, _ state: inout GateState) -> Step {
                state.statistics.refused[refusal, default: 0] += 1
                return .refused(refusal)
            }
            if state.isClosed { return refuse(.closed, &state) }
            // `tryEnter` has counted this refusal.
            guard request.waitsForSlot || state.hasSlotToWaitIn(request.priority, isGuest: request.isGuest, now: now) else {
                return .refused(.full)
            }
            // An owner's batch request that queued behind a free slot might never be woken.
            if state.hasRoom, state.isNext(isGuest: request.isGuest, .interactive, now: now),
                state.canBegin(request.priority, now: now)
            {
                enter(&state, request.entrant, now: now)
                return .entered
            }
            let limit = state.waitLimit(of: request, written: settings.queueNanoseconds, now: now)
            if settings.rejectsLate, state.isLate(request, limit: limit, now: now) { return refuse(.late, &state) }
            let queued = QueuedRequest(request.entrant)
            guard let (ticket, displaced) = state.enqueue(queued, request) else { return refuse(.queueFull, &state) }
            displaced?.isDisplaced.store(true, ordering: .relaxed)
            if request.priority == .interactive {
                if state.interactiveQueued == 0 { state.interactiveQueuedSince = now }
                state.interactiveQueued += 1
                if request.isGuest { state.interactiveGuestsQueued += 1 }
            }
            let startsPolling = settings.paces && !state.isPolling
            if startsPolling { state.isPolling = true }
            report(state)
            return .wait(
                Wait(queued: queued, ticket: ticket, limit: limit, displaced: displaced, startsPolling: startsPolling))
        }
    }

    /// A server gets room as time passes, so somebody must look while requests wait. The interval is short beside its queue.
    private static let pollInterval = Duration.milliseconds(15)

    private func pollServers() {
        Task {
            repeat {
                try? await Task.sleep(for: Self.pollInterval)
                admitQueued()
            } while continuesPolling()
        }
    }

    private func continuesPolling() -> Bool {
        state.withLock { state in
            state.isPolling = state.waiting > 0
            state.publishQueue(now: mesh_monotonic_ns())
            return state.isPolling
        }
    }

    private func admitQueued() {
        let now = mesh_monotonic_ns()
        let admitted = state.withLock { state in
            let admitted = state.admitQueued(now: now)
            state.rate.capacityChanged(isFull: !state.hasRoom || state.waiting > 0, now: now)
            if !admitted.isEmpty { report(state) }
            return admitted
        }
        wake(admitted)
    }

    private func entered(after nanoseconds: UInt64) {
        state.withLock { $0.statistics.waited.add(Double(nanoseconds) * 1e-9) }
    }

    private func abandon(_ ticket: FairQueue<QueuedRequest>.Ticket, isGuest: Bool, _ refusal: Refusal) -> Refusal {
        state.withLock {
            $0.statistics.refused[refusal, default: 0] += 1
            if isGuest ? $0.guestQueue.remove(ticket) : $0.queue.remove(ticket) { report($0) }
        }
        return refusal
    }

    /// Releases a slot, handing it to the next queued request if there is one.
    public func leave(as entrant: Entrant = Entrant()) { wake(release(entrant)) }

    /// If a request has given up in the meantime, its slot goes to the next.
    private func wake(_ admitted: consuming [QueuedRequest]) {
        var position = 0
        while position < admitted.count {
            let next = admitted[position]
            position += 1
            if !next.waiter.grant() { admitted += release(next.entrant) }
        }
    }

    private func release(_ entrant: Entrant) -> [QueuedRequest] {
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            state.vacate(entrant)
            let isAwaited = state.waiting > 0
            let admitted = isAwaited ? state.admitQueued(now: now) : []
            state.rate.slotReleased(slots: state.slots, isFull: isAwaited || !state.hasRoom, now: now)
            report(state)
            return admitted
        }
    }

    // MARK: Preempting batch requests

    /// How long an interactive request waits before batch requests are preempted.
    static let preemptionDelayNanoseconds: UInt64 = 250_000_000

    private func interactiveLeftQueue(isGuest: Bool) {
        state.withLock { state in
            state.interactiveQueued -= 1
            if isGuest { state.interactiveGuestsQueued -= 1 }
        }
    }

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
    package func succeed(_ old: Gate) { predecessor.withLock { $0 = old } }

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
        load.set(slots: state.slots, running: state.running, waiting: state.queue.count)
    }

    public var counts: (slots: Int, running: Int, waiting: Int) {
        state.withLock { ($0.slots, $0.running, $0.waiting) }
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

        func makePacer(work: WorkTracker) -> Pacer? { paces ? Pacer(work: work, batchShare: batchShare) : nil }
    }
}
