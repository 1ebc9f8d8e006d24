import Testing

@testable import Transport

/// `traceparent` as W3C Trace Context §3.2 has it.
@Suite("Trace context")
struct TraceContextTests {
    private static let trace = "0af7651916cd43dd8448eb211c80319c"
    private static let span = "b7ad6b7169203331"

    private func read(_ text: String) -> TraceContext? { Array(text.utf8).withUnsafeBytes { TraceContext($0) } }

    @Test(
        "Valid headers are parsed and written back",
        arguments: [
            ("00-\(trace)-\(span)-01", true), ("00-\(trace)-\(span)-00", false), ("00-\(trace)-\(span)-ff", true),
            ("00-\(trace)-\(span)-02", false), ("01-\(trace)-\(span)-01", true), ("cc-\(trace)-\(span)-01-what-comes", true),
        ])
    func valid(text: String, isSampled: Bool) throws {
        let context = try #require(read(text))
        #expect(context.traceID == Self.trace)
        #expect(TraceContext.digits(context.span) == Self.span)
        #expect(context.isSampled == isSampled)
        let written = context.withValue { String(decoding: $0, as: UTF8.self) }
        #expect(written == "00-\(Self.trace)-\(Self.span)-\(isSampled ? "01" : "00")")
    }

    @Test(
        "Invalid headers are rejected",
        arguments: [
            "", "00", "00-\(trace)-\(span)", "00-\(trace)-\(span)-", "00-\(trace)-\(span)-1", "00-\(trace)-\(span)-01-",
            "00-\(trace)-\(span)-01.", "ff-\(trace)-\(span)-01", "0-\(trace)-\(span)-01", "cc-\(trace)-\(span)-01.what",
            "00-00000000000000000000000000000000-\(span)-01", "00-\(trace)-0000000000000000-01",
            "00-\(trace.uppercased())-\(span)-01", "00-\(trace)-\(span)-0g", "00_\(trace)_\(span)_01",
            " 00-\(trace)-\(span)-0",
            "00-.af7651916cd43dd8448eb211c80319c-\(span)-01",
        ])
    func invalid(text: String) { #expect(read(text) == nil) }

    @Test("Without a traceparent, the request ID becomes the trace ID")
    func ofRequest() throws {
        let context = try #require(TraceContext(requestID: "req_\(Self.trace)"))
        #expect(context.traceID == Self.trace)
        #expect(context.span != 0)
        #expect(TraceContext(requestID: "req_of-another-program") == nil)
        #expect(TraceContext(requestID: "") == nil)
    }
}
