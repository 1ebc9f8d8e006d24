import Base
import Dispatching
import Gossip
import Scaling
import Selection
import Transport

/// All that a gate knows: its dispatcher, its limit, and how long requests may wait. Times are in monotonic nanoseconds.
struct GateState {
    var dispatcher: Dispatcher
    /// The concurrency limit as configured or reported by the server.
    var cap: Int
    /// Whether the server's measured limit applies, and that limit if it has one.
    var isMeasured: Bool
    var measured: Int?
    /// See `Throttle`.
    var throttled = Int.max
    /// Whether `cap` is neither configured nor reported.
    var isCapAssumed: Bool
    /// This node's part of `cap`, if its replicas use the same servers.
    var share = ReplicaShare.whole
    /// Whether a request has found no free slot since `takeDemand`.
    var wasFull = false
    /// Whether all requests are rejected.
    var isClosed = false
    /// Since when there has been at least one queued interactive request.
    var interactiveQueuedSince: UInt64 = 0
    /// Running batch requests that can be preempted, and those that are about to yield their slots.
    var preemptible = 0
    var yielding = 0
    /// Arrival time of the last interactive request, or 0 if there was none.
    var interactiveAt: UInt64 = 0
    /// The tasks of the requests that wait.
    var waiters: [Dispatcher.Ticket: OneShotWaiter] = [:]
    /// The pollers that wait until the dispatcher needs them.
    var pollers: [ObjectIdentifier: OneShotWaiter] = [:]
    /// Returns the model's candidates. Nil until a request has waited that may move.
    var candidates: (@Sendable () -> [Candidate])?
    /// Whether a task lets the dispatcher look at the time.
    var isTicking = false
    /// The gate that a reload has put in this one's place at the same servers, and the slots that this one keeps for its own predecessor.
    var successor: Gate?
    var inherited: [Dispatcher.Ticket] = []
    var rate = ServiceRate()
    var statistics = AdmissionStatistics()

    init(cap: Int, isCapAssumed: Bool, isMeasured: Bool, _ settings: Dispatcher.Settings) {
        self.cap = cap
        self.isCapAssumed = isCapAssumed
        self.isMeasured = isMeasured
        dispatcher = Dispatcher(slots: cap, settings: settings)
    }

    // MARK: Room

    /// The effective concurrency limit.
    var slots: Int { dispatcher.slots }
    var running: Int { dispatcher.running }
    var waiting: Int { dispatcher.queued }
    var interactiveQueued: Int { dispatcher.queue.interactiveCount + dispatcher.guestQueue.interactiveCount }
    var hasRoom: Bool { running < slots && !isClosed }

    /// Call this after a change to anything that the limit depends on.
    mutating func applyLimit() {
        let ownCap = share.isWhole || isCapAssumed ? cap : share.part(of: cap)
        dispatcher.slots = min(isMeasured ? measured ?? .max : .max, ownCap, throttled)
    }

    /// The slots for batch requests that retry by themselves. Some are reserved while the model is in interactive use.
    func slotsForBatch(now: UInt64) -> Int {
        let isInteractive = interactiveAt != 0 && now &- interactiveAt < Gate.interactiveUseNanoseconds
        return isInteractive && slots > 1 ? slots - max(1, slots / Gate.reservedSlotDivisor) : slots
    }

    /// Whether a request would have a slot, and wait only until a server can begin it. To other sites, the gate is not full then.
    func hasSlotToWaitIn(isRow: Bool, isGuest: Bool, now: UInt64) -> Bool {
        guard !isClosed, dispatcher.hasSlot(isGuest: isGuest, now: now.dispatchSeconds) else { return false }
        if isRow { return running + waiting < slotsForBatch(now: now) && dispatcher.wantsRow(now: now.dispatchSeconds) }
        return running + (isGuest ? interactiveQueued : dispatcher.queue.interactiveCount) < slots
    }

    func hasSlotToWaitIn(_ request: borrowing AdmissionRequest, now: UInt64) -> Bool {
        hasSlotToWaitIn(isRow: request.isRow, isGuest: request.dispatch.isGuest, now: now)
    }

