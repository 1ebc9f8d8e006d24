import Base
import Gossip
import Transport

/// One inference request as it is routed: its content, user, deadline and client. Confined to its worker.
public final class InferenceRequest {
    /// The request as it is sent upstream. It differs from the client's if it has to be translated for a server.
    struct UpstreamForm {
        /// The upstream API route.
        var route: InferenceRoute
        /// A replacement for the client's body, or nil to forward that.
        var generatedBody: GeneratedBody?
        /// The model's name inside its quotes, relative to the body's start.
        var modelRange: Range<Int>
        /// Edits to the body other than the model name, in order, that make a site continue a response.
        var splices: [BodySplice] = []
        /// Transformations applied to the response, in order.
        var rewriters: [any ResponseRewriter] = []
    }

    public let inFlight: InFlightRequest
    public let id: RequestID
    public let user: String
    /// When the client stops waiting for a response, in monotonic nanoseconds.
    public let deadline: UInt64
    /// Arrival time, in monotonic nanoseconds.
    public let startedAt: UInt64
    /// The API dialect of errors sent to the client.
    public var dialect: Dialect
    public var needs: RequestNeeds
    /// The range of the body in the client's request bytes.
    public var body: Range<Int>
    var upstreamForm: UpstreamForm
    /// The local model that runs the request, if any.
    var model: LocalModel?
    /// The client's original form of the request if it was translated for the server, otherwise nil.
    var original: OriginalRequest?
    /// The range of the JSON value that holds the prompt, relative to the start of the body. Nil if unknown.
    public var promptRange: Range<Int>?
    /// Where the body has its generation parameters.
    public var parameterRanges = ParameterRanges.unknown
    /// ID of the request's API key, or nil for another kind of token.
    public var key: String?
    /// The project that the request is charged to, if any.
    public var project: String?
    public var isStream = false
    public var priority = Priority.interactive
    /// Whether the request may queue for a slot. If not, it is rejected and retried by its sender. Batch lines work this way and are spread over
    /// all free slots, local or not.
    public var mayWait = true
    /// Whether this node retries after a given failure, which the user then does not see. Set for batch lines.
    public var isRetried: ((RoutingFailure) -> Bool)?
    /// Whether the request occupies one of its model's slots.
    var hasSlot = true
    /// Whether the request found a free slot and can be preempted by interactive requests. A request that queued for its slot keeps it, as its
    /// fair share.
    var isPreemptible = false
    /// Set by `Mesh-Resume: continue`: if the stream breaks, another site continues it.
    public var resumes = false
    /// Whether the response is shared with repeats of this request at this node.
    public var isShared = false
    /// Maximum number of output tokens, regardless of the expected length.
    public var maxOutputTokens = 0
    /// Whether another candidate is available if the current one is slow.
    var hasAlternative = false
    /// Whether another candidate has a longer context, in case the prompt is too long for the current one.
    var canRetryWithLongerContext = false
    /// The key of the response length statistics for this user and model, or 0 if none are kept.
    public var lengths: UInt64 = 0
    /// The hedge of the current attempt, or nil if it is not hedged.
    var hedge: Hedge?
    /// The response that the client has received so far, if it can be continued elsewhere.
    var partialResponse: PartialResponse?
    /// An SSE comment that names the serving site, if the response head was already sent.
    var originComment: String?
    /// The request's trace context, or nil if tracing is off.
    public var trace: RequestTrace?
    /// The parameters for the record of a local run. Nil if there is no record or they cannot be recorded.
    var parameters: ParameterText?
    /// The site whose endpoint runs the request while its nodes are down, or nil if a node runs it.
    var endpointSite: String?
    /// Whether the request continues text that another site generated.
    var isContinuation = false
    /// The edit that makes the stream end with a usage event. Nil if the client asked for one or the request does not support it.
    var usageSplice: BodySplice?
    /// How long the client waits for a starting model, as a deadline in monotonic nanoseconds.
    public var startDeadline: UInt64

    public init(
        _ inFlight: InFlightRequest, route: InferenceRoute, body: Range<Int>, modelRange: Range<Int>, needs: RequestNeeds,
        id: RequestID, user: String, startedAt: UInt64, deadline: UInt64
    ) {
        self.startedAt = startedAt
        self.inFlight = inFlight
        dialect = route.dialect
        self.body = body
        upstreamForm = UpstreamForm(route: route, modelRange: modelRange)
        self.needs = needs
        self.id = id
        self.user = user
        self.deadline = deadline
        startDeadline = deadline
    }

    var requestID: String { id.description }
    var route: InferenceRoute { upstreamForm.route }
    var worker: WorkerContext { inFlight.worker }
    var loop: Loop { inFlight.worker.loop }
    var sink: any ResponseSink { inFlight.sink }
    var cancellation: RequestCancellation { inFlight.cancellation }
    var isAbandoned: Bool { inFlight.isAbandoned }

