import CLinux
import Selection
import Transport

/// Decides which requests are traced, and passes on their spans.
///
/// If there is a `traceparent`, the caller has already decided. Otherwise the trace id decides, so that all nodes decide alike.
public final class Tracer: Sendable {
    /// A trace is sampled if the lowest 56 bits of its id are below this value.
    private let threshold: UInt64
    /// Whether traces may contain user names.
    let includesUserNames: Bool
    private let onTrace: @Sendable (RecordedTrace) -> Void

    private static let bits: UInt64 = 56

    /// - Parameters:
    ///   - ratio: The fraction of requests without a trace that is traced.
    ///   - onTrace: Receives each trace. It is called on the request path and must not block.
    public init(ratio: Double, includesUserNames: Bool = false, onTrace: @escaping @Sendable (RecordedTrace) -> Void) {
        threshold = UInt64((min(max(ratio, 0), 1) * Double(1 << Self.bits)).rounded())
        self.includesUserNames = includesUserNames
        self.onTrace = onTrace
    }

    /// Begins a request's trace.
    ///
    /// - Parameters:
    ///   - requestID: The request's id, if it has one.
    ///   - seed: A different value for each request.
    public func begin(_ client: RequestBytes, requestID: String, startedAt: UInt64, seed: @autoclosure () -> UInt64)
        -> RequestTrace
    {
        let incoming = TraceContext(of: client)
        var context =
            incoming ?? TraceContext(requestID: requestID)
            ?? TraceContext(high: seed(), low: seed(), span: 1, isSampled: false)
        if incoming == nil { context.isSampled = context.low & (1 << Self.bits - 1) < threshold }
        guard context.isSampled else { return RequestTrace(context: context, recorder: nil, isNew: incoming == nil) }
        let recorder = SpanRecorder(context, parent: incoming?.span ?? 0, startedAt: startedAt, seed: seed())
        context.span = recorder.root
        return RequestTrace(context: context, recorder: recorder, isNew: incoming == nil)
    }

    /// Passes on the spans of a finished request.
    func end(_ recorder: SpanRecorder) {
        let epoch = mesh_realtime_ns() &- mesh_monotonic_ns()
        onTrace(RecordedTrace(traceID: recorder.context.traceID, spans: recorder.spans, epoch: epoch))
    }
}

/// A request's trace state while it passes through a node. Costs nothing if it is not sampled.
public struct RequestTrace {
    /// The context to send to the next hop.
    public internal(set) var context: TraceContext
    /// Collects the spans; nil if the request is not sampled.
    let recorder: SpanRecorder?
    /// Whether the trace began at this node, in which case an incoming `tracestate` is meaningless.
    let isNew: Bool

    /// Enters the attempt at the latest chosen candidate.
    mutating func beginAttempt(_ receipt: borrowing ReceiptTrail) {
        if let recorder { context.span = recorder.id(ofTry: receipt.markCount - 1) }
    }

    /// Records a wait for a local slot, whether or not it succeeded.
    func queued(since: UInt64, now: @autoclosure () -> UInt64) {
        guard let recorder else { return }
        recorder.add(TraceSpan("queue", id: recorder.newID(), parent: context.span, startedAt: since, ended: now()))
    }

    /// Enters the server call, once the request has a local slot.
    mutating func beginServerCall(now: @autoclosure () -> UInt64) {
        if let recorder { context.span = recorder.beginServerSpan(parent: context.span, now: now()) }
    }
}
