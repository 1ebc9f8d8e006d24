import Base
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

extension Router {
    public var isTracing: Bool { tracer != nil }

    /// Begins a request's trace. Returns nil if tracing is off; the request's trace headers are then forwarded unchanged.
    @inline(never)
    public func beginTrace(_ client: RequestBytes, requestID: RequestID, startedAt: UInt64, on worker: WorkerContext)
        -> RequestTrace?
    {
        tracer?.begin(client, requestID: requestID.description, startedAt: startedAt, seed: random(worker).generator.next())
    }

    /// Ends a request's trace, whatever its outcome.
    @inline(never)
    public func endTrace(
        _ trace: RequestTrace?, status: Int, isSecure: Bool, now: UInt64, requestID: RequestID, route: InferenceRoute,
        user: String?
    ) {
        guard let tracer, let recorder = trace?.recorder else { return }
        recorder.end(
            status: status, isSecure: isSecure, now: now, requestID: requestID.description, route: route,
            user: tracer.includesUserNames ? user : nil)
        tracer.end(recorder)
    }
}

/// A request's trace and calling span, as in the `traceparent` header (W3C Trace Context, §3.2).
public struct TraceContext: Sendable, Equatable {
    /// The first and the last 16 of the trace id's 32 hexadecimal digits.
    public var high: UInt64
    public var low: UInt64
    /// The id of the calling span.
    public var span: UInt64
    public var isSampled: Bool

    static let length = 55

    public init(high: UInt64, low: UInt64, span: UInt64, isSampled: Bool) {
        self.high = high
        self.low = low
        self.span = span
        self.isSampled = isSampled
    }

    /// Parses a header value; nil unless it is version 00, or a later version with the same prefix.
    public init?(_ value: UnsafeRawBufferPointer) {
        guard value.count >= Self.length, value[2] == Self.dash, value[35] == Self.dash, value[52] == Self.dash,
            let version = Self.number(value[0..<2]), version != 0xFF,
            version == 0 ? value.count == Self.length : value.count == Self.length || value[55] == Self.dash,
            let high = Self.number(value[3..<19]), let low = Self.number(value[19..<35]), high | low != 0,
            let span = Self.number(value[36..<52]), span != 0, let flags = Self.number(value[53..<55])
        else { return nil }
        self.init(high: high, low: low, span: span, isSampled: flags & 1 == 1)
    }

    /// The context for a request without a trace. The request id becomes the trace id, so that either leads to the other.
    ///
    /// - Parameter requestID: Must end in 32 hexadecimal digits, as all ids generated by nodes do; otherwise the result is nil.
    public init?(requestID: String) {
        var requestID = requestID
        let halves = requestID.withUTF8 { text -> (UInt64, UInt64)? in
            let digits = UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer(text).suffix(32))
            guard digits.count == 32, let high = Self.number(digits[..<16]), let low = Self.number(digits[16...]) else {
                return nil
            }
            return (high, low)
        }
        guard let (high, low) = halves, high | low != 0 else { return nil }
        self.init(high: high, low: low, span: low | 1, isSampled: false)
    }

    /// The context that the client sent; nil if it is missing or invalid.
    init?(of client: RequestBytes) {
        let parsed = client.withHead { head, bytes -> TraceContext? in
            let fields = head.fields.lazy.filter { $0.name == .traceparent }
            // Duplicate headers are invalid.
            guard let field = fields.first, fields.dropFirst().isEmpty else { return nil }
            return TraceContext(UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
        }
        guard let parsed else { return nil }
        self = parsed
    }

    /// The field's value.
    package var text: String { withValue { String(decoding: $0, as: UTF8.self) } }

    public var traceID: String { Self.digits(high) + Self.digits(low) }

    /// 16 hexadecimal digits.
    public static func digits(_ number: UInt64) -> String {
        let digits = String(number, radix: 16)
        return String(repeating: "0", count: 16 - digits.utf8.count) + digits
    }

    /// Calls `body` with the field's value.
    func withValue<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        withUnsafeTemporaryAllocation(byteCount: Self.length, alignment: 1) { bytes in
            var position = 0
            func put(_ number: UInt64, digits: Int) {
                for digit in (0..<digits).reversed() {
                    let nibble = UInt8(truncatingIfNeeded: number >> UInt64(4 * digit)) & 15
                    bytes[position] = nibble < 10 ? 48 + nibble : 87 + nibble
                    position += 1
                }
            }
            func writeDash() {
                bytes[position] = Self.dash
                position += 1
            }
            put(0, digits: 2)
            writeDash()
            put(high, digits: 16)
            put(low, digits: 16)
            writeDash()
            put(span, digits: 16)
            writeDash()
            put(isSampled ? 1 : 0, digits: 2)
            return body(UnsafeRawBufferPointer(bytes))
        }
    }

    private static let dash = UInt8(ascii: "-")

    /// Parses hexadecimal digits; only lower case is valid, as the specification requires.
    private static func number(_ digits: Slice<UnsafeRawBufferPointer>) -> UInt64? {
        var number: UInt64 = 0
        for byte in digits {
            switch byte {
            case 48...57: number = number << 4 | UInt64(byte - 48)
            case 97...102: number = number << 4 | UInt64(byte - 87)
            default: return nil
            }
        }
        return number
    }
}
