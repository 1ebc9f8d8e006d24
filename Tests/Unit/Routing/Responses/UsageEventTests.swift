import Testing
import Transport

@testable import Routing

/// Streams are made to report usage, which a client that did not ask for it does not see.
@Suite struct UsageEventTests {
    private static let word =
        #"data: {"choices":[{"index":0,"delta":{"content":"a \"usage\":{} b"}}],"usage":null}"# + "\n\n"
    private static let usage =
        #"data: {"id":"c","choices":[],"usage":{"prompt_tokens":3,"completion_tokens":1,"total_tokens":4}}"# + "\r\n\r\n"
    private static let done = "data: [DONE]\n\n"

    @Test func findsTheUsageOnlyEvent() throws {
        let events = Array((Self.word + Self.usage + Self.done).utf8)
        let found = try #require(events.withUnsafeBytes { UsageEvent.find(in: $0) })
        #expect(String(decoding: events[found], as: UTF8.self) == Self.usage)
    }

    @Test(arguments: [
        word + done, #"data: {"choices":[{"delta":{"content":"x"}}],"usage":{"prompt_tokens":3}}"# + "\n\n",
        #"data: {"choices":[],"usage":{"prompt_tokens":3},"error":{"message":"it broke"}}"# + "\n\n", "data: \"usage\":\n\n",
        "",
    ])
    func otherEventsAreNotMatched(events: String) {
        #expect(Array(events.utf8).withUnsafeBytes { UsageEvent.find(in: $0) } == nil)
    }

    private func spliced(_ body: String) throws -> String? {
        try Array(body.utf8).withUnsafeBytes { bytes in
            let scan = try InferenceBody.scan(bytes)
            return InferenceRequest.usageSplice(scan, bytes).map { String(decoding: [$0].applied(in: bytes), as: UTF8.self) }
        }
    }

    @Test(arguments: [
        (#"{"model":"m","stream":true}"#, #"{"stream_options":{"include_usage":true},"model":"m","stream":true}"#),
        (
            #" {"model":"m","stream":true,"stream_options":null}"#,
            #" {"model":"m","stream":true,"stream_options":{"include_usage":true}}"#
        ),
        (
            #"{"stream_options":{ },"model":"m","stream":true}"#,
            #"{"stream_options":{"include_usage":true },"model":"m","stream":true}"#
        ),
        (
            #"{"stream_options":{"x":1},"model":"m","stream":true}"#,
            #"{"stream_options":{"include_usage":true,"x":1},"model":"m","stream":true}"#
        ),
        (
            #"{"stream_options":{"x":1,"include_usage":false},"model":"m","stream":true}"#,
            #"{"stream_options":{"x":1,"include_usage":true},"model":"m","stream":true}"#
        ),
        (#"{"model":"m"}"#, nil), (#"{"model":"m","stream":false}"#, nil),
        (#"{"model":"m","stream":true,"stream_options":{"include_usage":true}}"#, nil),
    ])
    func addsIncludeUsageOnlyIfMissing(body: String, expected: String?) throws { #expect(try spliced(body) == expected) }
}

/// vLLM puts its fingerprint on the last event, which is the usage event only because the node has asked for one.
@Test(arguments: [1, 2, 4])
func theFingerprintOfADroppedUsageEventGoesToTheEventBefore(eventsAtOnce: Int) {
    let events = [
        #"{"choices":[{"delta":{"content":"a"},"finish_reason":null,"token_ids":null}]}"#,
        #"{"choices":[{"delta":{"content":"b"},"finish_reason":"stop"}]}"#,
        #"{"choices":[],"usage":{"prompt_tokens":1},"system_fingerprint":"v1"}"#, "[DONE]",
    ].map { "data: \($0)\n\n" }
    var filter = UsageEventFilter(keepsFingerprint: true)
    let output = stride(from: 0, to: events.count, by: eventsAtOnce).flatMap { start in
        let part = Array(events[start...].prefix(eventsAtOnce).joined().utf8)
        return part.withUnsafeBytes { filter.filter($0, haveText: false) } ?? part
    }
    let finish = events[1].replacing("]}", with: #"],"system_fingerprint":"v1"}"#)
    #expect(String(decoding: output, as: UTF8.self) == events[0] + finish + events[3])
}
