import Base
import Gossip
import Testing

@testable import Configuration
@testable import Routing
@testable import Usage
@testable import UsageSettings

@Suite("Trace export")
struct TraceExporterTests {
    private func trace(spans count: Int) -> RecordedTrace {
        let spans = (1...count).map { TraceSpan("try", id: UInt64($0), parent: 0, startedAt: 1, ended: 2) }
        return RecordedTrace(traceID: "0af7651916cd43dd8448eb211c80319c", spans: spans, epoch: 0)
    }

    @Test("While the collector is down, a bounded number of traces is buffered and the rest are counted as dropped")
    func limit() throws {
        let exporter = try TraceExporter(
            TracingConfiguration(endpoint: "http://127.0.0.1:1"), of: NodeID(site: "a", node: "a1"), federation: "f"
        ) { _ in }
        let capacity = TraceExporter.maxQueuedSpans / 16
        for _ in 0..<capacity + 10 { exporter.take(trace(spans: 16)) }
        var page = MetricsPage()
        exporter.addMetrics(to: &page)
        let lines = page.document.split(separator: "\n")
        #expect(lines.contains("meshnode_trace_spans_held \(TraceExporter.maxQueuedSpans)"))
        #expect(lines.contains("meshnode_trace_spans_dropped_total 160"))
    }

    @Test(
        "An endpoint without a path uses OTLP's default path",
        arguments: [
            ("http://h:4318", "http://h:4318/v1/traces"), ("http://h:4318/", "http://h:4318/v1/traces"),
            ("https://h/otlp/v1/traces", "https://h/otlp/v1/traces"),
        ])
    func address(endpoint: String, url: String) { #expect(TracingConfiguration(endpoint: endpoint).url == url) }
}
