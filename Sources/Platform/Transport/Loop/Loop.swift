import Base
import CLinux
import Glibc
import Synchronization

/// An event source: a file descriptor that a loop polls.
public class Source: TimerNode {
    final let descriptor: Int32
    /// Distinguishes this source from an earlier one with the same descriptor in events already fetched.
    fileprivate final var registration: UInt32 = 0

    init(descriptor: Int32) {
        self.descriptor = descriptor
        super.init()
    }

    /// `events` is an epoll mask.
    func ready(_ events: UInt32) {}
}

/// An event loop: one thread and its epoll set. It is the executor of the actors and tasks that run on it.
///
/// A task must also be started with the loop as its *executor preference*, or every continuation hops through the global pool (measured: 1.2x the
/// CPU of a request instead of 0.9x).
///
/// `@unchecked Sendable`: `inbox`, `sleeping`, `thread` and `stopping` are atomic or locked. Everything else is only accessed on the loop's
/// thread, which `assertCurrent` checks at each entry point.
public final class Loop: SerialExecutor, TaskExecutor, @unchecked Sendable {
    private let epoll: Int32
    private let wakeDescriptor: Int32

    private var jobs = JobRing()
    private var sources: [Source?] = Array(repeating: nil, count: 256)
    private var registrations: UInt32 = 0
    private var wheel: TimerWheel
    private var due: [TimerNode] = []
    private var arrived: [UnownedJob] = []
    /// Streams whose output is sent after the jobs (`Stream.flushSoon`).
    private var unsent: [Stream] = []
    /// Tasks that continue after the next poll.
    private var yielded: [UnsafeContinuation<Void, Never>] = []

    /// For a task that has yielded: whether the poll before it found other work.
    private(set) var isBusy = false
    private(set) lazy var handshakes = HandshakeScheduler(loop: self)

    /// Connections with authenticated peers, tracked so that they can be closed when a peer is no longer trusted.
    var authenticatedConnections: [ObjectIdentifier: any AuthenticatedConnection] = [:]

    private let inbox = Locked<[UnownedJob]>([])
    private let sleeping = Atomic<Bool>(false)
    private let thread = Atomic<UInt>(0)
    private let stopping = Atomic<Bool>(false)

    /// Monotonic nanoseconds as of the last wake.
    public private(set) var now: UInt64
    /// When it last found that it had stood still, for example because its process got no processor time. 0 if it never has.
    public private(set) var stalledUntil: UInt64 = 0
    /// A timer that fires this late shows a stall, in nanoseconds.
    private static let stallNanoseconds: UInt64 = 400_000_000
    /// Maximum jobs run between two polls of the descriptors, so that neither starves the other.
    private static let maxJobsPerIteration = 512
    /// Maximum number of streams whose output waits for other jobs.
    static let maxUnsent = 32

    public init() throws(TransportError) {
        epoll = epoll_create1(Int32(EPOLL_CLOEXEC))
        wakeDescriptor = eventfd(0, Int32(EFD_NONBLOCK) | Int32(EFD_CLOEXEC))
        now = mesh_monotonic_ns()
        wheel = TimerWheel(now: now)
        guard epoll >= 0, wakeDescriptor >= 0 else {
            throw TransportError(.system, "no descriptors left for an event loop: \(systemMessage())")
        }
        _ = mesh_epoll_add(epoll, wakeDescriptor, MESH_EPOLLIN, UInt64(UInt32.max))
    }

    deinit {
        close(epoll)
        close(wakeDescriptor)
    }

    public var isCurrent: Bool { @inline(__always) get { thread.load(ordering: .relaxed) == UInt(pthread_self()) } }

    @inline(__always)
    func assertCurrent() { precondition(isCurrent, "a loop's state was touched from another thread") }

    // MARK: Executor

    public func enqueue(_ job: consuming ExecutorJob) {
        let unowned = UnownedJob(job)
        if isCurrent {
            jobs.push(unowned)
            return
        }
        inbox.withLock { $0.append(unowned) }
        wake()
    }

    public func asUnownedSerialExecutor() -> UnownedSerialExecutor { UnownedSerialExecutor(ordinary: self) }
    public func asUnownedTaskExecutor() -> UnownedTaskExecutor { UnownedTaskExecutor(ordinary: self) }
    public func checkIsolated() { assertCurrent() }

