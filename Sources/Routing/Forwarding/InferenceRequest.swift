import Base
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

/// One inference request as it is routed: its content, user, deadline and client. Confined to its worker.
public final class InferenceRequest {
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
    /// The request as the entry node received it.
    var form: UpstreamForm
    var attempt: AttemptState
    /// The range of the JSON value that holds the prompt, relative to the start of the body. Nil if unknown.
    public var promptRange: Range<Int>?
    /// The body as the entry node received it, with its outline. Set for the routes that may be translated.
    public var outlinedBody: OutlinedBody?
    /// Whether a message has an earlier thought of the model.
    private(set) var hasThoughts = false
    /// What is cut from the received body before a server gets it.
    private(set) var removals: [BodySplice] = []
    /// What is cut from a task's body before a server gets it.
    var endpointRemoval: Range<Int>?
    /// Where the body has its generation parameters.
    public var parameterRanges = ParameterRanges.unknown
    /// ID of the request's API key, or nil for another kind of token.
    public var key: String?
    /// The project that the request is charged to, if any.
    public var project: String?
    public var isStream = false
    public var priority = Priority.interactive
    /// Whether the request may queue for a slot. If not, it is rejected and retried by its sender. Stored work does that, and the lines of
    /// batches are then spread over all free slots, local or not.
    public var mayWait = true
    /// Whether this node retries after a given failure, which the user then does not see. Set for batch lines.
    package var isRetried: ((RoutingFailure, AttemptHistory) -> Bool)?
    /// Whether the body names a group, so that the response must name the model instead.
    package var isForGroup = false
    /// Whether another model can answer if this one turns out not to run.
    package var fallsBack = false
    /// Whether the request has failed in a way that leaves it to that model.
    package internal(set) var didFallBack = false
    package var history = AttemptHistory()
    /// Nil until it is needed, which is only after a server has died.
    var fingerprint: RequestFingerprint?
    /// Whether it gives way to this site's own users.
    var isGuest = false
    /// Set for a line of a batch.
    package var backlog: Backlog?
    /// Set by `Mesh-Resume: continue`: if the stream breaks, another site continues it.
    public var resumes = false
    /// Whether the response is shared with repeats of this request at this node.
    public var isShared = false
    /// The most tokens that the request allows for each of its prompts, over all choices. Nil if it sets no limit.
    public var outputLimit: Int?
    /// The key of the response length statistics for this user and model, or 0 if none are kept.
    public var lengths: UInt64 = 0
    /// The response that the client has received so far, if it can be continued elsewhere.
    var partialResponse: PartialResponse?
    /// Nil unless this is the entry node of a stream of events.
    var earlyHead: EarlyHead?
    /// Nil unless another node has sent the request, and wants its body kept.
    var received: ReceivedTransfer?
    /// The status of an error that the client got as an event.
    var lateStatus: Int?
    /// The request's trace context, or nil if tracing is off.
    public var trace: RequestTrace?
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
        form = UpstreamForm(route: route, modelRange: modelRange)
        attempt = AttemptState(form: form)
        self.needs = needs
        self.id = id
        self.user = user
        self.deadline = deadline
        startDeadline = deadline
    }

    var requestID: String { id.description }
    var route: InferenceRoute { form.route }
    /// Whether the request occupies one of its model's slots.
    var needsSlot: Bool { !form.route.countsOnly }
    var worker: WorkerContext { inFlight.worker }
    var loop: Loop { inFlight.worker.loop }
    var sink: any ResponseSink { inFlight.sink }
    var cancellation: RequestCancellation { inFlight.cancellation }
    var isAbandoned: Bool { inFlight.isAbandoned }
    /// After an attempt that was `answered`: whether the answer is no error.
    var isAnsweredWithSuccess: Bool { lateStatus ?? sink.status < 300 }

    /// The body that the current attempt forwards, before any splice.
    var bodyBytes: UnsafeRawBufferPointer { bytes(of: attempt.form.generatedBody) }
    /// The body as the entry node received it.
    var receivedBytes: UnsafeRawBufferPointer { bytes(of: form.generatedBody) }

    private func bytes(of generated: GeneratedBody?) -> UnsafeRawBufferPointer {
        generated?.bytes ?? UnsafeRawBufferPointer(rebasing: inFlight.client.bytes[body])
    }

    /// Notes where the body has what routing changes or records.
    public func locate(_ scan: InferenceBody) {
        promptRange = scan.prompt
        parameterRanges = scan.parameters
        hasThoughts = scan.hasThoughts
        if !scan.removals.isEmpty { removals = scan.removals }
        form.saltRange = scan.cacheSalt
        attempt.form.saltRange = scan.cacheSalt
    }

    /// Replaces the client's body and sets the transformations of the response.
    public func replace(body: GeneratedBody?, rewriters: [any ResponseRewriter]) {
        form.generatedBody = body
        form.rewriters = rewriters
    }

    /// How often a request that waits for a server looks again, in nanoseconds.
    static let retryInterval: UInt64 = 200_000_000

    /// Returns the end of the attempt if it is cancelled meanwhile.
    func pause(nanoseconds: UInt64 = retryInterval) async -> Attempt? {
        let outcome = await OneShotWaiter().wait(for: cancellation, deadline: loop.now &+ nanoseconds)
        return outcome == .clientGone ? inFlight.cancelledAttempt() : nil
    }
}

/// Timeouts for the phases of a forwarded request, in nanoseconds.
public struct ForwardTimeouts: Sendable {
    /// From the last request byte to the first response byte, unless the server is known to be alive.
    public var firstByte: UInt64 = 300_000_000_000
    /// Between two chunks of a response.
    public var stall: UInt64 = 600_000_000_000
    /// Extra time allowed for the first byte if the request may queue at another site.
    public var queue: UInt64 = 30_000_000_000
    /// Waiting for a starting model, if the client sets no deadline.
    public var start: UInt64 = 60_000_000_000
    /// Interval of keep-alive comments to a streaming client.
    public var streamKeepAlive: UInt64 = 15_000_000_000
    public init() {}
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
        /// The model's name for clients, if the receiver knows it by another.
        var publicName: String? { if case .server(_, let model) = self { model.publicName } else { nil } }
        var queues: Bool { if case .peer(_, let queues) = self { queues } else { false } }

        var acknowledgment: Acknowledgment {
            if case .peer(let peer, _) = self, peer.hasCurrentPort { .response } else { .transport }
        }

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
    /// Whether a server may have received the request.
    var wasSentToServer = false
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

extension InferenceBody {
    /// The most tokens that the request allows for each of its prompts, over all choices. Nil if it sets no limit.
    public var outputLimit: Int? { maxTokens.map { $0 * choices } }
}
