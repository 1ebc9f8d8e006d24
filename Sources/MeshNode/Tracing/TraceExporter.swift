import Globus
import Base
import API
import CCurl
import CLinux
import FoundationEssentials
import Gossip
import Routing
import Transport
import Trust

/// Sends traces to whoever collects them, off the request's path: what a request pays is a place in a queue, and where that is full
/// its trace is dropped and counted.
final class TraceExporter: Sendable {
    private struct State {
        var waiting: [RecordedTrace] = []
        var spans = 0
        var isAwaited = false
        var sent = 0
        var dropped = 0
        var failures = 0
    }

    /// Spans that wait: some 10 MB of memory.
    static let spansHeld = 16_384
    /// Of one message.
    static let spansSent = 1024
    private static let gatherMilliseconds = 500
    /// Between tries to send the same, where the collector says that it may come right.
    private static let pauses: [Double?] = [1, 2, 4, 8, nil]
    private static let longestPause = 30.0
    private static let sendSeconds = 10.0

    private let configuration: TracingConfiguration
    private let document: TraceDocument
    private let web: WebClient
    private let tell: @Sendable (String) -> Void
    private let state = Locked(State())

    /// - Parameter tell: takes what goes wrong, as often as it does.
    /// - Throws: exit 1 where the file with headers cannot be used.
    init(
        _ configuration: TracingConfiguration, of me: NodeID, federation: String, proxy: HTTPProxy? = nil,
        tell: @escaping @Sendable (String) -> Void
    ) throws(CommandFailure) {
        do throws(TrustError) { _ = try TraceHeaders(file: configuration.headersFile) } catch {
            throw CommandFailure(exitCode: 1, message: "tracing.headersFile: \(error.message)")
        }
        self.configuration = configuration
        self.tell = tell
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

    /// Takes what was seen of a request; never waits.
    func take(_ trace: RecordedTrace) {
        let begins = state.withLock { state in
            guard state.spans + trace.spans.count <= Self.spansHeld else {
                state.dropped += trace.spans.count
                return false
            }
            state.waiting.append(trace)
            state.spans += trace.spans.count
            defer { state.isAwaited = true }
            return !state.isAwaited
        }
        if begins { Task { await export() } }
    }

    private func export() async {
        repeat {
            try? await Task.sleep(for: .milliseconds(Self.gatherMilliseconds))
            await settle()
        } while !endsWait()
    }

    /// Sends all that waits.
    func settle() async {
        while true {
            let batch = next()
            guard !batch.isEmpty else { return }
            let count = batch.reduce(0) { $0 + $1.spans.count }
            ended(count, rejected: await send(batch, count))
        }
    }

    /// - Returns: how many spans were not taken.
    private func send(_ batch: [RecordedTrace], _ count: Int) async -> Int {
        let body = Array(document.text(batch).utf8)
        for pause in Self.pauses {
            let answer: WebAnswer
            do {
                // Read anew each time: keys change.
                var fields = try TraceHeaders(file: configuration.headersFile).fields
                fields.append(("Content-Type", "application/json"))
                answer = try await web.send(
                    WebRequest(
                        method: "POST", url: configuration.url, fields: fields,
                        body: body, timeoutSeconds: Self.sendSeconds, answerBytes: 65_536))
            } catch {
                failed("\(error)")
                guard let pause else { break }
                try? await Task.sleep(for: .seconds(pause))
                continue
            }
            if (200..<300).contains(answer.status) { return rejected(answer.body, of: count) }
            failed("it answered \(answer.status)")
            // Those that may come right, after the OTLP specification.
            guard [429, 502, 503, 504].contains(answer.status), let pause else { break }
            let told = answer.field("retry-after").map { Double($0) ?? Double(curl_getdate($0, nil) - time(nil)) } ?? pause
            let wanted = told.isFinite ? told : pause
            try? await Task.sleep(for: .seconds(min(max(wanted, pause), Self.longestPause)))
        }
        return count
    }

    private func rejected(_ body: [UInt8], of count: Int) -> Int {
        guard let part = (try? WireJSON.parse(body))?["partialSuccess"] else { return 0 }
        if let message = part["errorMessage"]?.text, !message.isEmpty {
            tell("the collector of traces says: \(message.prefix(300))")
        }
        // A number or its text: OTLP's JSON allows both.
        return min(max(part["rejectedSpans"]?.integer ?? 0, 0), count)
    }

    private func failed(_ why: String) {
        state.withLock { $0.failures += 1 }
        tell("traces cannot be sent to \(configuration.url): \(why)")
    }

    private func next() -> [RecordedTrace] {
        state.withLock { state in
            var spans = 0
            let batch = state.waiting.prefix { trace in
                defer { spans += trace.spans.count }
                return spans < Self.spansSent
            }
            state.waiting.removeFirst(batch.count)
            return Array(batch)
        }
    }

    /// Until then what is being sent counts among what is held.
    private func ended(_ count: Int, rejected: Int) {
        state.withLock { state in
            state.spans -= count
            state.dropped += rejected
            state.sent += count - rejected
        }
    }

    private func endsWait() -> Bool {
        state.withLock { state in
            if state.waiting.isEmpty { state.isAwaited = false }
            return !state.isAwaited
        }
    }

    func addMetrics(to page: inout MetricsPage) {
        let (sent, dropped, failures, held) = state.withLock { ($0.sent, $0.dropped, $0.failures, $0.spans) }
        page.counter("meshnode_trace_spans_sent_total", "Spans that the collector of traces took.", sent)
        page.counter(
            "meshnode_trace_spans_dropped_total", "Spans that are lost: the collector was away, slow, or refused them.",
            dropped)
        page.counter("meshnode_trace_failures_total", "Tries to send traces that failed.", failures)
        page.gauge("meshnode_trace_spans_held", "Spans that wait to be sent.", held)
    }
}