    /// The queued interactive requests that could take the slot of a running one.
    ///
    /// - Parameter isGuest: whether that one is a guest's.
    func contenders(forSlotOfGuest isGuest: Bool, now: UInt64) -> Int {
        guard interactiveQueued > 0 else { return 0 }
        // Ending a running request does not get the waiting prompts read.
        let cause = dispatcher.waitCause(now: now.dispatchSeconds)
        guard cause == .slots || cause == .memory else { return 0 }
        // Each slot that is being yielded may go to a guest too.
        let guests = isGuest ? dispatcher.runningGuests - 1 : dispatcher.runningGuests + yielding
        let admitsGuest = dispatcher.reserve?.admitsGuest(
            slots: slots, running: running - 1, guests: guests, now: now.dispatchSeconds)
        return admitsGuest ?? true ? interactiveQueued : dispatcher.queue.interactiveCount
    }

    @inline(never)
    mutating func noteOwner(isBlocked: Bool, now: UInt64) {
        dispatcher.reserve?.onOwnRequest(now: now.dispatchSeconds)
        guard isBlocked else { return }
        let position = dispatcher.queue.interactiveCount + 1
        let seconds = rate.seconds(for: position, slots: slots, now: now)
        let (slots, guests) = (slots, dispatcher.runningGuests)
        dispatcher.reserve?.onOwnerBlocked(position: position, seconds: seconds, slots: slots, guests: guests)
    }

    /// Lets the dispatcher send what it can.
    ///
    /// - Returns: the waits that have ended, of requests and of pollers.
    mutating func dispatch(now: UInt64) -> [OneShotWaiter] {
        var woken: [OneShotWaiter] = []
        if dispatcher.isAwaited {
            woken = dispatcher.dispatch(now: now.dispatchSeconds).compactMap { waiters.removeValue(forKey: $0) }
        }
        if running > 0, !pollers.isEmpty, dispatcher.mayNeedPolls {
            woken += pollers.values
            pollers.removeAll(keepingCapacity: true)
        }
        return woken
    }

    /// Lets the dispatcher give requests to other sites.
    ///
    /// - Returns: their waits.
    mutating func moveToFreeSites(now: UInt64) -> [OneShotWaiter] {
        guard let candidates, dispatcher.awaitsOtherSites(now: now.dispatchSeconds) else { return [] }
        let sites = candidates().compactMap { FreeSite($0, now: now) }
        return dispatcher.move(to: sites, now: now.dispatchSeconds).compactMap { waiters.removeValue(forKey: $0) }
    }

    // MARK: Waiting

    /// Approximate number of queued requests that would be served before this one.
    private func ahead(of request: DispatchRequest) -> Int {
        guard request.isGuest else { return dispatcher.queue.countAhead(of: request) }
        return dispatcher.queue.count + dispatcher.guestQueue.countAhead(of: request)
    }

    /// At first a server with free slots begins more requests than it ends. After this time, the rate of the ends predicts a wait.
    private static let settlingNanoseconds: UInt64 = 5_000_000_000

    /// Whether a request is expected to time out in the queue.
    func isLate(_ request: AdmissionRequest, limit: UInt64, now: UInt64) -> Bool {
        guard limit > now else { return true }
        // Batch requests are preempted for interactive ones, so their duration does not matter.
        if !request.isRow, preemptible > interactiveQueued { return false }
        let isSteady = interactiveQueued > 0 && now > interactiveQueuedSince &+ Self.settlingNanoseconds
        if !isSteady, hasSlotToWaitIn(request, now: now) { return false }
        guard let seconds = rate.seconds(for: ahead(of: request.dispatch) + 1, slots: slots, now: now) else { return false }
        return seconds * 1e9 > Double(limit - now)
    }
}

extension AdmissionRequest {
    /// When it stops waiting, in monotonic nanoseconds.
    ///
    /// - Parameter written: the site's own limit on the time in its queue.
    func waitLimit(written: UInt64?, now: UInt64) -> UInt64 {
        var time = written ?? QueueTime.limit(for: patience)
        if isRow, !waitsForSlot { time = min(time, QueueTime.ofRowWithSlot) }
        return min(now + min(time, .max - now), deadline)
    }
}
