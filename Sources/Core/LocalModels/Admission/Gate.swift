import Base
import CLinux
import Scaling
import Selection
import Synchronization
import Transport

/// Node-wide admission control for one model's backend: its slots and the queue in front of them. This is the only place that decides whether a
/// request runs here now. It rejects without queueing if the caller prefers another node, the queue is full, or the request would time out.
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

    struct State {
        /// The concurrency limit as configured or reported by the server.
        var cap: Int
        /// Whether the server's measured limit applies, and that limit if it has one.
        var isMeasured: Bool
        var measured: Int?
        /// Whether a request has found no free slot since `takeDemand`.
        var wasFull = false
        var running = 0
        /// Whether all requests are rejected.
        var isClosed = false
        /// Number of queued interactive requests, and since when there has been at least one, in monotonic nanoseconds.
        var interactiveQueued = 0
        var interactiveQueuedSince: UInt64 = 0
        /// Those of them that are guests'.
        var interactiveGuestsQueued = 0
        /// Running batch requests that can be preempted, and those that are about to yield their slots.
        var preemptible = 0
        var yielding = 0
        /// Arrival time of the last interactive request in monotonic nanoseconds, or 0 if there was none.
        var interactiveAt: UInt64 = 0
        var queue: FairQueue<OneShotWaiter>
        /// Nil unless the site's own users come first. Other sites' users then have a queue of their own.
        var reserve: OwnerReserve?
        var guestQueue: FairQueue<OneShotWaiter>
        var runningGuests = 0
        var rate = ServiceRate()
        var statistics = AdmissionStatistics()

        /// The effective concurrency limit.
        var slots: Int { isMeasured ? min(cap, measured ?? cap) : cap }
        var hasRoom: Bool { running < slots && !isClosed }

        /// Whether there is room for a batch request that retries by itself. Some slots are reserved while the model is in interactive use.
        func hasRoomForBatch(now: UInt64) -> Bool {
            guard interactiveAt != 0, now &- interactiveAt < Gate.interactiveUseNanoseconds, slots > 1 else {
                return hasRoom
            }
            return hasRoom && running < slots - max(1, slots / Gate.reservedSlotDivisor)
        }

        var waiting: Int { queue.count + guestQueue.count }

        func hasRoomForGuest(now: UInt64) -> Bool {
            hasRoom
                && reserve?.admitsGuest(slots: slots, running: running, guests: runningGuests, now: Double(now) * 1e-9)
                    ?? true
        }

        /// Whether a new request would pass nobody that it should wait for.
        func isNext(isGuest: Bool, _ priority: Priority, now: UInt64) -> Bool {
            guard queue.isEmpty else { return false }
            if isGuest { return guestQueue.isEmpty && hasRoomForGuest(now: now) }
            return priority == .interactive || guestQueue.isEmpty || !hasRoomForGuest(now: now)
        }

        /// The queued interactive requests that could take the slot of a running one.
        ///
        /// - Parameter isGuest: whether that one is a guest's.
        func contenders(forSlotOfGuest isGuest: Bool, now: UInt64) -> Int {
            // Each slot that is being yielded may go to a guest too.
            let guests = isGuest ? runningGuests - 1 : runningGuests + yielding
            let admitsGuest = reserve?.admitsGuest(
                slots: slots, running: running - 1, guests: guests, now: Double(now) * 1e-9)
            return admitsGuest ?? true ? interactiveQueued : interactiveQueued - interactiveGuestsQueued
        }

        /// Gives the free slots to queued requests.
        mutating func admitQueued(now: UInt64) -> [(waiter: OneShotWaiter, isGuest: Bool)] {
            var admitted: [(waiter: OneShotWaiter, isGuest: Bool)] = []
            while hasRoom, waiting > 0 {
                let isGuest = queue.isEmpty
                guard let next = isGuest ? hasRoomForGuest(now: now) ? guestQueue.next() : nil : queue.next() else { break }
                (running, runningGuests) = (running + 1, runningGuests + (isGuest ? 1 : 0))
                admitted.append((next, isGuest))
            }
            return admitted
        }

        @inline(never)
        mutating func noteOwner(isBlocked: Bool, now: UInt64) {
            reserve?.onOwnRequest(now: Double(now) * 1e-9)
            guard isBlocked else { return }
            let position = queue.count(.interactive) + 1
            let (seconds, slots, guests) = (rate.seconds(for: position, slots: slots, now: now), slots, runningGuests)
            reserve?.onOwnerBlocked(
                position: position, seconds: seconds, slots: slots, guests: guests)
        }
    }

    public let settings: Settings
    /// Whether `State.reserve` is set, without the lock.
    private let hasReserve = Atomic(false)
    let state: Locked<State>
    private let predecessor = Locked<Gate?>(nil)
    /// The model's measured speed.
    public let speed = GenerationSpeed()
    /// The load that route selection reads. Updated with every change of state.
    public let load: LiveLoad

    /// - Parameter slots: the concurrency limit, or nil if it is not known yet.
    public init(slots: Int?, settings: Settings = Settings(), load: LiveLoad = LiveLoad()) {
        self.settings = settings
        self.load = load
        var queue = FairQueue<OneShotWaiter>.Settings()
        queue.capacity = settings.queueLimit
        queue.batchShare = settings.batchShare
        let isMeasured = settings.feedback == .on || settings.feedback == .whereUnknown && slots == nil
        let cap = slots ?? (isMeasured ? settings.mostSlots : settings.assumedSlots)
        queue.leavesRoom = settings.weights != QueueWeights()
        state = Locked(
            State(
                cap: cap, isMeasured: isMeasured, queue: FairQueue(settings: queue),
                guestQueue: FairQueue(settings: queue)))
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
            // A reported limit is more reliable than a measured one.
            if settings.feedback == .whereUnknown { state.isMeasured = false }
        }
    }

    /// - Parameter limit: nil if the server has none.
    func setMeasuredLimit(_ limit: Int?) { change { $0.measured = limit } }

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
            return Demand(running: state.running, queued: state.waiting, wasFull: state.wasFull || state.waiting > 0)
        }
    }

    /// Applies a change to the concurrency limit and admits queued requests up to it.
    private func change(_ body: (inout State) -> Void) {
        let now = mesh_monotonic_ns()
        let admitted: [(waiter: OneShotWaiter, isGuest: Bool)] = state.withLock { state in
            let before = state.slots
            body(&state)
            guard state.slots != before else { return [] }
            let admitted = state.admitQueued(now: now)
            state.rate.capacityChanged(isFull: !state.hasRoom, now: now)
            report(state)
            return admitted
        }
        for (waiter, isGuest) in admitted where !waiter.grant() { leave(isGuest: isGuest) }
    }

    /// How long after an interactive request the model counts as in interactive use.
    static let interactiveUseNanoseconds: UInt64 = 60_000_000_000
    /// One in this many slots, and at least one, is reserved for interactive requests.
    static let reservedSlotDivisor = 8

    /// Takes a slot if one is free and the queue is empty. Each success must be balanced by one `leave`.
    ///
    /// - Parameters:
    ///   - priority: a batch request leaves some slots free while the model is in interactive use.
    ///   - rejectWhenFull: whether the caller tries another node on failure, instead of queueing.
    ///   - isGuest: whether it is another site's user's, at a gate that puts owners first.
    public func tryEnter(_ priority: Priority = .interactive, rejectWhenFull: Bool = true, isGuest: Bool = false) -> Bool {
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            if priority == .interactive { state.interactiveAt = now }
            let hasRoom = priority == .batch && rejectWhenFull ? state.hasRoomForBatch(now: now) : state.hasRoom
            let mayEnter = hasRoom && state.isNext(isGuest: isGuest, priority, now: now)
            if putsOwnersFirst, !isGuest, priority == .interactive { state.noteOwner(isBlocked: !mayEnter, now: now) }
            guard mayEnter else {
                state.wasFull = true
                if rejectWhenFull { state.statistics.refused[.full, default: 0] += 1 }
                return false
            }
            enter(&state, isGuest: isGuest)
            return true
        }
    }

    private func enter(_ state: inout State, isGuest: Bool) {
        state.running += 1
        if isGuest { state.runningGuests += 1 }
        state.statistics.admittedImmediately += 1
        if !state.hasRoom { state.rate.becameFull(now: mesh_monotonic_ns()) }
        report(state)
    }

    /// Takes a slot, queueing until the request's deadline or the queue timeout, whichever comes first.
    public func enter(_ request: AdmissionRequest, for client: RequestCancellation) async throws(Refusal) {
        let startedAt = client.loop.now
        let limit = min(startedAt &+ settings.queueNanoseconds, request.deadline)
        switch step(request, limit, now: startedAt) {
        case .entered: return
        case .refused(let refusal): throw refusal
        case .wait(let waiter, let ticket):
            defer { if request.priority == .interactive { interactiveLeftQueue(isGuest: request.isGuest) } }
            switch await waiter.wait(for: client, deadline: limit) {
            case .granted: entered(after: client.loop.now &- startedAt)
            case .timedOut: throw abandon(ticket, isGuest: request.isGuest, .timedOut)
            case .clientGone: throw abandon(ticket, isGuest: request.isGuest, .clientGone)
            }
        }
    }

    private enum Step {
        case entered
        case wait(OneShotWaiter, FairQueue<OneShotWaiter>.Ticket)
        case refused(Refusal)
    }

    /// - Parameter limit: the deadline for queueing, in monotonic nanoseconds.
    private func step(_ request: AdmissionRequest, _ limit: UInt64, now: UInt64) -> Step {
        state.withLock { state in
            // An owner's batch request that queued behind a free slot might never be woken.
            if state.hasRoom, state.isNext(isGuest: request.isGuest, .interactive, now: now) {
                enter(&state, isGuest: request.isGuest)
                return .entered
            }
            if state.isClosed {
                state.statistics.refused[.closed, default: 0] += 1
                return .refused(.closed)
            }
            if settings.rejectsLate, isLate(request, limit, state, now: now) {
                state.statistics.refused[.late, default: 0] += 1
                return .refused(.late)
            }
            let waiter = OneShotWaiter()
            guard let ticket = request.isGuest ? state.guestQueue.add(waiter, request) : state.queue.add(waiter, request)
            else {
                state.statistics.refused[.queueFull, default: 0] += 1
                return .refused(.queueFull)
            }
            if request.priority == .interactive {
                if state.interactiveQueued == 0 { state.interactiveQueuedSince = now }
                state.interactiveQueued += 1
                if request.isGuest { state.interactiveGuestsQueued += 1 }
            }
            report(state)
            return .wait(waiter, ticket)
        }
    }

    /// Whether the request is expected to time out in the queue.
    private func isLate(
        _ request: AdmissionRequest, _ limit: UInt64, _ state: borrowing State, now: UInt64
    ) -> Bool {
        guard limit > now else { return true }
        // Batch requests are preempted for interactive ones, so their duration does not matter.
        if request.priority == .interactive, state.preemptible > state.interactiveQueued { return false }
        let turn =
            (request.isGuest ? state.queue.count + state.guestQueue.ahead(of: request) : state.queue.ahead(of: request)) + 1
        guard let seconds = state.rate.seconds(for: turn, slots: state.slots, now: now) else { return false }
        return seconds * 1e9 > Double(limit - now)
    }

    private func entered(after nanoseconds: UInt64) {
        state.withLock { $0.statistics.waited.add(Double(nanoseconds) * 1e-9) }
    }

    private func abandon(_ ticket: FairQueue<OneShotWaiter>.Ticket, isGuest: Bool, _ refusal: Refusal) -> Refusal {
        state.withLock {
            $0.statistics.refused[refusal, default: 0] += 1
            if isGuest ? $0.guestQueue.remove(ticket) : $0.queue.remove(ticket) { report($0) }
        }
        return refusal
    }

    /// Releases a slot, handing it to the next queued request if there is one.
    public func leave(isGuest: Bool = false) {
        // If a request has given up in the meantime, its slot goes to the next.
        var admitted = release(isGuest: isGuest)
        while let (waiter, isGuest) = admitted.popLast() {
            if !waiter.grant() { admitted += release(isGuest: isGuest) }
        }
    }

    private func release(isGuest: Bool) -> [(waiter: OneShotWaiter, isGuest: Bool)] {
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            state.running -= 1
            precondition(state.running >= 0, "a slot was released twice")
            if isGuest { state.runningGuests -= 1 }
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
    private func report(_ state: borrowing State) {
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

        /// Maximum number of queued requests, and maximum time in the queue.
        public var queueLimit = 256
        public var queueNanoseconds: UInt64 = 30_000_000_000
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
        /// Whether to reject a request that is expected to time out in the queue.
        var rejectsLate = true

        public init() {}
    }
}
