import Base
import CLinux
import Transport

/// A response shared by identical requests. The task that runs the request appends to it, and each client reads it from the beginning.
///
/// Its memory is charged to two budgets, the caller's and the total. If it exceeds either, it degrades to plain streaming: data that all readers
/// have consumed is dropped, and later clients cannot join.
package final class SharedResponse: Sendable {
    package struct Head: Sendable, Equatable {
        package struct Field: Sendable, Equatable {
            package var name: [UInt8]
            package var value: [UInt8]
        }
        package var status: Int
        /// The end-to-end headers, without those of the connection.
        package var fields: [Field]
        /// The body length; nil if streamed.
        package var length: Int?
        package var isEventStream: Bool

        package var size: Int { fields.reduce(0) { $0 + $1.name.count + $1.value.count } }
    }

    /// The result of a read.
    package enum Step: Sendable {
        case head(Head)
        case bytes([UInt8])
        case end
        /// The response was interrupted or never started.
        case interrupted
        case wait(OneShotWaiter)
    }

    private enum End { case complete, interrupted }

    private struct State {
        var head: Head?
        /// The body from offset `dropped` on.
        var bytes: [UInt8] = []
        var dropped = 0
        var end: End?
        var isTooLong = false
        /// Memory used apart from the body.
        var baseBytes = SharedResponse.baseBytes
        /// Bytes charged to the budgets.
        var charged = 0
        /// Each reader's offset in the body.
        var readers: [Int: Int] = [:]
        var totalReaders = 0
        /// When the last reader left, in monotonic nanoseconds.
        var leftAt: UInt64 = 0
        /// Readers waiting for more data.
        var waiting: [Int: OneShotWaiter] = [:]
        var writer: OneShotWaiter?

        /// The bytes to charge to the budgets before buffering `count` more.
        func bytesToCharge(for count: Int) -> Int {
            let size = baseBytes + bytes.count + count
            guard !isTooLong, size > charged else { return 0 }
            return (size - charged + SharedResponse.chargeBytes - 1) / SharedResponse.chargeBytes
                * SharedResponse.chargeBytes
        }
    }

    /// Maximum bytes per read.
    private static let maxReadBytes = 65_536
    /// The granularity of budget charges.
    private static let chargeBytes = 8192
    /// Estimated overhead per response, for names, keys and bookkeeping.
    static let baseBytes = 1024
    /// Buffer size for slow readers of a response that is too long to cache.
    static let windowBytes = 1 << 20

    private let state = Locked(State())
    private let callerBudget: ByteBudget
    private let totalBudget: ByteBudget

    /// - Parameters:
    ///   - callerBudget: the budget for this caller's responses.
    ///   - totalBudget: the budget for all callers' responses.
    init(callerBudget: ByteBudget, totalBudget: ByteBudget) {
        self.callerBudget = callerBudget
        self.totalBudget = totalBudget
    }

    deinit { release(state.withLock { $0.charged }) }

    private func take(_ count: Int) -> Bool {
        guard callerBudget.take(count) else { return false }
        guard totalBudget.take(count) else {
            callerBudget.release(count)
            return false
        }
        return true
    }

    private func release(_ count: Int) {
        callerBudget.release(count)
        totalBudget.release(count)
    }

    // MARK: Writing

    func begin(_ head: Head) {
        change { state in
            state.head = head
            state.baseBytes += head.size
            charge(&state, 0)
        }
    }

    /// The bytes that `offer` will charge for a chunk, so that room can be made first.
    func bytesToCharge(for count: Int) -> Int { state.withLock { $0.bytesToCharge(for: count) } }

    /// Appends a chunk.
    ///
    /// - Returns: false if the writer must await `room` before continuing.
    func offer(_ chunk: UnsafeRawBufferPointer) -> Bool {
        change { state in
            charge(&state, chunk.count)
            state.bytes.append(contentsOf: chunk)
            drop(&state)
            return !state.isTooLong || state.bytes.count < Self.windowBytes
        }
    }

    private func charge(_ state: inout State, _ count: Int) {
        let bytesToCharge = state.bytesToCharge(for: count)
        guard bytesToCharge > 0 else { return }
        if take(bytesToCharge) {
            state.charged += bytesToCharge
        } else {
            release(state.charged)
            state.charged = 0
            state.isTooLong = true
        }
    }

    /// Drops data that all readers have consumed.
    private func drop(_ state: inout State) {
        guard state.isTooLong, let slowest = state.readers.values.min() else { return }
        let done = slowest - state.dropped
        // Compact only when it frees at least as much as it moves.
        guard done >= state.bytes.count / 2, done > 0 else { return }
        state.bytes.removeFirst(done)
        state.dropped = slowest
    }

    /// Waits until the readers have caught up. Returns false on timeout.
    func room(for writer: RequestCancellation, deadline: UInt64) async -> Bool {
        guard let waiter = wait() else { return true }
        return await waiter.wait(for: writer, deadline: deadline) == .granted
    }

    private func wait() -> OneShotWaiter? {
        state.withLock { state in
            guard state.isTooLong, state.bytes.count >= Self.windowBytes, !state.readers.isEmpty else { return nil }
            let waiter = OneShotWaiter()
            state.writer = waiter
            return waiter
        }
    }

    /// Ends the response. One that is incomplete or has no head counts as interrupted.
    func end(isComplete: Bool) { change { $0.end = isComplete && $0.head != nil ? .complete : .interrupted } }

    private func change<Result: Sendable>(_ body: (inout State) -> Result) -> Result {
        let (result, waiting) = state.withLock { state in
            let result = body(&state)
            defer { state.waiting = [:] }
            return (result, state.waiting)
        }
        for waiter in waiting.values { waiter.grant() }
        return result
    }

    /// Whether the response is too long to cache, so that no new client can join.
    var isTooLong: Bool { state.withLock { $0.isTooLong } }

    /// Whether it has had no reader for `graceNanoseconds`, or has none and can no longer be joined.
    package func isAbandoned(for graceNanoseconds: UInt64, now: UInt64) -> Bool {
        state.withLock { state in
            state.readers.isEmpty && (state.isTooLong || now > state.leftAt && now - state.leftAt > graceNanoseconds)
        }
    }

    /// Call when the response is complete. Returns whether it is fully buffered and fit for replay; if so, shrinks it to its actual size.
    func settle(where isCacheable: (Head, [UInt8]) -> Bool) -> Bool {
        state.withLock { state in
            guard let head = state.head, !state.isTooLong, isCacheable(head, state.bytes) else { return false }
            // A grown array may have twice the capacity it needs.
            state.bytes = state.bytes.withUnsafeBytes { Array($0) }
            let size = state.baseBytes + state.bytes.count
            release(state.charged - size)
            state.charged = size
            return true
        }
    }

    // MARK: Reading

    /// Registers a reader. Returns nil if the start of the body has been dropped.
    func join() -> Int? {
        state.withLock { state in
            guard state.dropped == 0 else { return nil }
            state.totalReaders += 1
            state.readers[state.totalReaders] = 0
            return state.totalReaders
        }
    }

    func leave(_ reader: Int, now: UInt64) {
        let writer: OneShotWaiter? = state.withLock { state in
            state.readers[reader] = nil
            state.waiting[reader] = nil
            state.leftAt = now
            return state.writer.take()
        }
        writer?.grant()
    }

    /// The head first, then the body in pieces.
    func next(_ reader: Int, wantsHead: Bool) -> Step {
        let (step, writer): (Step, OneShotWaiter?) = state.withLock { state in
            if wantsHead, let head = state.head { return (.head(head), nil) }
            let position = state.readers[reader] ?? state.dropped
            let start = position - state.dropped
            if !wantsHead, start < state.bytes.count {
                let chunk = Array(state.bytes[start..<min(start + Self.maxReadBytes, state.bytes.count)])
                state.readers[reader] = position + chunk.count
                drop(&state)
                guard state.bytes.count < Self.windowBytes else { return (.bytes(chunk), nil) }
                return (.bytes(chunk), state.writer.take())
            }
            switch state.end {
            case .complete?: return (.end, nil)
            case .interrupted?: return (.interrupted, nil)
            case nil:
                let waiter = OneShotWaiter()
                state.waiting[reader] = waiter
                return (.wait(waiter), nil)
            }
        }
        writer?.grant()
        return step
    }
}

