import Base
import Configuration
import Gossip
import OperatingSystem
import Routing
import Transport
import Trust
import UsageSettings

/// Sends traces to the collector, off the request path. A request only enqueues its trace; if the queue is full, the trace is dropped and
/// counted.
final class TraceExporter: Sendable {
    private struct State {
        var queue: [RecordedTrace] = []
        var spans = 0
        var isExporting = false
        var sent = 0
        var dropped = 0
        var failures = 0
    }

    /// Maximum number of queued spans: about 10 MB of memory.
    static let maxQueuedSpans = 16_384
    /// The span count at which a batch is full.
    static let maxSpansPerBatch = 1024
    private static let batchDelayMilliseconds = 500
    /// Seconds between attempts to send a batch after a retryable failure; nil marks the last attempt.
    private static let retryDelays: [Double?] = [1, 2, 4, 8, nil]
    private static let maxPauseSeconds = 30.0
    private static let sendTimeoutSeconds = 10.0

    private let configuration: TracingConfiguration
    private let document: TraceDocument
    private let web: WebClient
    private let log: @Sendable (String) -> Void
    private let state = Locked(State())

    /// - Parameter log: Receives every error.
    /// - Throws: Exit code 1 if the headers file cannot be used.
    init(
        _ configuration: TracingConfiguration, of me: NodeID, federation: String, proxy: HTTPProxy? = nil,
        log: @escaping @Sendable (String) -> Void
    ) throws(CommandFailure) {
        do throws(TrustError) { _ = try TraceHeaders(file: configuration.headersFile) } catch {
            throw CommandFailure(exitCode: 1, message: "tracing.headersFile: \(error.message)")
        }
        self.configuration = configuration
        self.log = log
        document = TraceDocument(
            resource: [
                ("service.name", "meshnode"), ("service.namespace", federation), ("service.version", Version.text),
                ("service.instance.id", "\(me)"), ("meshnode.site", me.site),
            ], version: Version.text)
        var settings = WebClientSettings()
        settings.nodeProxy = proxy
        settings.caFile = configuration.caFile
        settings.connectionsPerHost = 1
        web = WebClient(settings)
    }

    /// Enqueues a request's trace; never blocks.
    func take(_ trace: RecordedTrace) {
        let shouldStartExport = state.withLock { state in
            guard state.spans + trace.spans.count <= Self.maxQueuedSpans else {
                state.dropped += trace.spans.count
                return false
            }
            state.queue.append(trace)
            state.spans += trace.spans.count
            defer { state.isExporting = true }
            return !state.isExporting
        }
        if shouldStartExport { Task { await export() } }
    }

    private func export() async {
        repeat {
            try? await Task.sleep(for: .milliseconds(Self.batchDelayMilliseconds))
            await flush()
        } while !stopIfIdle()
    }

    /// Sends all queued traces.
    func flush() async {
        while true {
            let batch = nextBatch()
            guard !batch.isEmpty else { return }
            let count = batch.reduce(0) { $0 + $1.spans.count }
            finishBatch(count, rejected: await send(batch, count))
        }
    }

    /// - Returns: The number of spans that were not accepted.
    private func send(_ batch: [RecordedTrace], _ count: Int) async -> Int {
        let body = Array(document.text(batch).utf8)
        for pause in Self.retryDelays {
            let response: WebResponse
            do {
                // Reload the headers each time, because keys are rotated.
                var fields = try TraceHeaders(file: configuration.headersFile).fields
                fields.append(("Content-Type", "application/json"))
                response = try await web.send(
                    WebRequest(
                        method: "POST", url: configuration.url, fields: fields,
                        body: body, timeoutSeconds: Self.sendTimeoutSeconds, maxResponseBytes: 65_536))
            } catch {
                logFailure("\(error)")
                guard let pause else { break }
                try? await Task.sleep(for: .seconds(pause))
                continue
            }
            if (200..<300).contains(response.status) { return rejected(response.body, of: count) }
            logFailure("it answered \(response.status)")
            // The retryable statuses according to the OTLP specification.
            guard [429, 502, 503, 504].contains(response.status), let pause else { break }
            let requested = response.field("retry-after").flatMap { RetryAfter.seconds($0, nowSeconds: wallSeconds()) }
            try? await Task.sleep(for: .seconds(min(max(Double(requested ?? 0), pause), Self.maxPauseSeconds)))
        }
        return count
    }

    private func rejected(_ body: [UInt8], of count: Int) -> Int {
        guard let part = (try? WireJSON.parse(body))?["partialSuccess"] else { return 0 }
        if let message = part["errorMessage"]?.text, !message.isEmpty {
            log("the trace collector reported: \(message.prefix(300))")
        }
        // OTLP's JSON allows both a number and a string here.
        return min(max(part["rejectedSpans"]?.integer ?? 0, 0), count)
    }

    private func logFailure(_ reason: String) {
        state.withLock { $0.failures += 1 }
        log("traces cannot be sent to \(configuration.url): \(reason)")
    }

    private func nextBatch() -> [RecordedTrace] {
        state.withLock { state in
            var spans = 0
            let batch = state.queue.prefix { trace in
                defer { spans += trace.spans.count }
                return spans < Self.maxSpansPerBatch
            }
            state.queue.removeFirst(batch.count)
            return Array(batch)
        }
    }

