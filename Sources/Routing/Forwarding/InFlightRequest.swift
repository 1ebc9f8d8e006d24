import CLinux
import Gossip
public import Transport

/// One request that is being served: who waits for its response, where that goes, and what is known of it so far. One object a connection, used
/// again for each of its requests, so that the request path allocates nothing for it. Never leaves its worker.
public final class InFlightRequest {
    public let worker: WorkerContext
    /// The request as its client wrote it.
    public let client: RequestBytes
    /// Takes the response.
    public let sink: any ResponseSink
    /// Ends what is done for whoever waits.
    public let cancellation: RequestCancellation
    private let registry: RequestRegistry

    /// Monotonic nanoseconds when it came.
    public private(set) var startedAt: UInt64 = 0
    /// Its place in the registry; -1: it is over.
    fileprivate(set) var place = -1
    /// Tells one request on a connection from the next.
    private(set) var serial = 0

    private(set) var user: RequestUser?
    private(set) var key: String?
    private(set) var model = ""
    /// The node that it came from; nil: a user of this node.
    private(set) var peer: NodeID?
    /// The node that has it just now; nil: this one.
    private(set) var target: NodeID?

    /// What ended it as a whole, or only its stay at the node that has it.
    private(set) var ending: Block?
    private(set) var attemptEnding: Block?

    /// What is noted of its answer while that passes.
    let notes = AnswerNotes()
    /// The parts that nodes had in its answer, in their order.
    private(set) var parts: ContiguousArray<AnswerPart> = []
    /// Room for whoever relays the response.
    var scratch = ByteBuffer()

    /// Of the model of this node that runs it.
    private var slot: Slot?

    public init(
        _ client: RequestBytes, to sink: any ResponseSink, _ cancellation: RequestCancellation, on worker: WorkerContext
    ) {
        self.worker = worker
        self.client = client
        self.sink = sink
        self.cancellation = cancellation
        registry = worker.attachment(RequestRegistry.self) { RequestRegistry() }
    }

    /// Nobody is left to answer.
    public var isAbandoned: Bool { cancellation.receiverIsGone }

    /// - Parameter startedAt: monotonic nanoseconds when it came.
    func begin(user: RequestUser?, key: String? = nil, model: String, from peer: NodeID? = nil, startedAt: UInt64) {
        self.user = user
        self.key = key
        self.model = model
        self.peer = peer
        self.startedAt = startedAt
        parts.removeAll(keepingCapacity: true)
        serial &+= 1
        registry.add(self)
    }

    /// Nothing waits for it any more.
    func end() {
        registry.remove(self)
        user = nil
        key = nil
        peer = nil
        target = nil
        ending = nil
        attemptEnding = nil
    }

    /// Who the user is has become known.
    func isOf(_ user: RequestUser?) { self.user = user }

    /// Runs with a slot until that is given back.
    func runs(with slot: consuming Slot) { self.slot = consume slot }

    /// Its server has nothing more to say: whoever is next need not wait until the client has read it all.
    func givesSlotBack() { slot = nil }

    /// A node gave its answer, or some of it.
    func took(_ part: AnswerPart) { parts.append(part) }

    /// This node ran it: of the part that it gave last, what a record of it tells.
    func ranHere(_ run: RequestRun) {
        guard let last = parts.indices.last, parts[last].run == nil else { return }
        parts[last].run = run
    }

    /// It goes to a node, or to none.
    func goes(to node: NodeID?) {
        target = node
        guard case .some = attemptEnding, case .none = ending else { return }
        attemptEnding = nil
        cancellation.clearInterruption()
    }

    /// The block that ended it or its present attempt.
    var block: Block? { ending ?? attemptEnding }

    /// Ends it where a block stands against it.
    ///
    /// - Returns: whether one does.
    @discardableResult
    func meet(_ blocks: BlockSet, me: NodeID, nowSeconds: UInt64) -> Bool {
        if ending == nil,
            let block = blocks.against(user: user?.identity, key: key, model: model, from: peer, nowSeconds: nowSeconds)
        {
            ending = block
            cancellation.interrupt(TransportError(.revoked, block.message(at: me)))
        } else if block == nil, let target, let block = blocks.against(sendingTo: target, nowSeconds: nowSeconds) {
            attemptEnding = block
            cancellation.interrupt(TransportError(.revoked, block.message(at: me)))
        }
        return block != nil
    }

    // MARK: What it took

    /// Whole once `Router.run` has returned.
    public var tokenCount: TokenCount {
        guard var sum = parts.first?.tokens else { return TokenCount() }
        for part in parts.dropFirst() {
            var tokens = part.tokens
            // What it was given to go on with is none of the user's prompt.
            tokens.input = 0
            tokens.cached = 0
            sum.add(tokens)
        }
        return sum
    }

    /// Tokens for which quotas count it once it is over; nil: nothing of it ran.
    ///
    /// - Parameter prompt: an estimate.
    public func tokensUsed(prompt: Int) -> Int? {
        // Whoever does not wait for an answer has had the prompt read all the same.
        if parts.isEmpty { return isAbandoned ? prompt : nil }
        let tokens = tokenCount
        return tokens.input + tokens.output
    }
}

/// The requests that are served on one worker.
final class RequestRegistry {
    private(set) var requests: [InFlightRequest] = []

    init() { requests.reserveCapacity(64) }

    fileprivate func add(_ request: InFlightRequest) {
        precondition(request.place < 0, "a receiver has one request at a time")
        request.place = requests.count
        requests.append(request)
    }

    fileprivate func remove(_ request: InFlightRequest) {
        let place = request.place
        guard place >= 0 else { return }
        let last = requests.removeLast()
        if last !== request {
            requests[place] = last
            last.place = place
        }
        request.place = -1
    }
}

extension HTTPExchange {
    /// Its inference requests, as they are served one after the other.
    public var inFlight: InFlightRequest {
        if let known = attachment as? InFlightRequest { return known }
        let made = InFlightRequest(request, to: self, cancellation, on: worker)
        attachment = made
        return made
    }
}