/// Receives a response that several clients read. Writing pauses while the slowest client is too far behind.
package final class SharedSink: ResponseSink {
    package private(set) var status = 0
    package private(set) var isHeadCommitted = false
    package var respondsWithEvents = false
    /// Whether the response is complete.
    package private(set) var isComplete = false

    private let requests: IdempotentRequests
    private let run: IdempotentRequests.Run
    private let cancellation: RequestCancellation
    private var fields: [SharedResponse.Head.Field] = []
    private var isEventStream = false

    /// How long the slowest client may pause the response, in nanoseconds.
    private static let slowReaderTimeoutNanoseconds: UInt64 = 600_000_000_000

    init(_ requests: IdempotentRequests, _ run: IdempotentRequests.Run, _ cancellation: RequestCancellation) {
        self.requests = requests
        self.run = run
        self.cancellation = cancellation
    }

    package func startResponse(_ status: Int) {
        precondition(!isHeadCommitted, "a request has one response")
        self.status = status
    }

    package func field(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
        // This field echoes one client's own value.
        if equalsFolded(name, "x-client-request-id") { return }
        if equalsFolded(name, "content-type") {
            isEventStream = equalsFolded(UnsafeRawBufferPointer(rebasing: value.prefix(17)), "text/event-stream")
        }
        fields.append(SharedResponse.Head.Field(name: Array(name), value: Array(value)))
    }

    package func retractResponse() {
        status = 0
        fields = []
        isEventStream = false
        respondsWithEvents = false
    }

    package func endFields(_ framing: ResponseFraming) {
        isHeadCommitted = true
        let length: Int? = if case .length(let length) = framing { length } else { nil }
        requests.begin(
            SharedResponse.Head(status: status, fields: fields, length: length, isEventStream: isEventStream), run)
        fields = []
    }

    package func flush() async throws(TransportError) {}

    package func write(_ bytes: UnsafeRawBufferPointer) async throws(TransportError) {
        guard !bytes.isEmpty, !requests.offer(bytes, run) else { return }
        let limit = cancellation.loop.now &+ Self.slowReaderTimeoutNanoseconds
        guard await run.response.room(for: cancellation, deadline: limit) else { throw cancellation.reason ?? .timedOut }
    }

    package func finishResponse() async throws(TransportError) { isComplete = true }

    package func abort(_ error: TransportError) { cancellation.receiverLeft() }

    /// Does nothing: each client's own connection sends keep-alives.
    package func startKeepAlives(every interval: UInt64) {}
}
