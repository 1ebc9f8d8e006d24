import Base
import Gossip
import LocalModels
import Selection
import Transport
import Trust

/// The state of one in-flight request: its client, the sink for its response, and its progress. There is one instance per connection, reused so
/// that the request path does not allocate. Confined to its worker.
public final class InFlightRequest {
    public let worker: WorkerContext
    /// The request as its client wrote it.
    public let client: RequestBytes
    /// Receives the response.
    public let sink: any ResponseSink
    /// Cancels the work done for this request.
    public let cancellation: RequestCancellation
    private let registry: RequestRegistry

    /// Arrival time, in monotonic nanoseconds.
    public private(set) var startedAt: UInt64 = 0
    /// The index in the registry, or -1 if the request has ended.
    fileprivate(set) var registryIndex = -1
    /// Distinguishes successive requests on a connection.
    private(set) var serial = 0

    private(set) var user: RequestUser?
    private(set) var key: String?
    private(set) var model = ""
    /// The parent, if the model is an adapter.
    private(set) var parentModel: String?
    /// The node that forwarded the request, or nil for a user of this node.
    private(set) var peer: NodeID?
    /// The node of the current attempt, or nil for this node.
    private(set) var target: NodeID?

    /// The block that ended the whole request, and the one that ended only the current attempt.
    private var endedBy: Interruption?
    private var attemptEndedBy: Interruption?

    /// Holds a block out of line, since few requests meet one.
    private final class Interruption {
        let block: Block
        let failure: RoutingFailure

        init(_ block: Block, at me: NodeID) {
            self.block = block
            failure = RoutingFailure(block, at: me)
        }
    }

    /// Storage for the next request's receipt.
    var spareTrail: TrailSlot?
    private var lastToken: DigestMemo?

    /// Captures token counts and the finish reason from the response.
    let tap = ResponseTap()
    /// The parts of the response that each node produced, in order.
    private(set) var parts: ContiguousArray<ResponsePart> = []
    /// A buffer for relaying the response.
    var scratch = ByteBuffer()
    /// The memory of `scratch`, once it has been large.
    private var scratchReservation: Reservation?

    /// The slot of the local model that runs the request.
    private var slot: Slot?
    /// The server that runs the request, and the pool that it was taken from, if any.
    private(set) var server: InferenceServer?
    private var pool: ServerPool?
    /// While that server does not answer: how much of the response had arrived, and since when, in monotonic nanoseconds.
    private var silence = (bytes: 0, since: UInt64(0))
    /// Whether this node has broken the connection to that server.
    private(set) var wasEvicted = false
    /// Whether the response may report no cached tokens without knowing.
    private var mayInventZero = false
    /// The prompt of the current attempt, as its place's cache knows it.
    var prompt: TrackedPrompt?
    /// Whether it waits in a queue, as far as this node knows.
    var isQueued = false
    /// Whether it is in a `Wait`.
    var isWaiting = false

    public init(
        _ client: RequestBytes, to sink: any ResponseSink, _ cancellation: RequestCancellation, on worker: WorkerContext
    ) {
        self.worker = worker
        self.client = client
        self.sink = sink
        self.cancellation = cancellation
        registry = worker.attachment(RequestRegistry.self) { RequestRegistry() }
    }

    /// The SHA-256 of the client's token. A connection that is reused mostly brings the same one again.
    public func digest(of token: UnsafeRawBufferPointer) -> SHA256Digest {
        if lastToken == nil, serial > 0 { lastToken = DigestMemo() }
        return lastToken?.digest(of: token) ?? Digest.sha256(token)
    }

    /// Whether the client is gone.
    public var isAbandoned: Bool { cancellation.receiverIsGone }

    /// - Parameter startedAt: the arrival time, in monotonic nanoseconds.
    func begin(
        user: RequestUser?, key: String? = nil, model: String, parent: String? = nil, from peer: NodeID? = nil,
        startedAt: UInt64
    ) {
        parentModel = parent
        self.user = user
        self.key = key
        self.model = model
        self.peer = peer
        self.startedAt = startedAt
        parts.removeFew()
        serial &+= 1
        registry.add(self)
    }

    /// Unregisters the request and clears its state.
    func end() {
        registry.remove(self)
        user = nil
        key = nil
        peer = nil
        target = nil
        endedBy = nil
        attemptEndedBy = nil
        if scratchReservation != nil {
            scratch.release()
            scratchReservation = nil
        }
    }

