import Base

/// Carries one response from a producer, on any loop or thread, to the task that relays it to a client.
///
/// The producer sends a head, then body chunks, and ends the response once; a single consumer reads them in order. The consumer may leave at any
/// time (`abandon`), and the producer is notified immediately so that it stops generating. The buffer is bounded: a producer that gets ahead
/// waits.
public final class ResponseChannel: Sendable {
    /// The response head.
    public struct Head: Sendable, Equatable {
        public var status: Int
        public var contentType: String
        public var retryAfterSeconds: Int?
        /// The response was buffered in full although the client requested a stream.
        public var isBuffered: Bool
        /// The error is caused by the backend, not the request: a missing function or server, or a lost task.
        public var isEndpointFault: Bool

        public init(
            status: Int, contentType: String, retryAfterSeconds: Int? = nil, isBuffered: Bool = false,
            isEndpointFault: Bool = false
        ) {
            self.isEndpointFault = isEndpointFault
            self.status = status
            self.contentType = contentType
            self.retryAfterSeconds = retryAfterSeconds
            self.isBuffered = isBuffered
        }
    }

    private enum Phase { case open, complete, failed(TransportError), abandoned }

    private struct State {
        var phase = Phase.open
        var head: Head?
        /// Bytes that the consumer has not read yet.
        var buffered: [UInt8] = []
        var consumer: OneShotWaiter?
        var producers: [OneShotWaiter] = []
        /// Called once when the consumer abandons the response.
        var onAbandoned: (@Sendable () -> Void)?
    }

    /// Buffer size at which a producer must wait.
    public static let maxBufferedBytes = 1 << 20
    private let state = Locked(State())

    public init() {}

    // MARK: Producer

    /// Starts the response. Returns false if it has already started, ended or been abandoned.
    public func begin(_ head: Head) -> Bool {
        let (isFirst, waiter): (Bool, OneShotWaiter?) = state.withLock {
            guard $0.head == nil, case .open = $0.phase else { return (false, nil) }
            $0.head = head
            return (true, $0.consumer.take())
        }
        waiter?.grant()
        return isFirst
    }

    /// Appends a chunk. Returns false if the response has ended or been abandoned.
    public func offer(_ bytes: some Collection<UInt8>) -> Bool {
        let (isOpen, waiter): (Bool, OneShotWaiter?) = state.withLock {
            guard case .open = $0.phase else { return (false, nil) }
            $0.buffered.append(contentsOf: bytes)
            return (true, $0.consumer.take())
        }
        waiter?.grant()
        return isOpen
    }

    /// Waits until fewer than `maxBufferedBytes` are buffered. Returns false if the channel is closed or the deadline passes.
    ///
    /// - Parameters:
    ///   - producerConnection: the producer's connection; the wait ends if it closes.
    ///   - deadline: monotonic nanoseconds.
    public func room(for producerConnection: RequestCancellation, deadline: UInt64) async -> Bool {
        while true {
            enum Step { case ready(Bool), wait(OneShotWaiter) }
            let step: Step = state.withLock {
                guard case .open = $0.phase else { return .ready(false) }
                if $0.buffered.count < Self.maxBufferedBytes { return .ready(true) }
                let waiter = OneShotWaiter()
                $0.producers.append(waiter)
                return .wait(waiter)
            }
            switch step {
            case .ready(let isOpen): return isOpen
            case .wait(let waiter):
                guard await waiter.wait(for: producerConnection, deadline: deadline) == .granted else { return false }
            }
        }
    }

    /// Ends the response, normally or with an error. Only the first call has an effect.
    @discardableResult
    public func end(_ error: TransportError? = nil) -> Bool {
        let (isFirst, waiter): (Bool, OneShotWaiter?) = state.withLock {
            guard case .open = $0.phase else { return (false, nil) }
            $0.phase = error.map { .failed($0) } ?? .complete
            $0.onAbandoned = nil
            return (true, $0.consumer.take())
        }
        waiter?.grant()
        return isFirst
    }

    /// Sets the action to run on the consumer's thread when it abandons the response. Runs immediately if it already has.
    public func onAbandoned(_ action: @escaping @Sendable () -> Void) {
        let wasAbandoned: Bool = state.withLock {
            switch $0.phase {
            case .abandoned: return true
            case .open: $0.onAbandoned = action
            default: break
            }
            return false
        }
        if wasAbandoned { action() }
    }

