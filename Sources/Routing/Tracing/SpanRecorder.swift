import APITypes
import Gossip
import LocalModels
import Selection
import Transport

/// Collects the spans of one sampled request at one node. Confined to the request's worker.
final class SpanRecorder {
    /// Maximum number of spans; more than any request produces.
    private static let maxSpans = 128

    /// The trace context with which the request arrived.
    let context: TraceContext
    /// The id of the span that covers the whole request at this node.
    let root: UInt64
    private let parent: UInt64
    private let startedAt: UInt64
    private(set) var spans: [TraceSpan] = []
    private var generator: SplitMix64
    /// The open span of the server call; `startedAt` is in monotonic nanoseconds.
    private var run: (id: UInt64, parent: UInt64, startedAt: UInt64)?

    init(_ context: TraceContext, parent: UInt64, startedAt: UInt64, seed: UInt64) {
        self.context = context
        self.parent = parent
        self.startedAt = startedAt
        generator = SplitMix64(seed: seed)
        root = generator.next() | 1
    }

    func add(_ span: TraceSpan) { if spans.count < Self.maxSpans { spans.append(span) } }

    func newID() -> UInt64 { generator.next() | 1 }

    /// An attempt's span id, derived from its choice's position in the receipt, so that it is known before the span is built from the receipt.
    func id(ofTry number: Int) -> UInt64 {
        var generator = SplitMix64(seed: root &+ UInt64(truncatingIfNeeded: number))
        return generator.next() | 1
    }

    /// Opens the span of the server call, once the request has its slot.
    ///
    /// - Parameter parent: The enclosing span.
    /// - Returns: The new span's id.
    func beginServerSpan(parent: UInt64, now: UInt64) -> UInt64 {
        let id = newID()
        run = (id, parent, now)
        return id
    }

    /// Closes the span of the server call, whatever its outcome.
    func endServerSpan(_ attempt: Attempt, on route: InferenceRoute, by model: LocalModel, tap: ResponseTap, now: UInt64) {
        guard let run else { return }
        self.run = nil
        let operation = route.operation
        var span = TraceSpan(
            "\(operation) \(model.id)", id: run.id, parent: run.parent, startedAt: run.startedAt, ended: now)
        span.kind = .client
        span.set("gen_ai.operation.name", operation)
        span.set("gen_ai.provider.name", model.variant.engine.value?.lowercased() ?? model.variant.backend)
        span.set("gen_ai.request.model", model.id)
        if case .server(let server) = model.backend {
            span.set("server.address", server.upstream.target.host)
            span.set("server.port", server.upstream.target.port)
        }
        if tap.hasResponse {
            let reportedUsage = tap.reportedUsage
            span.firstTokenAt = tap.firstAt
            span.set("gen_ai.usage.input_tokens", reportedUsage.inputTokens)
            span.set("gen_ai.usage.output_tokens", reportedUsage.outputTokens)
            span.set("gen_ai.response.finish_reasons", reportedUsage.finish.map { [$0] } ?? [])
        }
        span.setOutcome(ReceiptTrail.End(attempt))
        add(span)
    }

    /// Adds the root span when the request ends.
    func end(status: Int, isSecure: Bool, now: UInt64, requestID: String, route: InferenceRoute, user: String?) {
        let route = route.path.description
        var span = TraceSpan("POST \(route)", id: root, parent: parent, startedAt: startedAt, ended: now)
        span.kind = .server
        span.set("http.request.method", "POST")
        span.set("http.route", route)
        span.set("url.path", route)
        span.set("url.scheme", isSecure ? "https" : "http")
        if status != 0 { span.set("http.response.status_code", status) }
        span.set("meshnode.request.id", requestID)
        span.set("user.name", user)
        if status >= 500 {
            span.hasFailed = true
            span.set("error.type", String(status))
        }
        add(span)
    }
}

extension TraceSpan {
    /// Records an attempt's outcome as one word. The reason is omitted because it may name people.
    mutating func setOutcome(_ end: ReceiptTrail.End?) {
        guard let end else { return }
        let word = String(end.text.prefix { $0 != ":" })
        set("meshnode.outcome", word)
        switch end {
        case .failed, .interrupted:
            hasFailed = true
            set("error.type", word)
        case .answered, .refused, .clientGone, .outrun, .moved: break
        }
    }
}

extension InferenceRoute {
    /// The operation name in OpenTelemetry's generative AI conventions, where they define one.
    fileprivate var operation: String {
        switch self {
        case .chat, .responses, .messages: "chat"
        case .completions: "text_completion"
        default: "\(self)"
        }
    }
}

/// One step of a request at one node, following OpenTelemetry's data model. Never contains prompt or response content.
public struct TraceSpan: Sendable {
    /// The raw values are OTLP's.
    public enum Kind: Int, Sendable {
        case inner = 1
        case server = 2
        case client = 3
    }

    public enum Value: Sendable, Equatable {
        case text(String)
        case texts([String])
        case number(Int)
    }

    public var id: UInt64
    /// The parent span's id; 0 for the root of the trace.
    public var parent: UInt64
    public var name: String
    public var kind = Kind.inner
    /// Monotonic nanoseconds.
    public var startedAt: UInt64
    public var ended: UInt64
    /// When the first chunk of the response arrived, in monotonic nanoseconds; 0 if not recorded.
    public var firstTokenAt: UInt64 = 0
    public var hasFailed = false
    public private(set) var attributes: [(name: String, value: Value)] = []

    init(_ name: String, id: UInt64, parent: UInt64, startedAt: UInt64, ended: UInt64) {
        self.id = id
        self.parent = parent
        self.name = name
        self.startedAt = startedAt
        self.ended = max(startedAt, ended)
    }

    mutating func set(_ name: String, _ text: String?) {
        if let text, !text.isEmpty { attributes.append((name, .text(text))) }
    }

    mutating func set(_ name: String, _ texts: [String]) { if !texts.isEmpty { attributes.append((name, .texts(texts))) } }

    mutating func set(_ name: String, _ number: Int?) { if let number { attributes.append((name, .number(number))) } }
}

/// One node's part of a request's trace.
public struct RecordedTrace: Sendable {
    public var traceID: String
    public var spans: [TraceSpan]
    /// The offset that converts monotonic nanoseconds to nanoseconds since 1970.
    public var epoch: UInt64
}

/// A request's routing as spans: each choice, including the wait before it, and each attempt.
extension ReceiptTrail {
    func addSpans(to recorder: SpanRecorder) {
        var since = startedAt
        for (number, mark) in marks.enumerated() {
            var choice = TraceSpan("choose", id: recorder.newID(), parent: recorder.root, startedAt: since, ended: mark.now)
            choice.set("gen_ai.request.model", model)
            choice.set("meshnode.candidates", candidateList(mark.listIndex).count)
            recorder.add(choice)
            since = max(since, mark.endedAt)
            guard let node = node(of: mark) else { continue }
            var span = TraceSpan(
                "try", id: recorder.id(ofTry: number), parent: recorder.root, startedAt: mark.now,
                ended: max(mark.now, mark.endedAt))
            span.kind = node == entry || mark.direct != nil ? .inner : .client
            span.set("meshnode.site", node.siteName)
            span.set("meshnode.node", node.node)
            let reason: RouteReason? = mark.isHedge ? .hedged : mark.direct == nil ? mark.picked?.reason : .direct
            span.set("meshnode.reason", reason?.rawValue)
            span.setOutcome(mark.ended)
            recorder.add(span)
        }
    }
}
