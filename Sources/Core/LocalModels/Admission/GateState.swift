import Base
import Gossip
import Scaling
import Selection
import Synchronization
import Transport

/// A request in a gate's queue.
final class QueuedRequest: Sendable {
    let waiter = OneShotWaiter()
    let entrant: Entrant
    /// Set if it is woken not because it has a slot, but because it has lost its place in a full queue.
    let isDisplaced = Atomic(false)

    init(_ entrant: Entrant) { self.entrant = entrant }
}

/// All that a gate knows, and its decisions. Times are in monotonic nanoseconds.
struct GateState {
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
    var running = 0
    /// Whether all requests are rejected.
    var isClosed = false
    /// Number of queued interactive requests, and since when there has been at least one.
    var interactiveQueued = 0
    var interactiveQueuedSince: UInt64 = 0
    /// Those of them that are guests'.
    var interactiveGuestsQueued = 0
    /// Running batch requests that can be preempted, and those that are about to yield their slots.
    var preemptible = 0
    var yielding = 0
    /// Arrival time of the last interactive request, or 0 if there was none.
    var interactiveAt: UInt64 = 0
    var queue: FairQueue<QueuedRequest>
    /// Nil unless the site's own users come first. Other sites' users then have a queue of their own.
    var reserve: OwnerReserve?
    var guestQueue: FairQueue<QueuedRequest>
    var runningGuests = 0
    var pace = GatePace()
    /// Whether a task looks for servers that can begin queued requests.
    var isPolling = false
    var rate = ServiceRate()
    var statistics = AdmissionStatistics()

    init(cap: Int, isCapAssumed: Bool, isMeasured: Bool, queue settings: FairQueue<QueuedRequest>.Settings) {
        self.cap = cap
        self.isCapAssumed = isCapAssumed
        self.isMeasured = isMeasured
        queue = FairQueue(settings: settings)
        guestQueue = FairQueue(settings: settings)
    }

    // MARK: Room

    /// The effective concurrency limit.
    var slots: Int { min(isMeasured ? measured ?? .max : .max, ownCap, throttled) }
    private var ownCap: Int { share.isWhole || isCapAssumed ? cap : share.part(of: cap) }
    var hasRoom: Bool { running < slots && !isClosed }
    var waiting: Int { queue.count + guestQueue.count }

    /// The slots for batch requests that retry by themselves. Some are reserved while the model is in interactive use.
    private func slotsForBatch(now: UInt64) -> Int {
        let isInteractive = interactiveAt != 0 && now &- interactiveAt < Gate.interactiveUseNanoseconds
        return isInteractive && slots > 1 ? slots - max(1, slots / Gate.reservedSlotDivisor) : slots
    }

    func hasRoomForBatch(now: UInt64) -> Bool { hasRoom && running < slotsForBatch(now: now) }

    func hasRoomForGuest(now: UInt64) -> Bool {
        hasRoom
            && reserve?.admitsGuest(slots: slots, running: running, guests: runningGuests, now: Double(now) * 1e-9)
                ?? true
    }

    /// Whether a request would have a slot, and wait only until a server can begin it. To other sites, the gate is not full then.
    func hasSlotToWaitIn(_ priority: Priority, isGuest: Bool, now: UInt64) -> Bool {
        guard !pace.pacers.isEmpty, isGuest ? hasRoomForGuest(now: now) : hasRoom else { return false }
        if priority == .batch {
            let rows = isGuest ? waiting : queue.count
            return running + waiting < slotsForBatch(now: now) && rows < pace.maxWaitingRows
        }
        return running + queue.count(.interactive) + (isGuest ? guestQueue.count(.interactive) : 0) < slots
    }

    mutating func canBegin(_ priority: Priority, now: UInt64) -> Bool { running == 0 || pace.canBegin(priority, now: now) }

    /// Whether a new request would pass nobody that it should wait for.
    func isNext(isGuest: Bool, _ priority: Priority, now: UInt64) -> Bool {
        guard queue.isEmpty else { return false }
        if isGuest { return guestQueue.isEmpty && hasRoomForGuest(now: now) }
        return priority == .interactive || guestQueue.isEmpty || !hasRoomForGuest(now: now)
    }

    /// The queued interactive requests that could take the slot of a running one.
    ///
    /// - Parameter isGuest: whether that one is a guest's.
    mutating func contenders(forSlotOfGuest isGuest: Bool, now: UInt64) -> Int {
        guard interactiveQueued > 0 else { return 0 }
        // Ending a running request does not get the waiting prompts read.
        if hasRoom, !canBegin(.interactive, now: now), !pace.isMemoryFull { return 0 }
        // Each slot that is being yielded may go to a guest too.
        let guests = isGuest ? runningGuests - 1 : runningGuests + yielding
        let admitsGuest = reserve?.admitsGuest(
            slots: slots, running: running - 1, guests: guests, now: Double(now) * 1e-9)
        return admitsGuest ?? true ? interactiveQueued : interactiveQueued - interactiveGuestsQueued
    }