    /// Reserves the memory that `scratch` takes now.
    func reserveScratch() throws(MemoryShortage) {
        if scratchReservation == nil, scratch.capacity > MemoryAccount.freeBytes {
            scratchReservation = Reservation(client.memory)
        }
        try scratchReservation?.resize(to: scratch.capacity)
    }

    /// Sets the user once it is known.
    func setUser(_ user: RequestUser?) { self.user = user }

    /// Holds a slot until `releaseSlot` is called.
    func holdSlot(_ slot: consuming Slot) { self.slot = consume slot }

    var holdsSlot: Bool { slot != nil }

    func didGetFirstToken() { slot?.didGetFirstToken() }

    func awaitAnswerAgain() { slot?.awaitAnswerAgain() }

    /// - Parameter pool: the pool that `leaveServer` returns the server to.
    func setServer(_ server: InferenceServer, of pool: ServerPool? = nil) {
        (self.server, self.pool) = (server, pool)
        silence.since = 0
        wasEvicted = false
    }

    func leaveServer() {
        if let pool, let server { pool.leave(server) }
        (server, pool) = (nil, nil)
    }

    /// Releases the slot once the server has finished, so that the next request need not wait for this client to read the response.
    func releaseSlot(isAnswered: Bool = false) {
        slot?.isAnswered = isAnswered
        leaveServer()
        slot = nil
    }

    func beginPrompt(_ prompt: TrackedPrompt, mayInventZero: Bool) {
        self.prompt = prompt
        self.mayInventZero = mayInventZero
    }

    /// Lets the place's tracker learn from the attempt. Further calls do nothing.
    @inline(never)
    func endPrompt() {
        guard let prompt = prompt.take() else { return }
        let usage = tap.reportedUsage
        let cached = mayInventZero && usage.cachedTokens == 0 ? nil : usage.cachedTokens
        prompt.end(promptTokens: usage.inputTokens, cachedTokens: cached)
    }

    /// Whether the server of a pool that has the request hangs.
    func waitsAtHungServer(_ wait: FirstByteWait, now: UInt64) -> Bool {
        guard let pool, let server else { return false }
        // Without a count of its tokens, a server is given the time that the whole response could take.
        let allowance = server.countsTokens ? wait.readingDeadline : wait.patientDeadline
        return pool.hangs(server, sentAt: wait.startedAt, dueAt: wait.deadline, allowance: allowance, now: now)
    }

    /// Breaks the connection to a server that no longer answers, if it has sent nothing for `patience` nanoseconds.
    ///
    /// - Parameter stoppedAt: when it stopped answering, in monotonic nanoseconds.
    func endIfSilent(at stopped: InferenceServer, stoppedAt: UInt64, patience: UInt64) {
        guard server === stopped, target == nil else { return }
        let now = worker.loop.now
        if silence.since < stoppedAt || silence.bytes != tap.bytes { silence = (tap.bytes, now) }
        guard now - silence.since >= patience else { return }
        // Beside a hedge, the first attempt's connection is the second of the pair.
        guard let connection = cancellation.attempts.1 ?? cancellation.attempts.0 else { return }
        wasEvicted = true
        connection.fail(TransportError(.connectionLost, "the server has stopped answering and sends nothing"))
    }

    /// Records that a node produced all or part of the response.
    func addPart(_ part: ResponsePart) { parts.append(part) }

    /// Attaches the details of a local run to the last part of the response.
    func attachRun(_ run: RequestRun, _ reported: ReportedTokens) {
        guard let last = parts.indices.last, !parts[last].hasRun else { return }
        parts[last].run = run
        parts[last].reported = reported
    }

    /// Sets the node of the next attempt, or clears it.
    func setTarget(to node: NodeID?) {
        target = node
        guard attemptEndedBy != nil, endedBy == nil else { return }
        attemptEndedBy = nil
        cancellation.clearInterruption()
    }

    /// The block that ended the whole request.
    var endingBlock: Block? { endedBy?.block }
    var isEndedByBlock: Bool { endedBy != nil }

    /// The block that ended the request or its current attempt.
    var block: Block? { (endedBy ?? attemptEndedBy)?.block }
    var isBlocked: Bool { endedBy != nil || attemptEndedBy != nil }