    private func wake() {
        guard sleeping.exchange(false, ordering: .sequentiallyConsistent) else { return }
        var one: UInt64 = 1
        _ = write(wakeDescriptor, &one, 8)
    }

    // MARK: Sources and timers

    /// Registers a source. Returns false if epoll rejects the descriptor.
    func add(_ source: Source, events: UInt32) -> Bool {
        assertCurrent()
        let index = Int(source.descriptor)
        if index >= sources.count {
            sources.append(contentsOf: repeatElement(nil, count: max(index + 1 - sources.count, sources.count)))
        }
        registrations &+= 1
        source.registration = registrations
        guard mesh_epoll_add(epoll, source.descriptor, events, UInt64(registrations) << 32 | UInt64(index)) == 0 else {
            return false
        }
        sources[index] = source
        return true
    }

    /// Unregisters a source. Its descriptor must still be open.
    func remove(_ source: Source) {
        assertCurrent()
        guard sources[Int(source.descriptor)] === source else { return }
        sources[Int(source.descriptor)] = nil
        _ = mesh_epoll_delete(epoll, source.descriptor)
        wheel.disarm(source)
    }

    @inline(__always)
    func arm(_ node: TimerNode, at deadline: UInt64) {
        assertCurrent()
        wheel.arm(node, at: deadline)
    }

    func disarm(_ node: TimerNode) {
        assertCurrent()
        wheel.disarm(node)
    }

    // MARK: The loop

    /// Runs until `stop`. Blocks the calling thread.
    public func run() {
        thread.store(UInt(pthread_self()), ordering: .relaxed)
        let events = UnsafeMutablePointer<epoll_event>.allocate(capacity: 256)
        defer { events.deallocate() }
        while !stopping.load(ordering: .relaxed) {
            runJobs()
            let count = epoll_wait(epoll, events, 256, timeout())
            sleeping.store(false, ordering: .relaxed)
            now = mesh_monotonic_ns()
            for index in 0..<max(0, Int(count)) { deliver(events[index]) }
            fireTimers()
            if !yielded.isEmpty { resumeYielded(events: count) }
        }
    }

    @inline(never)
    private func resumeYielded(events: Int32) {
        isBusy = events > 0 || !jobs.isEmpty
        while let task = yielded.popLast() { task.resume() }
    }

    /// Starts `body` on this loop and does not wait for it. It may use the loop's state, like its caller.
    func spawn(_ body: @escaping () async -> Void) {
        assertCurrent()
        let task = LoopTask(body: body)
        Task(executorPreference: self) { await LoopActor(loop: self).run(task) }
    }

    /// Lets every connection that is ready have its turn first.
    public func yield() async {
        assertCurrent()
        await withUnsafeContinuation { yielded.append($0) }
    }

    /// Ends `run` soon. Callable from any thread.
    public func stop() {
        stopping.store(true, ordering: .relaxed)
        var one: UInt64 = 1
        _ = write(wakeDescriptor, &one, 8)
    }

    private func runJobs() {
        inbox.withLock { swap(&arrived, &$0) }
        if !arrived.isEmpty {
            for job in arrived { jobs.push(job) }
            arrived.removeAll(keepingCapacity: true)
        }
        let serial = asUnownedSerialExecutor()
        let task = asUnownedTaskExecutor()
        var left = Self.maxJobsPerIteration
        while left > 0, let job = jobs.pop() {
            job.runSynchronously(isolatedTo: serial, taskExecutor: task)
            left &-= 1
            if unsent.count >= Self.maxUnsent { sendUnsent() }
        }
        sendUnsent()
    }

    func sendSoon(_ stream: Stream) {
        assertCurrent()
        unsent.append(stream)
    }

    private func sendUnsent() {
        unsent.reverse()
        while let stream = unsent.popLast() { stream.sendDeferred() }
    }

    /// The epoll timeout in milliseconds: 0 if work is pending, -1 to wait indefinitely.
    private func timeout() -> Int32 {
        if !jobs.isEmpty || !yielded.isEmpty { return 0 }
        sleeping.store(true, ordering: .sequentiallyConsistent)
        if inbox.withLock({ !$0.isEmpty }) || stopping.load(ordering: .relaxed) { return 0 }
        guard let wait = wheel.wait(now: mesh_monotonic_ns()) else { return -1 }
        return Int32(min((wait &+ 999_999) / 1_000_000, 60_000))
    }