    public var isAbandoned: Bool {
        state.withLock { if case .abandoned = $0.phase { true } else { false } }
    }

    /// Whether more of the response may arrive.
    public var isOpen: Bool { state.withLock { if case .open = $0.phase { true } else { false } } }

    public var hasHead: Bool { state.withLock { $0.head != nil } }

    // MARK: Consumer

    /// Signals that the consumer no longer wants the response.
    public func abandon() {
        let (onAbandoned, producers): ((@Sendable () -> Void)?, [OneShotWaiter]) = state.withLock { state in
            if case .open = state.phase { state.phase = .abandoned }
            state.buffered = []
            return (state.onAbandoned.take(), exchange(&state.producers, with: []))
        }
        for producer in producers { producer.grant() }
        onAbandoned?()
    }

    /// Waits for the head.
    ///
    /// - Parameter deadline: monotonic nanoseconds.
    /// - Throws: the error that ended the response before its head; `.timedOut`; `.cancelled` if the client disconnects.
    public func head(for client: RequestCancellation, deadline: UInt64) async throws(TransportError) -> Head {
        while true {
            enum Step { case head(Head), failed(TransportError), wait(OneShotWaiter) }
            let step: Step = state.withLock {
                if let head = $0.head { return .head(head) }
                switch $0.phase {
                case .failed(let error): return .failed(error)
                case .complete, .abandoned: return .failed(.connectionLost)
                case .open:
                    let waiter = OneShotWaiter()
                    $0.consumer = waiter
                    return .wait(waiter)
                }
            }
            switch step {
            case .head(let head): return head
            case .failed(let error): throw error
            case .wait(let waiter): try await Self.wait(waiter, client, deadline)
            }
        }
    }

    /// Moves the buffered bytes into `buffer`, waiting if there are none.
    ///
    /// - Returns: false at the end of a complete response.
    /// - Throws: the same errors as `head`.
    public func take(into buffer: inout ByteBuffer, for client: RequestCancellation, deadline: UInt64)
        async throws(TransportError)
        -> Bool
    {
        while true {
            enum Step { case bytes([UInt8], [OneShotWaiter]), end, failed(TransportError), wait(OneShotWaiter) }
            let step: Step = state.withLock {
                if !$0.buffered.isEmpty {
                    return .bytes(exchange(&$0.buffered, with: []), exchange(&$0.producers, with: []))
                }
                switch $0.phase {
                case .complete: return .end
                case .failed(let error): return .failed(error)
                case .abandoned: return .failed(.cancelled)
                case .open:
                    let waiter = OneShotWaiter()
                    $0.consumer = waiter
                    return .wait(waiter)
                }
            }
            switch step {
            case .bytes(let bytes, let producers):
                buffer.append(bytes)
                for producer in producers { producer.grant() }
                return true
            case .end: return false
            case .failed(let error): throw error
            case .wait(let waiter): try await Self.wait(waiter, client, deadline)
            }
        }
    }

    private static func wait(_ waiter: OneShotWaiter, _ client: RequestCancellation, _ deadline: UInt64)
        async throws(TransportError)
    {
        switch await waiter.wait(for: client, deadline: deadline) {
        case .granted: return
        case .timedOut: throw .timedOut
        case .clientGone: throw client.reason ?? .cancelled
        }
    }

}

/// Cancels a stream's pending operations from any thread.
///
/// `@unchecked Sendable`: only the reference crosses threads; the stream is accessed only on its own loop. The reference is weak so that it does
/// not retain a closed connection.
public final class StreamCanceller: @unchecked Sendable {
    private weak var stream: Stream?
    private let loop: Loop

    /// Must be called on the stream's loop.
    public init(_ stream: Stream) {
        self.stream = stream
        loop = stream.loop
    }

    /// Fails the stream asynchronously.
    public func cut() {
        Task(executorPreference: loop) { self.failStream() }
    }

    private func failStream() {
        loop.assertCurrent()
        stream?.fail(TransportError(.cancelled, "the operation was cancelled"))
    }
}
