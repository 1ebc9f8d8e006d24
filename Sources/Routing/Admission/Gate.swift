import Base
import CLinux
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
        /// Running batch requests that can be preempted, and those that are about to yield their slots.
        var preemptible = 0
        var yielding = 0
        /// Arrival time of the last interactive request in monotonic nanoseconds, or 0 if there was none.
        var interactiveAt: UInt64 = 0
        var queue: FairQueue<OneShotWaiter>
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
    }

    public let settings: Settings
    let state: Locked<State>
    /// The model's measured speed.
    let speed = GenerationSpeed()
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
        state = Locked(State(cap: cap, isMeasured: isMeasured, queue: FairQueue(settings: queue)))
        state.withLock { report($0) }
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
            return Demand(running: state.running, queued: state.queue.count, wasFull: state.wasFull || !state.queue.isEmpty)
        }
    }

    /// Applies a change to the concurrency limit and admits queued requests up to it.
    private func change(_ body: (inout State) -> Void) {
        let now = mesh_monotonic_ns()
        let freed: [OneShotWaiter] = state.withLock { state in
            let before = state.slots
            body(&state)
            guard state.slots != before else { return [] }
            var freed: [OneShotWaiter] = []
            while state.hasRoom, let next = state.queue.next() {
                state.running += 1
                freed.append(next)
            }
            state.rate.capacityChanged(isFull: !state.hasRoom, now: now)
            report(state)
            return freed
        }
        for waiter in freed where !waiter.grant() { leave() }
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
    public func tryEnter(_ priority: Priority = .interactive, rejectWhenFull: Bool = true) -> Bool {
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            if priority == .interactive { state.interactiveAt = now }
            guard priority == .batch && rejectWhenFull ? state.hasRoomForBatch(now: now) : state.hasRoom, state.queue.isEmpty
            else {
                state.wasFull = true
                if rejectWhenFull { state.statistics.refused[.full, default: 0] += 1 }
                return false
            }
            enter(&state)
            return true
        }
    }

    private func enter(_ state: inout State) {
        state.running += 1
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
            defer { if request.priority == .interactive { interactiveLeftQueue() } }
            switch await waiter.wait(for: client, deadline: limit) {
            case .granted: entered(after: client.loop.now &- startedAt)
            case .timedOut: throw abandon(ticket, .timedOut)
            case .clientGone: throw abandon(ticket, .clientGone)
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
            if state.hasRoom, state.queue.isEmpty {
                enter(&state)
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
            guard let ticket = state.queue.add(waiter, request) else {
                state.statistics.refused[.queueFull, default: 0] += 1
                return .refused(.queueFull)
            }
            if request.priority == .interactive {
                if state.interactiveQueued == 0 { state.interactiveQueuedSince = now }
                state.interactiveQueued += 1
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
        let turn = state.queue.ahead(of: request) + 1
        guard let seconds = state.rate.seconds(for: turn, slots: state.slots, now: now) else { return false }
        return seconds * 1e9 > Double(limit - now)
    }

    private func entered(after nanoseconds: UInt64) {
        state.withLock { $0.statistics.waited.add(Double(nanoseconds) * 1e-9) }
    }

    private func abandon(_ ticket: FairQueue<OneShotWaiter>.Ticket, _ refusal: Refusal) -> Refusal {
        state.withLock {
            $0.statistics.refused[refusal, default: 0] += 1
            if $0.queue.remove(ticket) { report($0) }
        }
        return refusal
    }

    /// Releases a slot, handing it to the next queued request if there is one.
    public func leave() {
        let now = mesh_monotonic_ns()
        while true {
            let successor: OneShotWaiter? = state.withLock { state in
                if state.running <= state.slots, let next = state.queue.next() {
                    state.rate.slotReleased(slots: state.slots, isFull: true, now: now)
                    report(state)
                    return next
                }
                state.running -= 1
                precondition(state.running >= 0, "a slot was released twice")
                state.rate.slotReleased(slots: state.slots, isFull: !state.hasRoom, now: now)
                report(state)
                return nil
            }
            // If that request has given up in the meantime, try the next.
            guard let successor, !successor.grant() else { return }
        }
    }

    // MARK: Preempting batch requests

    /// How long an interactive request waits before batch requests are preempted.
    static let preemptionDelayNanoseconds: UInt64 = 250_000_000

    private func interactiveLeftQueue() { state.withLock { $0.interactiveQueued -= 1 } }

    /// Registers a running request that can be preempted. Must be balanced by one `endPreemptible`.
    func beginPreemptible() { state.withLock { $0.preemptible += 1 } }

    /// - Parameter hasYielded: whether `claimYield` returned true.
    func endPreemptible(hasYielded: Bool) {
        state.withLock { state in
            state.preemptible -= 1
            if hasYielded { state.yielding -= 1 }
        }
    }

    /// Whether an interactive request has waited long enough and no other request is yielding to it. If so, the caller must release its slot.
    func claimYield(now: UInt64) -> Bool {
        state.withLock { state in
            guard state.interactiveQueued > state.yielding,
                now >= state.interactiveQueuedSince &+ Self.preemptionDelayNanoseconds
            else { return false }
            state.yielding += 1
            return true
        }
    }

    /// Rejects all further requests. Returns false and stays open if a request is running or queued.
    func closeIfIdle() -> Bool {
        state.withLock { state in
            guard state.running == 0, state.queue.isEmpty else { return false }
            state.isClosed = true
            return true
        }
    }

    func open() { state.withLock { $0.isClosed = false } }

    var isClosed: Bool { state.withLock { $0.isClosed } }

    private func report(_ state: borrowing State) {
        load.set(slots: state.slots, running: state.running, waiting: state.queue.count)
    }

    public var counts: (slots: Int, running: Int, waiting: Int) {
        state.withLock { ($0.slots, $0.running, $0.queue.count) }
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
        public var feedback = Feedback.off
        /// Concurrency limit if none is given or measured: what a small vLLM handles comfortably.
        public var assumedSlots = 32
        /// Concurrency limit of a server that is measured, until it shows that it runs fewer.
        public var mostSlots = 256
        /// Whether to reject a request that is expected to time out in the queue.
        var rejectsLate = true

        public init() {}
    }

    /// Seconds after which a rejected request may find a slot: the time to drain the queue, clamped to 1...120, or 5 if unknown.
    public var retryAfterSeconds: Int {
        let now = mesh_monotonic_ns()
        let seconds = state.withLock { $0.rate.seconds(for: $0.queue.count + 1, slots: $0.slots, now: now) }
        guard let seconds else { return 5 }
        return Int(min(max(seconds.rounded(.up), 1), 120))
    }

    /// The current state of the gate.
    public var snapshot: AdmissionState {
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            let isFree = state.hasRoom && state.queue.isEmpty
            let newRequest = AdmissionRequest(entry: 0, user: 0)
            return AdmissionState(
                configuredSlots: state.cap, slots: state.slots, running: state.running,
                interactive: state.queue.count(.interactive), batch: state.queue.count(.batch),
                expectedSeconds: isFree
                    ? 0 : state.rate.seconds(for: state.queue.ahead(of: newRequest) + 1, slots: state.slots, now: now),
                statistics: state.statistics)
        }
    }
}

/// Counters of a gate since it was created.
public struct AdmissionStatistics: Sendable, Equatable {
    /// Requests that got a slot immediately.
    public internal(set) var admittedImmediately = 0
    /// Queue times, in seconds, of the requests that got a slot after waiting.
    var waited = HistogramCounts(bounds: HistogramBounds.waits)
    /// Rejected requests, by cause.
    public internal(set) var refused: [Gate.Refusal: Int] = [:]

    /// Requests that got a slot, immediately or after waiting.
    public var entered: Int { admittedImmediately + waited.counts.reduce(0, +) }

    /// Queue times, in seconds, of all requests that got a slot.
    public var waits: HistogramCounts {
        var waits = waited
        waits.add(0, times: admittedImmediately)
        return waits
    }
}

/// A snapshot of a gate.
public struct AdmissionState: Sendable, Equatable {
    /// The concurrency limit as configured or reported by the server, and the effective limit, which measurement may lower.
    public var configuredSlots: Int
    public var slots: Int
    public var running: Int
    /// Queued requests, by priority.
    public var interactive: Int
    public var batch: Int
    /// Expected queue time of a request from a new user, or nil if unknown.
    public var expectedSeconds: Double?
    public var statistics: AdmissionStatistics
}