    /// Accounts for a finished batch. Until then, its spans count toward the queue limit.
    private func finishBatch(_ count: Int, rejected: Int) {
        state.withLock { state in
            state.spans -= count
            state.dropped += rejected
            state.sent += count - rejected
        }
    }

    private func stopIfIdle() -> Bool {
        state.withLock { state in
            if state.queue.isEmpty { state.isExporting = false }
            return !state.isExporting
        }
    }

    func addMetrics(to page: inout MetricsPage) {
        let (sent, dropped, failures, queued) = state.withLock { ($0.sent, $0.dropped, $0.failures, $0.spans) }
        page.counter("meshnode_trace_spans_sent_total", "Spans accepted by the trace collector.", sent)
        page.counter(
            "meshnode_trace_spans_dropped_total",
            "Spans dropped because the collector was unreachable, slow, or rejected them.",
            dropped)
        page.counter("meshnode_trace_failures_total", "Failed attempts to send traces.", failures)
        page.gauge("meshnode_trace_spans_held", "Spans queued for sending.", queued)
    }
}

/// Encodes traces as OTLP JSON (opentelemetry-proto, `ExportTraceServiceRequest`): ids in hexadecimal, 64-bit numbers as strings.
struct TraceDocument {
    /// The attributes shared by all spans of this node.
    let resource: [(name: String, value: String)]
    let version: String

    func text(_ traces: [RecordedTrace]) -> String {
        let attributes = resource.map { (name: $0.name, value: TraceSpan.Value.text($0.value)) }
        return JSONWriter.object { root in
            root.array("resourceSpans") {
                $0.object { group in
                    group.object("resource") { Self.write(attributes, &$0) }
                    group.array("scopeSpans") { $0.object { scope(traces, &$0) } }
                }
            }
        }
    }

    private func scope(_ traces: [RecordedTrace], _ out: inout JSONWriter) {
        out.object("scope") {
            $0.field("name", "meshnode")
            $0.field("version", version)
        }
        out.array("spans") { list in
            for trace in traces { for span in trace.spans { list.object { Self.write(span, of: trace, &$0) } } }
        }
    }

    private static func write(_ span: TraceSpan, of trace: RecordedTrace, _ out: inout JSONWriter) {
        out.field("traceId", trace.traceID)
        out.field("spanId", TraceContext.digits(span.id))
        if span.parent != 0 { out.field("parentSpanId", TraceContext.digits(span.parent)) }
        out.field("name", span.name)
        out.field("kind", span.kind.rawValue)
        out.field("startTimeUnixNano", String(span.startedAt &+ trace.epoch))
        out.field("endTimeUnixNano", String(span.ended &+ trace.epoch))
        write(span.attributes, &out)
        if span.firstTokenAt != 0 {
            out.array("events") {
                $0.object {
                    $0.field("timeUnixNano", String(span.firstTokenAt &+ trace.epoch))
                    $0.field("name", "first token")
                }
            }
        }
        guard span.hasFailed else { return }
        out.object("status") { $0.field("code", 2) }
    }

    private static func write(_ attributes: [(name: String, value: TraceSpan.Value)], _ out: inout JSONWriter) {
        out.objects("attributes", attributes) { item, attribute in
            item.field("key", attribute.name)
            item.object("value") { write(attribute.value, &$0) }
        }
    }

    private static func write(_ value: TraceSpan.Value, _ out: inout JSONWriter) {
        switch value {
        case .text(let text): out.field("stringValue", text)
        case .number(let number): out.field("intValue", String(number))
        case .texts(let texts): out.object("arrayValue") { $0.objects("values", texts) { $0.field("stringValue", $1) } }
        }
    }
}

/// The headers sent to the trace collector, from a file that only its owner can read: one `Name: value` per line.
package struct TraceHeaders {
    static let maxLines = 32

    package let fields: [(name: String, value: String)]

    /// - Throws: An error that describes the problem but never quotes the file's content.
    package init(file: String?) throws(TrustError) {
        guard let file else {
            self.fields = []
            return
        }
        let lines = try SecretFile.readText(file).split(whereSeparator: \.isNewline)
        guard lines.count <= Self.maxLines else { throw Self.invalid(file, "has more than \(Self.maxLines) lines") }
        var fields: [(name: String, value: String)] = []
        for (number, line) in lines.enumerated() {
            let parts = line.split(separator: ":", maxSplits: 1).map { $0.drop(while: \.isWhitespace) }
            guard parts.count == 2, !parts[1].isEmpty, !parts[0].isEmpty, parts[0].utf8.allSatisfy(Self.isTokenCharacter),
                parts[1].utf8.allSatisfy({ $0 >= 32 && $0 != 127 })
            else { throw Self.invalid(file, "line \(number + 1) is not of the form `Name: value`") }
            fields.append((String(parts[0]), String(parts[1])))
        }
        self.fields = fields
    }

    private static func invalid(_ file: String, _ what: String) -> TrustError { TrustError(.file, "\(file) \(what)") }

    /// Whether a byte is allowed in a field name (RFC 9110 §5.6.2).
    private static func isTokenCharacter(_ byte: UInt8) -> Bool {
        switch byte {
        case 48...57, 65...90, 97...122: true
        default: "!#$%&'*+-.^_`|~".utf8.contains(byte)
        }
    }
}
