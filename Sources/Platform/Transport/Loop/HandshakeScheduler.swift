import CLinux
import Glibc

/// Decides when a loop works on connections that are not established yet.
///
/// A handshake costs as much as dozens of requests, and clients that time out open new connections. So established connections come first: while
/// they keep the loop busy, handshakes get a fixed share of its processor time. Otherwise they get all of it.
final class HandshakeScheduler {
    /// A busy loop spends one part in this many on handshakes.
    private static let shareDivisor: UInt64 = 16

    private unowned let loop: Loop
    /// The queues that have work. A task serves them for as long as there are any.
    private var queues: [HandshakeQueue] = []
    /// The thread's processor time at which a busy loop has paid off the last round, in nanoseconds.
    private var nextRoundAt: UInt64 = 0

    init(loop: Loop) { self.loop = loop }

    /// Call this when an idle queue gets work.
    fileprivate func add(_ queue: HandshakeQueue) {
        if queues.isEmpty { loop.spawn { await self.run() } }
        queues.append(queue)
    }

    /// Runs `work`, and counts its processor time against the share.
    func charge<Result>(_ work: () -> Result) -> Result {
        let startedAt = mesh_thread_cpu_ns()
        let result = work()
        nextRoundAt &+= (mesh_thread_cpu_ns() &- startedAt) &* Self.shareDivisor
        return result
    }

    /// In a round, each queue advances one connection, or several that need no handshake. There is at most one round between two polls.
    private func run() async {
        while !queues.isEmpty {
            repeat { await loop.yield() } while loop.isBusy && mesh_thread_cpu_ns() < nextRoundAt
            nextRoundAt = mesh_thread_cpu_ns()
            let isShared = queues.count > 1
            charge { queues.removeAll { !$0.advance(isShared: isShared) } }
        }
    }
}

/// The connections of one port or one dialer that wait for their loop's `HandshakeScheduler`. Queues take turns, so a flood at one port delays
/// neither another port nor gossip's dials.
public final class HandshakeQueue {
    /// An accepted connection that nothing was spent on yet.
    struct Arrival {
        let descriptor: Int32
        /// When it is shed, in monotonic nanoseconds.
        let deadline: UInt64
        /// Takes over the descriptor: serves the connection if it is admitted, and closes it otherwise.
        let proceed: (_ isAdmitted: Bool) -> Void
    }

    /// While the queue is backed up, this many connections are accepted for each that is admitted. That bounds the cost of shedding: the kernel
    /// drops the rest of a flood.
    private static let maxArrivalsPerAdmission = 16
    /// Maximum connections shed in one round.
    private static let maxShedPerRound = 32
    /// Plain connections that are admitted for each step of another queue's handshake, which costs far more. Otherwise a burst for another site
    /// would be shed while its first requests dial that site.
    private static let plainPerHandshake = 16

    private unowned let loop: Loop
    /// Handshakes that have begun. They go before arrivals, so that work already done is not lost.
    private var steps: [UnsafeContinuation<Void, Never>] = []
    private var arrivals = WaitQueue<Arrival>()
    private var arrivalsSinceAdmission = 0
    private var roomActions: [() -> Void] = []
    private var isScheduled = false
    /// Whether its connections have no TLS.
    private let isPlain: Bool

    init(loop: Loop, isPlain: Bool = false) {
        self.loop = loop
        self.isPlain = isPlain
    }

    var arrivalCount: Int { arrivals.count }

    /// Whether another connection should be accepted now.
    var hasRoom: Bool { arrivalsSinceAdmission < Self.maxArrivalsPerAdmission || !arrivals.isBackedUp(now: loop.now) }

    /// Calls `action` once the queue has room again.
    func onceThereIsRoom(_ action: @escaping () -> Void) { roomActions.append(action) }

    func add(_ arrival: Arrival) {
        arrivals.append(arrival, now: loop.now)
        arrivalsSinceAdmission += 1
        schedule()
    }

    /// Waits until a handshake may compute its next step.
    func awaitTurn() async {
        schedule()
        await withUnsafeContinuation { steps.append($0) }
    }

    private func schedule() {
        guard !isScheduled else { return }
        isScheduled = true
        loop.handshakes.add(self)
    }

    /// - Parameter isShared: whether other queues have work too.
    /// - Returns: whether work is left.
    fileprivate func advance(isShared: Bool) -> Bool {
        let admissions = isPlain && isShared ? Self.plainPerHandshake : 1
        if steps.isEmpty { for _ in 0..<admissions { admitNext() } } else { steps.removeFirst().resume() }
        while hasRoom, let action = roomActions.popLast() { action() }
        isScheduled = !steps.isEmpty || !arrivals.isEmpty
        return isScheduled
    }

    private func admitNext() {
        arrivalsSinceAdmission = 0
        let isBackedUp = arrivals.isBackedUp(now: loop.now)
        if isBackedUp { shedOldest() }
        guard let arrival = arrivals.removeNext(now: loop.now) else { return }
        arrival.proceed(!isBackedUp || !isStale(arrival))
    }

    private func shedOldest() {
        for _ in 0..<Self.maxShedPerRound {
            guard let oldest = arrivals.entries.first?.element, isStale(oldest) else { return }
            arrivals.removeOldest()?.proceed(false)
        }
    }

    private func isStale(_ arrival: Arrival) -> Bool {
        // Glibc lacks POLLRDHUP, which has the same value. It shows a closed connection even behind unread bytes.
        var hangUp = pollfd(fd: arrival.descriptor, events: Int16(MESH_EPOLLRDHUP), revents: 0)
        return arrival.deadline <= loop.now || poll(&hangUp, 1, 0) > 0
    }
}
