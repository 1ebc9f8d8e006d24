import Testing
import Transport

@testable import Backends

/// Sanitizing the response head that a function reports.
@Suite struct FunctionResponseHeadTests {
    @Test(arguments: [nil, -5, 0, 99, 100, 101, 199, 600, 99_999, Int.max] as [Int?])
    func rejectsNonFinalStatus(_ status: Int?) {
        #expect(FunctionResponseHead.head(status: status, contentType: "text/plain", retryAfter: nil) == nil)
    }

    @Test(arguments: [
        ("text/event-stream", "text/event-stream"), ("application/json; charset=utf-8", "application/json; charset=utf-8"),
        ("", "application/json"), ("text/plain\r\nX-Evil: 1", "application/json"), ("é", "application/json"),
        (String(repeating: "a", count: 257), "application/json"),
    ])
    func contentTypeMustBePrintableASCII(_ input: String, _ expected: String) {
        #expect(FunctionResponseHead.head(status: 200, contentType: input, retryAfter: nil)?.contentType == expected)
    }

    @Test(arguments: [(nil, nil), (-1, 0), (30, 30), (1_000_000, 3600)] as [(Int?, Int?)])
    func retryAfterIsClampedToOneHour(_ input: Int?, _ expected: Int?) {
        #expect(FunctionResponseHead.head(status: 503, contentType: nil, retryAfter: input)?.retryAfterSeconds == expected)
    }
}