    // MARK: Entering and leaving

    mutating func occupy(_ entrant: Entrant, now: UInt64) {
        running += 1
        if entrant.isGuest { runningGuests += 1 }
        pace.promise(tokens: entrant.promptTokens, now: now)
    }

    mutating func vacate(_ entrant: Entrant) {
        running -= 1
        precondition(running >= 0, "a slot was released twice")
        if entrant.isGuest { runningGuests -= 1 }
    }

    /// Gives free slots to the queued requests that a server can begin.
    mutating func admitQueued(now: UInt64) -> [QueuedRequest] {
        var admitted: [QueuedRequest] = []
        while hasRoom, waiting > 0, canBegin(.interactive, now: now), let next = dequeue(now: now) {
            occupy(next.entrant, now: now)
            admitted.append(next)
        }
        return admitted
    }

    private mutating func dequeue(now: UInt64) -> QueuedRequest? {
        if queue.count(.interactive) > 0 { return queue.next() }
        // Owners come first for slots. While each of their rows has one, a guest's chat need not wait for them.
        let admitsGuest = running + queue.count < slots && hasRoomForGuest(now: now)
        if admitsGuest, guestQueue.count(.interactive) > 0 { return guestQueue.next() }
        guard canBegin(.batch, now: now) else { return nil }
        return queue.isEmpty && admitsGuest ? guestQueue.next() : queue.next()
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

    // MARK: Waiting

    /// Nil if the queue is empty.
    var waitCause: WaitCause? {
        guard waiting > 0 else { return nil }
        if queue.count(.interactive) + guestQueue.count(.interactive) == 0 { return .batch }
        // With free slots and no pace, guests wait for those that are kept for owners.
        if running >= slots || pace.pacers.isEmpty { return .slots }
        return pace.isMemoryFull ? .memory : .prompts
    }

    /// Lets the choice of a site count the requests that have a slot and wait for a server. Behind a full memory, that takes as long as
    /// running requests take to end.
    func publishQueue(now: UInt64) {
        let count = min(queue.count(.interactive), max(slots - running, 0))
        let seconds = count > 0 && pace.isMemoryFull ? rate.seconds(for: count, slots: slots, now: now) : nil
        pace.publish(queuedRequests: count, seconds: seconds ?? 0)
    }

    /// Approximate number of queued requests that would be served before this one.
    private func ahead(of request: AdmissionRequest) -> Int {
        request.isGuest ? queue.count + guestQueue.ahead(of: request) : queue.ahead(of: request)
    }

    /// When a request stops waiting.
    ///
    /// - Parameter written: the site's own limit on the time in its queue.
    func waitLimit(of request: AdmissionRequest, written: UInt64?, now: UInt64) -> UInt64 {
        var time = written ?? QueueTime.limit(for: request.patience)
        if request.priority == .batch, !request.waitsForSlot { time = min(time, QueueTime.ofRowWithSlot) }
        return min(now + min(time, .max - now), request.deadline)
    }

    /// At first a server with free slots begins more requests than it ends. After this time, the rate of the ends predicts a wait.
    private static let settlingNanoseconds: UInt64 = 5_000_000_000

    /// Whether a request is expected to time out in the queue.
    func isLate(_ request: AdmissionRequest, limit: UInt64, now: UInt64) -> Bool {
        guard limit > now else { return true }
        // Batch requests are preempted for interactive ones, so their duration does not matter.
        if request.priority == .interactive, preemptible > interactiveQueued { return false }
        let isSteady = interactiveQueued > 0 && now > interactiveQueuedSince &+ Self.settlingNanoseconds
        if !isSteady, hasSlotToWaitIn(request.priority, isGuest: request.isGuest, now: now) { return false }
        guard let seconds = rate.seconds(for: ahead(of: request) + 1, slots: slots, now: now) else { return false }
        return seconds * 1e9 > Double(limit - now)
    }

    /// Queues a request. In a full queue it takes the place of another, if that one's user has more.
    ///
    /// - Returns: nil if there is no place for it.
    mutating func enqueue(_ queued: QueuedRequest, _ request: AdmissionRequest)
        -> (ticket: FairQueue<QueuedRequest>.Ticket, displaced: QueuedRequest?)?
    {
        // The queue's limit counts the requests that have no slot.
        let freeSlots = pace.pacers.isEmpty ? 0 : max(slots - running, 0)
        if request.isGuest { return guestQueue.addDisplacing(queued, request, extraPlaces: freeSlots) }
        return queue.addDisplacing(queued, request, extraPlaces: freeSlots)
    }
}