    /// The body to forward, before any splice.
    var bodyBytes: UnsafeRawBufferPointer {
        upstreamForm.generatedBody?.bytes ?? UnsafeRawBufferPointer(rebasing: inFlight.client.bytes[body])
    }

    /// Replaces the client's body and sets the transformations of the response.
    public func replace(body: GeneratedBody?, rewriters: [any ResponseRewriter]) {
        upstreamForm.generatedBody = body
        upstreamForm.rewriters = rewriters
    }
}

/// Timeouts for the phases of a forwarded request, in nanoseconds.
public struct ForwardTimeouts: Sendable {
    /// From the last request byte to the first response byte.
    public var firstByte: UInt64 = 300_000_000_000
    /// Between two chunks of a response.
    public var stall: UInt64 = 300_000_000_000
    /// Extra time allowed for the first byte if the request may queue at another site.
    public var queue: UInt64 = 30_000_000_000
    /// Waiting for a starting model, if the client sets no deadline.
    public var start: UInt64 = 60_000_000_000
    /// Interval of keep-alive comments to a streaming client that waits for a starting model.
    public var streamKeepAlive: UInt64 = 15_000_000_000
    public init() {}
}

/// The outcome of one attempt at one candidate. It is kept small because it passes through many async functions.
enum Attempt {
    /// The client received the complete response.
    case answered
    /// The target rejected the request without queueing it, and reported its load and a retry delay.
    case refused(retryAfterSeconds: Int)
    /// Nothing was sent to the client, so another candidate may be tried.
    case failed(RoutingFailure)
    /// The response broke after its first byte, and the client was notified.
    case interrupted(String)
    /// The response broke after its first byte, and the client was not notified yet, so another site may continue it.
    indirect case broken(StreamBreak)
    case clientGone
}

/// Why a stream broke after it started.
struct StreamBreak: Sendable {
    var code: String
    var message: String
    var site: String
}

/// Where a response comes from and how the site was selected, as reported in the `X-Mesh-…` headers.
public struct ResponseOrigin: Sendable {
    let candidate: Candidate
    public let reason: RouteReason
    public let tries: Int
    public let candidates: Int
    /// Age of the load report that was used, or nil if there was none.
    public let ageSeconds: Double?

    public var site: String { candidate.node.siteName }
    /// `revision=…; dtype=…`.
    public var variant: String { candidate.variantText }

    /// The value of the `X-Mesh-Route` header.
    public var route: ShortText {
        var text = ShortText()
        text.append("reason=")
        text.append(reason.rawValue)
        text.append("; tries=")
        text.append(tries)
        text.append("; candidates=")
        text.append(candidates)
        text.append("; age=")
        if let ageSeconds {
            let tenths = Int(min(ageSeconds * 10, 1e9))
            text.append(tenths / 10)
            text.append(".")
            text.append(tenths % 10)
        } else {
            text.append("unknown")
        }
        return text
    }

    /// The same information as an SSE comment, for a response whose head was already sent.
    var comment: String {
        EventComment.of(["X-Mesh-Site: \(site)", "X-Mesh-Variant: \(variant)", "X-Mesh-Route: \(route)"])
    }
}

/// One attempt's call to a server or peer. Its state lasts across retries on new connections.
struct UpstreamCall: ~Copyable {
    enum Destination {
        /// One of this node's own servers.
        case server(InferenceServer, LocalModel)
        /// A node's mesh port. `queues`: the request may queue there.
        case peer(Candidate, queues: Bool)

        var server: InferenceServer? { if case .server(let server, _) = self { server } else { nil } }
        var queues: Bool { if case .peer(_, let queues) = self { queues } else { false } }

        /// The receiver's name for the model.
        var model: String {
            switch self {
            case .server(_, let model): model.upstreamModel
            case .peer(let peer, _): peer.variant.id
            }
        }

        var firstByte: FirstByteTime {
            switch self {
            case .server(_, let model): model.gate.load.firstByte
            case .peer(let peer, _): peer.load.firstByte
            }
        }
    }

    let upstream: Upstream
    let destination: Destination
    let clock: FirstTokenClock?
    /// The `Authorization` value that was sent to a server.
    var authorization: String?
    /// A relay node may fail while the site behind it is up, so a request without a response is retried over other relays.
    var relaysLeft: Int8
    var needsFreshConnection = false
    /// Whether the request was already sent again after a server's error.
    var isRetry = false
    /// Whether the peer's response reported a load that includes this request.
    var isLoadReported = false

    init(to upstream: Upstream, _ destination: Destination, clock: FirstTokenClock? = nil) {
        self.upstream = upstream
        self.destination = destination
        self.clock = clock
        relaysLeft = upstream.isRelayed ? 2 : 0
    }
}