    @inline(__always)
    private func deliver(_ event: epoll_event) {
        if event.data.u64 == UInt64(UInt32.max) {
            var value: UInt64 = 0
            _ = read(wakeDescriptor, &value, 8)
            return
        }
        let index = Int(event.data.u64 & 0xffff_ffff)
        guard let source = sources[index], UInt64(source.registration) == event.data.u64 >> 32 else { return }
        source.ready(event.events)
    }

    private func fireTimers() {
        let lateness = wheel.advance(to: now, due: &due)
        if lateness > Self.stallNanoseconds { stalledUntil = now }
        guard !due.isEmpty else { return }
        for node in due { node.expired() }
        due.removeAll(keepingCapacity: true)
    }
}

/// `@unchecked Sendable`: `body` is made on the loop's thread, and runs only there.
private struct LoopTask: @unchecked Sendable {
    let body: () async -> Void
}

/// Isolates a task to a loop. With the executor preference alone, it could be suspended between checking for an event and waiting for it.
private actor LoopActor {
    private let loop: Loop
    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    init(loop: Loop) { self.loop = loop }

    func run(_ task: LoopTask) async {
        // Without a use of the executor, the compiler removes the hop to it ("Compiler faults" in CONTRIBUTING.md).
        preconditionIsolated()
        await task.body()
    }
}

/// The text of the current `errno`.
func systemMessage(_ code: Int32 = mesh_errno()) -> String {
    guard let text = strerror(code) else { return "error \(code)" }
    return String(cString: text)
}

/// A connection with an authenticated peer.
protocol AuthenticatedConnection: AnyObject {
    var peerIdentity: (any Sendable)? { get }
    /// Aborts the connection for all its users, including work done on the peer's behalf.
    func abort(_ error: TransportError)
}

extension Stream: AuthenticatedConnection {
    func abort(_ error: TransportError) { fail(error) }
}

extension Loop {
    /// Closes the connections whose peer matches, and returns their number.
    func endConnections(_ error: TransportError, where peer: (any Sendable) -> Bool) -> Int {
        assertCurrent()
        var ended = 0
        for connection in Array(authenticatedConnections.values) where connection.peerIdentity.map(peer) == true {
            connection.abort(error)
            ended += 1
        }
        return ended
    }

    /// Closes the streams on which either side's certificate has expired, and returns their number.
    ///
    /// Both sides do this. The dialing side goes first, because it can report the reason to its user.
    ///
    /// - Parameter now: seconds since 1970.
    func endExpired(_ error: TransportError, now: Int64) -> Int {
        assertCurrent()
        var ended = 0
        for case let stream as Stream in Array(authenticatedConnections.values) where !stream.hasFailed {
            let limit = stream.tls?.context.role == .server ? now - Self.dialerLeadSeconds : now
            guard let end = stream.certificatesExpireAt, end <= limit else { continue }
            stream.fail(error)
            ended += 1
        }
        return ended
    }

    /// How much earlier the dialing side closes. It exceeds the interval between expiry checks.
    private static let dialerLeadSeconds: Int64 = 3
}

/// A loop's FIFO queue of pending jobs. It grows but never shrinks.
struct JobRing: ~Copyable {
    private var storage: UnsafeMutablePointer<UnownedJob>
    private var mask: Int
    private var head = 0
    private var tail = 0

    init(capacity: Int = 1024) {
        precondition(capacity & (capacity - 1) == 0, "the capacity must be a power of two")
        storage = .allocate(capacity: capacity)
        mask = capacity - 1
    }

    deinit { storage.deallocate() }

    var isEmpty: Bool { head == tail }

    @inline(__always)
    mutating func push(_ job: UnownedJob) {
        if (tail &+ 1) & mask == head { grow() }
        (storage + tail).initialize(to: job)
        tail = (tail &+ 1) & mask
    }

    @inline(__always)
    mutating func pop() -> UnownedJob? {
        guard head != tail else { return nil }
        let job = storage[head]
        head = (head &+ 1) & mask
        return job
    }

    private mutating func grow() {
        let larger = UnsafeMutablePointer<UnownedJob>.allocate(capacity: (mask + 1) * 2)
        var moved = 0
        while head != tail {
            (larger + moved).initialize(to: storage[head])
            head = (head &+ 1) & mask
            moved += 1
        }
        storage.deallocate()
        storage = larger
        head = 0
        tail = moved
        mask = (mask + 1) * 2 - 1
    }
}
