import API
import Base
import Routing

/// Traces as OTLP has them in JSON (opentelemetry-proto, `ExportTraceServiceRequest`): ids in hexadecimal, 64-bit numbers as text.
struct TraceDocument {
    /// What all spans of this node have in common.
    let resource: [(name: String, value: String)]
    let version: String

    func text(_ traces: [RecordedTrace]) -> String {
        let attributes = resource.map { (name: $0.name, value: TraceSpan.Value.text($0.value)) }
        return JSONWriter.object { root in
            root.key("resourceSpans")
            root.array {
                $0.object { group in
                    group.key("resource")
                    group.object { Self.write(attributes, &$0) }
                    group.key("scopeSpans")
                    group.array { $0.object { scope(traces, &$0) } }
                }
            }
        }
    }

    private func scope(_ traces: [RecordedTrace], _ out: inout JSONWriter) {
        out.key("scope")
        out.object {
            $0.field("name", "meshnode")
            $0.field("version", version)
        }
        out.key("spans")
        out.array { list in
            for trace in traces { for span in trace.spans { list.object { Self.write(span, of: trace, &$0) } } }
        }
    }

    private static func write(_ span: TraceSpan, of trace: RecordedTrace, _ out: inout JSONWriter) {
        out.field("traceId", trace.traceID)
        out.field("spanId", TraceContext.digits(span.id))
        if span.parent != 0 { out.field("parentSpanId", TraceContext.digits(span.parent)) }
        out.field("name", span.name)
        out.field("kind", span.kind.rawValue)
        out.field("startTimeUnixNano", String(span.began &+ trace.epoch))
        out.field("endTimeUnixNano", String(span.ended &+ trace.epoch))
        write(span.attributes, &out)
        if span.firstTokenAt != 0 {
            out.key("events")
            out.array {
                $0.object {
                    $0.field("timeUnixNano", String(span.firstTokenAt &+ trace.epoch))
                    $0.field("name", "first token")
                }
            }
        }
        guard span.hasFailed else { return }
        out.key("status")
        out.object { $0.field("code", 2) }
    }

    private static func write(_ attributes: [(name: String, value: TraceSpan.Value)], _ out: inout JSONWriter) {
        out.key("attributes")
        out.array { list in
            for (name, value) in attributes {
                list.object {
                    $0.field("key", name)
                    $0.key("value")
                    $0.object { write(value, &$0) }
                }
            }
        }
    }

    private static func write(_ value: TraceSpan.Value, _ out: inout JSONWriter) {
        switch value {
        case .text(let text): out.field("stringValue", text)
        case .number(let number): out.field("intValue", String(number))
        case .texts(let texts):
            out.key("arrayValue")
            out.object {
                $0.key("values")
                $0.array { list in for text in texts { list.object { $0.field("stringValue", text) } } }
            }
        }
    }
}
