import APITypes
import Base
import Dialects
import Dispatching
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
    /// Nil unless the request has text to read, and its model `tracksWork`.
    var prompt: PromptPrefixes?
    /// The body as the entry node received it, with its outline. Set for the routes that may be translated.
    public var outlinedBody: OutlinedBody?
    /// Whether a message has an earlier thought of the model.
    private(set) var hasThoughts = false
    /// Whether a server may count it as several requests, one for each of its texts or choices.
    private(set) var isMultiple = false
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
    /// What the defaults of its group have added to the body.
    package var filledFields: FilledFields?
    package var fallback = GroupFallback()
    /// Whether the request has failed in a way that leaves it to a later member of its group.
    package internal(set) var didFallBack = false
    package var history = AttemptHistory()
    /// Nil until it is needed, which is only after a server has died.
    var fingerprint: RequestFingerprint?
    /// What it has got at the gate of a local model. Nil if it needs no slot.
    var admission: Gate.Admission?
    /// Nil for another node's request.
    package var size: RequestSize?
    /// Set for stored work: whether its terms still hold.
    package var areStoredTermsValid: (() -> Bool)?
    /// Nil unless a quota applies.
    public var quota: QuotaClaim?
    /// Set while it waits.
    var wait: Wait?
    /// Set from the interruption of a wait until `takeRecall`.
    var recall: Recall?
    /// Whether it has waited since it got its routes.
    var hasOldRoutes = false
    /// How often it has had to choose a place again.
    var recalls = 0
    /// Whether it gives way to this site's own users.
    var isGuest = false
    lazy var userKey = Turn.key(user)
    /// How long it is willing to wait in a queue.
    var patience = Patience.ordinary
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
    /// Nil unless this is the entry node of a streamed response. All events must pass it.
    package var heartbeat: ResponseHeartbeat?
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
    var needsSlot: Bool { !onlyCountsTokens }
    package var onlyCountsTokens: Bool { form.route.countsOnly }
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
        if scan.hasURLs { needs.data.hasURLs = true }
        isMultiple = scan.choices > 1 || !route.generatesText || scan.kind(of: .prompt) == .array
        if !scan.removals.isEmpty { removals = scan.removals }
        form.cacheFields = scan.cacheFields
        attempt.form.cacheFields = scan.cacheFields
    }

    /// Replaces the client's body and sets the transformations of the response.
    public func replace(body: GeneratedBody?, rewriters: [any ResponseRewriter]) {
        form.generatedBody = body
        form.rewriters = rewriters
    }

    /// How often a request that waits for a server looks again, in nanoseconds.
    private static let retryInterval: UInt64 = 200_000_000

    /// Returns the end of the attempt if it is cancelled meanwhile.
    func pause(nanoseconds: UInt64 = retryInterval) async -> Attempt? {
        let outcome = await OneShotWaiter().wait(for: cancellation, deadline: loop.now &+ nanoseconds)
        return outcome == .clientGone ? inFlight.cancelledAttempt() : nil
    }

    /// Sets `patience` at the entry node.
    func decidePatience() {
        if isRetried != nil || fallback.hasRunningMember {
            patience = .brief
        } else {
            // Only a client's `Mesh-Deadline` makes the two equal.
            patience = startDeadline == deadline ? .deadline : .ordinary
        }
    }

    /// Whether a later member of its group is to answer instead.
    func leavesToNextModel(_ failure: RoutingFailure) -> Bool {
        inFlight.parts.isEmpty && fallback.takesOver(after: failure, mayWait: mayWait, isPastDeadline: loop.now >= deadline)
    }

    /// Whether this entry node could turn elsewhere if the attempt fails.
    var hasOtherPlace: Bool {
        (attempt.hasAlternative || attempt.hasOtherServer || fallback.hasMember) && inFlight.peer == nil
    }
}

extension InferenceBody {
    /// The most tokens that the request allows for each of its prompts, over all choices. Nil if it sets no limit.
    public var outputLimit: Int? { maxTokens.map { $0 * choices } }
}

/// What is left of a batch, as one of its lines carries it.
package final class Backlog: Sendable {
    let batch: String
    /// The slots that it needs to finish in its window.
    let slots: Double

    package init(batch: String, slots: Double) { (self.batch, self.slots) = (batch, slots) }
}
