import Transport

/// One inference request on its way: what is asked, by whom and until when, and who waits for the response. Never leaves its worker.
public final class InferenceRequest {
    /// What a server is asked, which changes where one has to be asked in other words.
    struct Wording {
        /// What it asks of a server.
        var route: InferenceRoute
        /// Stands in place of the client's body; nil: that is sent on.
        var made: MadeBody?
        /// The model's name inside its quotes, relative to the body's start.
        var modelRange: Range<Int>
        /// What is changed in the body beside the model's name, in order, so that a site goes on with an answer.
        var splices: [BodySplice] = []
        /// What is done to its answer on the way, in this order.
        var rewriters: [any AnswerRewriter] = []
    }

    public let inFlight: InFlightRequest
    public let requestID: String
    public let user: String
    /// Monotonic nanoseconds after which nobody waits for the answer.
    public let deadline: UInt64
    /// When it came, likewise.
    public let startedAt: UInt64
    /// In whose words its client is told of errors.
    public var dialect: Dialect
    public var needs: RequestNeeds
    /// The body in the client's bytes.
    public var body: Range<Int>
    var wording: Wording
    /// The model of this node's own that runs it; nil: none does.
    var model: LocalModel?
    /// As its client has worded it, where the model's server is asked in other words; nil: it is not.
    var original: OriginalWording?
    /// The whole value that holds its prompt, relative to the body's start; nil: not known.
    public var promptRange: Range<Int>?
    /// Id of the API key that it came with; nil: another token.
    public var key: String?
    /// That it is booked to; nil: none.
    public var project: String?
    public var isStream = false
    public var priority = Priority.interactive
    /// It may stand in line where no slot is free. Otherwise it is refused there, and comes again by itself: as lines of batches do, which are
    /// spread over the slots that are free, home or not.
    public var mayWait = true
    /// Whether this node sends it again after a failure, which its user then does not see. Set for batch lines.
    public var isRetried: ((RoutingFailure) -> Bool)?
    /// It runs with one of its model's slots, not beside them.
    var hasSlot = true
    /// It found a slot free, and gives it back where people wait. What has stood in line for its slot keeps it: that is its share.
    var yields = false
    /// `Mesh-Resume: continue`: should its stream break, another site is to go on with it.
    public var resumes = false
    /// Its answer is for all who send it again to this node.
    public var isShared = false
    /// That its answer may have at the most, however long it is expected to be.
    public var mostAnswerTokens = 0
    /// It is where there is another place to go to, should this one be slow.
    var hasElsewhere = false
    /// It is where its prompt may turn out too long, and another place holds more.
    var mayGoLonger = false
    /// Of the user's answers by this model, for how long they are; 0: nobody keeps that.
    public var lengths: UInt64 = 0
    /// What this try may become; nil: it stays alone.
    var hedge: Hedge?
    /// What the client has of its answer, where that may go on elsewhere; nil otherwise.
    var answer: AnswerSoFar?
    /// What the client is told, in a comment, of the place that it goes to, where the head of its answer is out already; nil otherwise.
    var place: String?
    /// How it stands in its trace; nil: nothing is traced here.
    public var trace: RequestTrace?
    /// Its parameters, for the record of its run here; nil: there is none to be, or they cannot be told.
    var parameters: ParameterText?
    /// The site whose endpoint runs it in the absence of its nodes; nil: a node runs it.
    var endpointSite: String?
    /// It has text that another site wrote, to be gone on with.
    var isContinuation = false
    /// Has its stream end with what it took; nil: the client asked for that itself, or it is no stream that could.
    var usageSplice: BodySplice?
    /// Monotonic nanoseconds until which the client waits for a model that is being started.
    public var patience: UInt64

    public init(
        _ inFlight: InFlightRequest, route: InferenceRoute, body: Range<Int>, modelRange: Range<Int>, needs: RequestNeeds,
        requestID: String, user: String, startedAt: UInt64, deadline: UInt64
    ) {
        self.startedAt = startedAt
        self.inFlight = inFlight
        dialect = route.dialect
        self.body = body
        wording = Wording(route: route, modelRange: modelRange)
        self.needs = needs
        self.requestID = requestID
        self.user = user
        self.deadline = deadline
        patience = deadline
    }

    var route: InferenceRoute { wording.route }
    var worker: WorkerContext { inFlight.worker }
    var loop: Loop { inFlight.worker.loop }
    var sink: any ResponseSink { inFlight.sink }
    var cancellation: RequestCancellation { inFlight.cancellation }
    var isAbandoned: Bool { inFlight.isAbandoned }

    /// The body as it is sent on, before any splice.
    var bodyBytes: UnsafeRawBufferPointer {
        wording.made?.bytes ?? UnsafeRawBufferPointer(rebasing: inFlight.client.bytes[body])
    }

    /// Has another body sent than the client's, and its answer changed on the way.
    public func replace(body: MadeBody?, rewriters: [any AnswerRewriter]) {
        wording.made = body
        wording.rewriters = rewriters
    }
}

/// Nanoseconds that the parts of a forwarded request may take.
public struct ForwardTimeouts: Sendable {
    /// From the request's last byte to the answer's first.
    public var firstByte: UInt64 = 300_000_000_000
    /// Between two pieces of an answer.
    public var stall: UInt64 = 300_000_000_000
    /// What standing in line at another site may take, for how long its first byte is waited for.
    public var queue: UInt64 = 30_000_000_000
    /// Waiting for a model that is being started, where the client names no deadline.
    public var start: UInt64 = 60_000_000_000
    /// Without a byte to a client that waits for a stream of such a model, before it is sent a comment.
    public var streamKeepAlive: UInt64 = 15_000_000_000
    public init() {}
}

/// How one attempt at one candidate ended. Kept small: it is carried through many functions that wait.
enum Attempt {
    /// The answer went to the client, whole.
    case answered
    /// The target refused before queueing, with its load, and said when to come again.
    case refused(retryAfterSeconds: Int)
    /// Nothing has gone to the client: another candidate may be tried.
    case failed(RoutingFailure)
    /// The answer broke after its first byte; the client was told so.
    case interrupted(String)
    /// It broke likewise, and the client was not told yet: another site may go on with it.
    indirect case broken(StreamBreak)
    case clientGone
}

/// Why a stream that has begun does not go on.
struct StreamBreak: Sendable {
    var code: String
    var message: String
    var site: String
}