    /// Interrupts the request if a block applies to it.
    ///
    /// - Returns: whether one applies.
    @discardableResult
    func applyBlocks(_ blocks: BlockSet, me: NodeID, nowSeconds: UInt64) -> Bool {
        if endedBy == nil,
            let block = blocks.matchingBlock(
                user: user, key: key, model: model, from: peer, nowSeconds: nowSeconds)
                ?? parentModel.flatMap({ blocks.model($0, nowSeconds: nowSeconds) })
        {
            endedBy = Interruption(block, at: me)
            cancellation.interrupt(TransportError(.revoked, block.message(at: me)))
        } else if !isBlocked, let target, let block = blocks.matchingBlock(sendingTo: target, nowSeconds: nowSeconds) {
            attemptEndedBy = Interruption(block, at: me)
            cancellation.interrupt(TransportError(.revoked, block.message(at: me)))
        }
        return isBlocked
    }

    /// The failure for the block that ended the request or its current attempt.
    var blockFailure: RoutingFailure? { (endedBy ?? attemptEndedBy)?.failure }

    /// The failure of an attempt that was ended by a block or a revocation, or nil for any other cause.
    @inline(never)
    func interruptionFailure(_ error: TransportError, site: String) -> RoutingFailure? {
        if let blockFailure { return blockFailure }
        guard error.code == .revoked else { return nil }
        return RoutingFailure(
            .peerRevoked, status: 503, "the federation no longer trusts the node at site \(site)", retryAfterSeconds: 5)
    }

    /// The outcome of a cancelled attempt: the client disconnected, or a block ended the request.
    @inline(never)
    func cancelledAttempt() -> Attempt {
        if !isAbandoned, let blockFailure { return .failed(blockFailure) }
        return .clientGone
    }

    // MARK: Token usage

    /// The tokens of all parts. Complete once `Router.run` has returned.
    public var tokenCount: TokenCount {
        guard var sum = parts.first?.tokens else { return TokenCount() }
        for part in parts.dropFirst() {
            var tokens = part.tokens
            // The input of a continuation is not the user's prompt.
            tokens.input = 0
            tokens.cached = 0
            sum.add(tokens)
        }
        return sum
    }
}

/// The requests that are served on one worker.
final class RequestRegistry {
    private(set) var requests: [InFlightRequest] = []

    init() { requests.reserveCapacity(64) }

    fileprivate func add(_ request: InFlightRequest) {
        precondition(request.registryIndex < 0, "the request is already registered")
        request.registryIndex = requests.count
        requests.append(request)
    }

    fileprivate func remove(_ request: InFlightRequest) {
        let registryIndex = request.registryIndex
        guard registryIndex >= 0 else { return }
        let last = requests.removeLast()
        if last !== request {
            requests[registryIndex] = last
            last.registryIndex = registryIndex
        }
        request.registryIndex = -1
    }
}

extension HTTPExchange {
    /// The reusable state of this connection's successive inference requests.
    public var inFlight: InFlightRequest {
        if let known = attachment as? InFlightRequest { return known }
        let created = InFlightRequest(request, to: self, cancellation, on: worker)
        attachment = created
        return created
    }
}

extension InferenceServer {
    /// How long a request may be silent at a server that has stopped answering, in nanoseconds.
    private static let silencePatience: UInt64 = 2_500_000_000

    /// Ends a worker's requests that have been silent since the server stopped answering, so that they go on elsewhere. A server that is
    /// shutting down may leave them open for good. Call this repeatedly.
    ///
    /// - Parameter stoppedAt: monotonic nanoseconds.
    package func endSilentRequests(on worker: WorkerContext, stoppedAt: UInt64) {
        for request in worker.attachment(RequestRegistry.self, { RequestRegistry() }).requests {
            request.endIfSilent(at: self, stoppedAt: stoppedAt, patience: Self.silencePatience)
        }
    }
}

/// The part of a response that one node produced.
struct ResponsePart {
    let server: NodeID
    let tokens: TokenCount
    /// Arrival time of the first chunk, in monotonic nanoseconds.
    let firstAt: UInt64
    let isDirect: Bool
    /// Whether this part continues another node's text.
    let isContinuation: Bool
    /// Set if this node produced the part.
    var run: RequestRun?
    var reported = ReportedTokens()

    var hasRun: Bool { if case .some = run { true } else { false } }
}
